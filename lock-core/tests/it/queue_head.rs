//! The next head of the wait queue: when it starts, and what it inherits.

use crate::common::*;
use lock_core::{Busy, Capabilities, Holder, LocalHandoff, Place};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::task::yield_now;
use tokio::time::sleep;

// The next waiter starts after the answer to the release

#[tokio::test(start_paused = true)]
async fn the_next_waiter_starts_after_the_release_is_answered() {
    for dropped in [false, true] {
        let backend = Scripted::honest();
        let lock = lock(&backend);
        let guard = lock.acquire().await.unwrap();
        let waiting = waiter(&lock);
        yield_now().await;
        backend.on(Op::Release).next(Effect::Ask);
        let releasing = match dropped {
            true => {
                drop(guard);
                None
            }
            false => Some(spawn(guard.release())),
        };
        let release = backend.next_call().await;
        sleep(SECOND).await;
        assert_eq!(count(&backend, Op::Acquire), 1, "not before");
        release.reply_honestly().await;
        drop(soon("the next waiter", waiting).await.unwrap().unwrap());
        assert_eq!(count(&backend, Op::Subscribe), 0);
        if let Some(releasing) = releasing {
            releasing.await.unwrap().unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_without_an_answer_delays_the_queue_by_one_op_timeout() {
    for effect in [
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::FailBefore(refused()),
        Effect::LoseReply(cut()),
        Effect::Panic,
    ] {
        for dropped in [false, true] {
            let backend = Scripted::honest();
            let leaks = LeakCheck::start();
            let lock = lock(&backend).with_wait(HOUR);
            let guard = lock.acquire().await.unwrap();
            let waiting = spawn({
                let lock = lock.clone();
                async move { timed(lock.acquire()).await }
            });
            yield_now().await;
            backend.on(Op::Release).next(effect.clone());
            match dropped {
                true => drop(guard),
                false => drop(spawn(guard.release())),
            }
            let (guard, took) = waiting.await.unwrap();
            // A release that panicked in the background is not repeated.
            let is_left = matches!(effect, Effect::Panic) && dropped;
            let limit = if is_left { TTL + SLACK } else { 3 * OP };
            assert!(took < limit, "{effect:?}, dropped: {dropped}: {took:?}");
            drop(guard.unwrap());
            assert_quiet(&backend, &leaks, CLEAN + TTL).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_for_a_lock_that_is_left_to_expire_ask_the_store() {
    let backend = Scripted::honest();
    let lock = patient(lock(&backend));
    let guard = lock.acquire().await.unwrap();
    let waiting = waiter(&lock);
    yield_now().await;
    guard.leave_to_expire();
    let (guard, took) = timed(waiting).await;
    assert!(is_about(took, TTL), "{took:?}");
    guard.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn resume_does_not_use_the_queue() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let lock = patient(locks.lock("k"));
    let guard = lock.acquire().await.unwrap();
    let waiting = waiters(&lock, 3).await;
    let ticket = guard.into_ticket().await.unwrap();
    sleep(SECOND).await;
    let resumed = locks.resume(&ticket).await.unwrap();
    sleep(HOUR / 2).await;
    assert!(resumed.is_held() && !waiting[0].is_finished());
    assert_eq!(backend.subscriptions(), 1);
    resumed.release().await.unwrap();
    for waiting in waiting {
        let guard = soon("a turn", waiting).await.unwrap().unwrap();
        guard.release().await.unwrap();
    }
}

// What the next head inherits

#[tokio::test(start_paused = true)]
async fn the_subscription_is_kept_for_the_next_head() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let lock = patient(lock(&backend));
    let mut heads = Vec::new();
    for n in 1..=4 {
        heads.push(waiter(&lock.clone().with_wait(n * SECOND)));
        yield_now().await;
    }
    let last = waiter(&lock);
    for head in heads {
        assert!(head.await.unwrap().unwrap_err().is_busy());
        yield_now().await;
        assert_eq!(backend.subscriptions(), 1);
    }
    assert_eq!(count(&backend, Op::Subscribe), 1);
    // One attempt for each head, one after the subscription, and one at the end of each wait.
    assert_eq!(count(&backend, Op::Acquire), 10);
    backend.evict("k");
    backend.wake("k");
    let guard = soon("the last waiter", last).await.unwrap().unwrap();
    assert_eq!(backend.subscriptions(), 0, "there is no waiter any more");
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_subscription_ends_with_the_last_waiter() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let lock = patient(lock(&backend));
    let waiters = waiters(&lock, 3).await;
    sleep(MS).await;
    backend.evict("k");
    backend.wake("k");
    sleep(MS).await;
    assert!(waiters[0].is_finished());
    assert_eq!(backend.subscriptions(), 1);
    waiters[1].abort();
    waiters[2].abort();
    sleep(MS).await;
    assert_eq!(backend.subscriptions(), 0, "the guard needs none");
}

#[tokio::test(start_paused = true)]
async fn the_subscription_is_kept_for_the_head_after_a_holder() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let lock = patient(lock(&backend)).with_local_handoff(LocalHandoff::never());
    let waiters = waiters(&lock, 4).await;
    for waiter in waiters {
        sleep(2 * MS).await;
        assert!(!waiter.is_finished());
        backend.evict("k");
        backend.wake("k");
        let guard = soon("the next waiter", waiter).await.unwrap().unwrap();
        backend.steal("k", HOUR);
        assert!(guard.release().await.unwrap_err().is_lost());
        assert_eq!(count(&backend, Op::Subscribe), 1);
    }
    sleep(MS).await;
    assert_eq!(backend.subscriptions(), 0, "there is no waiter any more");
}

#[tokio::test(start_paused = true)]
async fn the_place_in_the_store_queue_is_kept_for_the_next_head() {
    let capabilities = Capabilities::new().with_wakeups(true).with_order(true);
    let backend = Scripted::honest().with_capabilities(capabilities);
    backend.on(Op::Acquire).always(Effect::Ask);
    let leaks = LeakCheck::start();
    let lock = patient(lock(&backend));
    let first = waiter(&lock.clone().with_wait(SECOND));
    yield_now().await;
    let second = waiter(&lock);
    let busy = || Busy::new(Holder::new()).with_place(Place::new("7"));
    for _ in 0..3 {
        backend.next_call().await.reply_busy(busy());
    }
    assert!(first.await.unwrap().unwrap_err().is_busy());
    let call = soon("the second asks", backend.next_call()).await;
    let place = backend.calls_of(Op::Acquire).pop().unwrap().place;
    assert_eq!(place.unwrap().as_str(), "7");
    call.reply_granted(1..=1);
    let guard = soon("the second", second).await.unwrap().unwrap();
    // The scripted grant has left no entry in the store.
    guard.release().await.unwrap_err();
    leaks.assert_none(TTL).await;
    assert!(
        backend.calls_of(Op::Leave).is_empty(),
        "the grant has used it up"
    );
    assert_eq!(count(&backend, Op::Subscribe), 1);
}
