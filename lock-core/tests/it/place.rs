//! A waiter's place in the queue of the store.

use crate::common::*;
use lock_core::{Busy, Capabilities, Holder, Place, RetryPolicy};
use lock_testkit::{Effect, LeakCheck, Op, Request, Scripted};
use tokio::task::yield_now;
use tokio::time::sleep;

fn placed(place: &str) -> Busy {
    let holder = Holder::new().with_label(Some("other".into()));
    Busy::new(holder).with_place(Place::new(place))
}

/// A backend that leaves the answers to attempts to the test.
fn with_store_queue() -> Scripted {
    let capabilities = Capabilities::new().with_wakeups(true).with_order(true);
    let backend = Scripted::honest().with_capabilities(capabilities.with_shared(true));
    backend.on(Op::Acquire).always(Effect::Ask);
    backend
}

fn place_of(request: &Request) -> Option<&str> {
    match request {
        Request::Acquire { place, .. } => place.as_ref().map(Place::as_str),
        other => panic!("{other:?}"),
    }
}

fn places_of(backend: &Scripted, op: Op) -> Vec<Option<String>> {
    let records = backend.calls_of(op);
    let place =
        |record: &lock_testkit::Record| record.place.as_ref().map(|p| p.as_str().to_owned());
    records.iter().map(place).collect()
}

#[tokio::test(start_paused = true)]
async fn a_place_is_kept_until_the_grant() {
    let backend = with_store_queue();
    let leaks = LeakCheck::start();
    let lock = lock(&backend);
    let waiter = spawn(async move { lock.acquire().await });
    let first = backend.next_call().await;
    assert_eq!(place_of(first.request()), None);
    first.reply_busy(placed("7"));
    // The subscription is made for the place. The next attempt returns the place, also after a
    // failure.
    for answer in 0..4 {
        let next = backend.next_call().await;
        assert_eq!(place_of(next.request()), Some("7"), "{answer}");
        match answer {
            0 => next.fail(refused()),
            1 => next.fail(cut()),
            2 => next.reply_busy(placed("7")),
            _ => next.reply_granted(1..=1),
        }
    }
    let guard = waiter.await.unwrap().unwrap();
    assert_eq!(places_of(&backend, Op::Subscribe), [Some("7".to_owned())]);
    // The scripted grant has left no entry in the store.
    guard.release().await.unwrap_err();
    leaks.assert_none(TTL).await;
    assert!(
        backend.calls_of(Op::Leave).is_empty(),
        "the grant has used it up"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_place_gets_a_new_subscription() {
    let backend = with_store_queue();
    let lock = lock(&backend);
    let waiter = spawn(async move { lock.acquire().await });
    for place in ["1", "1", "2", "2"] {
        backend.next_call().await.reply_busy(placed(place));
    }
    let next = backend.next_call().await;
    assert_eq!(place_of(next.request()), Some("2"));
    assert_eq!(
        places_of(&backend, Op::Subscribe),
        [Some("1".to_owned()), Some("2".to_owned())]
    );
    assert_eq!(backend.subscriptions(), 1, "the old subscription has ended");
    next.reply_granted(1..=1);
    drop(waiter.await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_gives_up_leaves_the_store_queue_once() {
    let backend = with_store_queue();
    let leaks = LeakCheck::start();
    let waiting = lock(&backend).with_wait(100 * MS);
    let waiter = spawn(async move { waiting.acquire().await });
    for _ in 0..3 {
        backend.next_call().await.reply_busy(placed("7"));
    }
    assert!(waiter.await.unwrap().unwrap_err().is_busy());
    leaks.assert_none(CLEAN).await;
    assert_eq!(places_of(&backend, Op::Leave), [Some("7".to_owned())]);

    // A single attempt gives the place up too.
    let trying = lock(&backend);
    let trying = spawn(async move { trying.try_acquire().await });
    backend.next_call().await.reply_busy(placed("8"));
    assert!(trying.await.unwrap().unwrap_err().is_busy());
    leaks.assert_none(CLEAN).await;
    assert_eq!(places_of(&backend, Op::Leave)[1..], [Some("8".to_owned())]);
}

/// Otherwise it would come after its own place.
#[tokio::test(start_paused = true)]
async fn an_attempt_after_a_wait_is_sent_when_the_place_is_given_up() {
    let backend = with_store_queue();
    backend.on(Op::Leave).always(Effect::Ask);
    let lock = patient(lock(&backend)).shared();
    let waiting = waiter(&lock.clone().with_wait(SECOND));
    for _ in 0..3 {
        backend.next_call().await.reply_busy(placed("7"));
    }
    assert!(waiting.await.unwrap().unwrap_err().is_busy());
    let trying = spawn(async move { lock.try_acquire().await });
    let leave = backend.next_call().await;
    assert_eq!(leave.op(), Op::Leave);
    sleep(SECOND).await;
    assert!(backend.try_next_call().is_none());
    leave.reply_honestly().await;
    backend.next_call().await.reply_granted(1..=1);
    drop(trying.await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_leaves_the_place_to_the_next_waiter() {
    let backend = with_store_queue();
    let lock = patient(lock(&backend));
    let first = waiter(&lock.clone().with_wait(SECOND));
    yield_now().await;
    let mut idle = acquiring(&lock);
    poll_once(&mut idle).await;
    for _ in 0..3 {
        backend.next_call().await.reply_busy(placed("7"));
    }
    assert!(first.await.unwrap().unwrap_err().is_busy());
    // The next waiter does not run, so the attempt takes its turn.
    sleep(OFFER + MS).await;
    let trying = spawn(async move { lock.try_acquire().await });
    let single = backend.next_call().await;
    assert_eq!(place_of(single.request()), None);
    single.reply_busy(Busy::new(Holder::new()));
    assert!(trying.await.unwrap().unwrap_err().is_busy());

    let idle = spawn(idle);
    let next = backend.next_call().await;
    assert_eq!(place_of(next.request()), Some("7"));
    next.reply_granted(1..=1);
    drop(idle.await.unwrap().unwrap());
    assert!(backend.calls_of(Op::Leave).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_subscription_without_an_answer_is_not_repeated_for_each_place() {
    let backend = with_store_queue();
    backend.on(Op::Subscribe).always(Effect::HangBefore);
    let waiting = waiter(&lock(&backend).with_retry(every(10 * MS)));
    for place in ["1", "2", "3"] {
        backend.next_call().await.reply_busy(placed(place));
    }
    backend.next_call().await.reply_granted(1..=1);
    drop(waiting.await.unwrap().unwrap());
    assert_eq!(count(&backend, Op::Subscribe), 1);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_hears_wakeups_already_does_not_try_again() {
    let backend = with_store_queue();
    let waiting = waiter(&patient(lock(&backend)));
    let first = backend.next_call().await;
    first.reply_busy(placed("7").with_listening(true));
    sleep(SECOND).await;
    assert_eq!(places_of(&backend, Op::Subscribe), [Some("7".to_owned())]);
    assert_eq!(count(&backend, Op::Acquire), 1);
    backend.wake("k");
    let next = soon("the attempt after the wake-up", backend.next_call()).await;
    assert_eq!(place_of(next.request()), Some("7"));
    next.reply_granted(1..=1);
    drop(waiting.await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_waiter_leaves_the_store_queue_after_its_last_answer() {
    let backend = with_store_queue();
    let leaks = LeakCheck::start();
    let lock = lock(&backend);
    let waiter = spawn(async move { lock.acquire().await });
    backend.next_call().await.reply_busy(placed("7"));
    let second = backend.next_call().await;
    waiter.abort();
    assert!(waiter.await.unwrap_err().is_cancelled());
    sleep(100 * MS).await;
    assert!(!second.is_abandoned(), "the call continues");
    assert!(
        backend.calls_of(Op::Leave).is_empty(),
        "the attempt may still be granted"
    );
    second.reply_busy(placed("7"));
    leaks.assert_none(CLEAN).await;
    assert_eq!(places_of(&backend, Op::Leave), [Some("7".to_owned())]);
    assert_eq!(backend.subscriptions(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_waiter_releases_a_late_grant() {
    let backend = with_store_queue();
    let leaks = LeakCheck::start();
    let lock = lock(&backend);
    let waiter = spawn(async move { lock.acquire().await });
    backend.next_call().await.reply_busy(placed("7"));
    let second = backend.next_call().await;
    waiter.abort();
    assert!(waiter.await.unwrap_err().is_cancelled());
    second.reply_honestly().await;
    assert_quiet(&backend, &leaks, CLEAN).await;
    assert_eq!(backend.calls_of(Op::Release).len(), 1);
    assert!(
        backend.calls_of(Op::Leave).is_empty(),
        "the grant has used it up"
    );
}

#[tokio::test(start_paused = true)]
async fn a_place_that_the_store_removed_is_not_given_up() {
    let backend = with_store_queue();
    let leaks = LeakCheck::start();
    let lock = lock(&backend).with_wait(50 * MS);
    let waiter = spawn(async move { lock.acquire().await });
    backend.next_call().await.reply_busy(placed("7"));
    backend
        .next_call()
        .await
        .reply_busy(Busy::new(Holder::new()));
    for _ in 0..2 {
        let later = backend.next_call().await;
        assert_eq!(place_of(later.request()), None);
        later.reply_busy(Busy::new(Holder::new()));
    }
    assert!(waiter.await.unwrap().unwrap_err().is_busy());
    leaks.assert_none(CLEAN).await;
    assert!(backend.calls_of(Op::Leave).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_failing_leave_delays_no_caller() {
    for effect in [
        Effect::HangBefore,
        Effect::FailBefore(refused()),
        Effect::Panic,
    ] {
        let backend = with_store_queue();
        let leaks = LeakCheck::start();
        backend.on(Op::Leave).always(effect.clone());
        let lock = lock(&backend).with_retry(RetryPolicy::never());
        let waiter = spawn(async move { timed(lock.acquire()).await });
        backend.next_call().await.reply_busy(placed("7"));
        let (answer, took) = waiter.await.unwrap();
        assert!(answer.unwrap_err().is_busy());
        assert!(took < SLACK, "{effect:?}: {took:?}");
        leaks.assert_none(OP + SLACK).await;
        assert_eq!(backend.calls_of(Op::Leave).len(), 1, "{effect:?}");
    }
}
