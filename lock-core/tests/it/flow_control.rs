//! The window: waiters whose last request was slow take turns, so that they do not add to an
//! overload. `capacity` shows its effect on a whole store.

use std::time::Duration;

use lock_core::{Locks, RetryPolicy};
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::sleep;

use crate::common::*;

/// `MIN_SIZE` in `engine/client/window.rs`.
const WINDOW: usize = 32;

/// The timeout of a repeated request on a slow store.
const EXTENDED: Duration = Duration::from_secs(6);

/// Starts waiters for keys that never get an answer, and waits until they fill the window.
async fn fill_window(backend: &Scripted, locks: &Locks) -> Vec<Waiting> {
    let start = |index| {
        let key = format!("silent{index}");
        for op in [Op::Acquire, Op::Release] {
            backend.on(op).of(&key).always(Effect::HangBefore);
        }
        waiter(&locks.lock(key).with_wait(HOUR))
    };
    let waiters = (0..10 * WINDOW).map(start).collect();
    sleep(OP + SECOND).await;
    waiters
}

fn attempts_for(backend: &Scripted, key: &str) -> usize {
    let attempts = backend.calls_of(Op::Acquire);
    attempts.iter().filter(|it| it.key == key).count()
}

/// Makes "k" busy, with answers that are so slow that its waiters need a slot.
fn busy_and_slow(backend: &Scripted) -> lock_core::Owner {
    let slow = Effect::DelayAfter(SECOND);
    backend.on(Op::Acquire).of("k").always(slow);
    backend.steal("k", HOUR)
}

#[tokio::test(start_paused = true)]
async fn a_silent_store_gets_one_window_of_requests_for_each_timeout() {
    let backend = Scripted::honest();
    let _waiters = fill_window(&backend, &locks(&backend)).await;
    let before = backend.calls().len();
    sleep(10 * EXTENDED).await;
    let requests = backend.calls().len() - before;
    assert!((9 * WINDOW..=11 * WINDOW).contains(&requests), "{requests}");
}

#[tokio::test(start_paused = true)]
async fn first_attempts_and_waiters_with_quick_answers_or_errors_need_no_slot() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let _waiters = fill_window(&backend, &locks).await;
    assert!(
        soon("a single attempt", locks.lock("a").try_acquire())
            .await
            .is_ok()
    );
    assert!(
        soon("a first attempt", locks.lock("b").acquire())
            .await
            .is_ok()
    );
    backend.steal("k", SECOND);
    backend
        .on(Op::Acquire)
        .of("k")
        .next(Effect::LoseReply(cut()));
    let (guard, took) = timed(locks.lock("k").acquire()).await;
    assert!(guard.is_ok() && took < SECOND + SLACK, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_wakeup_ends_the_wait_for_a_slot() {
    use lock_core::LockBackend as _;

    let backend = Scripted::honest();
    let (locks, holder) = (locks(&backend), busy_and_slow(&backend));
    let waiting = waiter(&locks.lock("k").with_wait(HOUR));
    sleep(5 * SECOND).await;
    let _waiters = fill_window(&backend, &locks).await;
    sleep(5 * SECOND).await;
    let before = attempts_for(&backend, "k");
    sleep(10 * SECOND).await;
    assert_eq!(attempts_for(&backend, "k"), before, "it waits for a slot");
    let key = locks.lock("k").key().clone();
    backend.release(&key, &holder).await.unwrap();
    let (guard, took) = timed(waiting).await;
    assert!(guard.unwrap().is_ok() && is_about(took, SECOND), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_head_that_waits_for_a_slot_keeps_its_position() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let _waiters = fill_window(&backend, &locks).await;
    busy_and_slow(&backend);
    let _queue = waiters(&locks.lock("k").with_wait(HOUR), 5).await;
    sleep(25 * SECOND).await;
    assert_eq!(attempts_for(&backend, "k"), 1);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_slot_ends_with_the_wait_or_a_shutdown() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let others = fill_window(&backend, &locks).await;
    busy_and_slow(&backend);
    let (result, took) = timed(locks.lock("k").with_wait(10 * SECOND).acquire()).await;
    assert!(
        result.unwrap_err().is_busy() && took <= 10 * SECOND + OP,
        "{took:?}"
    );
    let _ = locks.shutdown().await;
    sleep(EXTENDED).await;
    assert!(others.iter().all(Waiting::is_finished));
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_counts_its_retries_gets_its_slot_in_turn() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let _waiters = fill_window(&backend, &locks).await;
    busy_and_slow(&backend);
    let policy = RetryPolicy::every(SECOND).max_retries(1);
    let lock = locks.lock("k").with_retry(policy.wait_forever());
    let (result, took) = timed(lock.acquire()).await;
    // At most 640 requests are ahead of each of its two turns, and each of them times out.
    assert!(
        result.unwrap_err().is_busy() && took < 42 * EXTENDED,
        "{took:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn waiters_that_are_not_polled_do_not_keep_the_window_closed() {
    let backend = Scripted::honest();
    let locks = locks(&backend).with_wait(HOUR);
    backend.on(Op::Acquire).always(Effect::DelayAfter(SECOND));
    let mut frozen = Vec::new();
    for index in 0..4 * WINDOW {
        backend.steal(&index.to_string(), HOUR);
        frozen.push(acquiring(&locks.lock(index.to_string())));
    }
    // They all have a slot or wait for one, and are never polled again.
    for _ in 0..2 {
        for waiter in &mut frozen {
            poll_once(waiter).await;
        }
        sleep(SECOND).await;
    }
    backend.steal("k", 2 * SECOND);
    let (guard, took) = timed(locks.lock("k").acquire()).await;
    assert!(guard.is_ok() && took < 3 * EXTENDED, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn watchers_of_a_silent_store_take_turns() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    backend.on(Op::Inspect).always(Effect::HangBefore);
    let watch = |index: usize| {
        let mut watch = locks.election(index.to_string()).watch();
        spawn(async move { watch.changed().await })
    };
    let _watchers: Vec<_> = (0..10 * WINDOW).map(watch).collect();
    sleep(OP + 10 * EXTENDED).await;
    let repeated = count(&backend, Op::Inspect) - 10 * WINDOW;
    assert!((9 * WINDOW..=11 * WINDOW).contains(&repeated), "{repeated}");
}

#[tokio::test(start_paused = true)]
async fn the_releases_that_wait_for_a_slot_do_not_pile_up_in_a_long_outage() {
    let backend = Scripted::honest();
    let locks = locks(&backend).with_ttl(24 * HOUR);
    for op in [Op::Acquire, Op::Release] {
        backend.on(op).always(Effect::HangBefore);
    }
    for index in 0..5_000 {
        let lock = locks.lock(index.to_string());
        spawn(async move { lock.try_acquire().await.is_ok() });
        sleep(100 * MS).await;
    }
    let tasks = tokio::runtime::Handle::current()
        .metrics()
        .num_alive_tasks();
    assert!(tasks < 3_000, "{tasks}");
}

#[tokio::test(start_paused = true)]
async fn waiters_regain_their_pace_after_a_slow_phase_of_a_store_with_jitter() {
    fastrand::seed(1);
    let backend = Scripted::honest();
    let locks = locks(&backend).with_retry(every(SECOND / 4).wait_forever());
    backend
        .on(Op::Subscribe)
        .always(Effect::FailBefore(refused()));
    let start = |index| {
        let key = format!("k{index}");
        backend.steal(&key, HOUR);
        let usual = Effect::DelayAfter(fastrand::u32(80..160) * MS);
        backend
            .on(Op::Acquire)
            .of(&key)
            .next(Effect::DelayAfter(SECOND))
            .always(usual);
        waiter(&locks.lock(key))
    };
    let _waiters = Vec::from_iter((0..1000).map(start));
    sleep(10 * SECOND).await;
    let before = count(&backend, Op::Acquire);
    sleep(2 * SECOND).await;
    let attempts = count(&backend, Op::Acquire) - before;
    assert!(attempts >= 4 * 1000, "{attempts}");
}

#[tokio::test(start_paused = true)]
async fn a_late_subscription_ends_the_pause_of_its_waiter() {
    let backend = Scripted::honest();
    backend.on(Op::Subscribe).next(Effect::DelayBefore(SECOND));
    let guard = lock(&backend).acquire().await.unwrap();
    let waiting = waiter(&lock(&backend).with_retry(every(TTL)));
    sleep(SECOND / 4).await;
    drop(guard);
    sleep(SECOND).await;
    assert!(waiting.is_finished());
}
