//! Sets whose locks are asked for together, and the limits of a whole call. In virtual time.

use std::time::Duration;

use crate::common::*;
use lock_core::{
    BackendError, GuardPolicy, LockError, LockSet, LossReason, RenewalPolicy, RetryPolicy, suspend,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted, cancel_sweep};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// The most requests that a set has in flight on a slow store, and on a fast one.
const SLOW_BATCH: usize = 100;
const FAST_BATCH: usize = 1000;

/// The order of the names is that of their numbers.
fn name(number: usize) -> String {
    format!("k{number:05}")
}

fn set(backend: &Scripted, size: usize) -> LockSet {
    locks(backend).all((0..size).map(name))
}

/// The greatest number of calls of `op` that began at the same time.
fn most_at_once(backend: &Scripted, op: Op) -> usize {
    let times = times(backend, op);
    let bursts = times.chunk_by(|one, other| one == other);
    bursts.map(<[Duration]>::len).max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_free_locks_are_taken_and_released_in_batches() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let (guard, took) = timed(set(&backend, 10_000).acquire()).await;
    let guard = guard.unwrap();
    assert!(took < 200 * MS, "{took:?}");
    assert_eq!(backend.entries().len(), 10_000);
    assert_eq!(count(&backend, Op::Acquire), 10_000);
    guard.release().await.unwrap();
    assert!(is_free(&backend));
    assert_eq!(most_at_once(&backend, Op::Acquire), FAST_BATCH);
    assert_eq!(most_at_once(&backend, Op::Release), FAST_BATCH);
}

#[tokio::test(start_paused = true)]
async fn batches_stay_small_on_a_slow_store_whatever_the_timeout_of_the_set() {
    let backend = Scripted::honest().with_latency(50 * MS);
    let patient = set(&backend, 500).with_op_timeout(10 * SECOND);
    let guard = patient.acquire().await.unwrap();
    guard.release().await.unwrap();
    assert_eq!(most_at_once(&backend, Op::Acquire), SLOW_BATCH);
    assert_eq!(most_at_once(&backend, Op::Release), SLOW_BATCH);
}

#[tokio::test(start_paused = true)]
async fn a_set_that_waits_for_a_lock_holds_only_the_earlier_ones() {
    for policy in [GuardPolicy::Release, GuardPolicy::LeaveToExpire] {
        let backend = Scripted::honest().with_latency(MS);
        let busy = locks(&backend).lock(name(150)).acquire().await.unwrap();
        let set = set(&backend, 300).with_guard(policy);
        let waiting = spawn(async move { set.acquire().await });
        sleep(SECOND).await;
        let held: Vec<_> = backend.entries().into_keys().collect();
        assert_eq!(held, (0..=150).map(name).collect::<Vec<_>>());
        busy.release().await.unwrap();
        let guard = waiting.await.unwrap().unwrap();
        let keys = guard.guards().iter().map(|guard| guard.key().as_str());
        assert!(keys.eq((0..300).map(name)));
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_grow_with_the_size_of_a_set_if_each_lock_is_busy() {
    let backend = Scripted::honest();
    for number in 0..300 {
        backend.steal(&name(number), 10 * MS * (number as u32 + 1));
    }
    drop(set(&backend, 300).acquire().await.unwrap());
    let attempts = count(&backend, Op::Acquire);
    assert!(attempts < 15 * 300, "{attempts}");
}

/// As when all machines start the same job at the same time.
#[tokio::test(start_paused = true)]
async fn one_of_two_single_attempts_at_the_same_set_succeeds() {
    let backend = Scripted::honest().with_latency(MS);
    let first = backend.on(Op::Acquire).of(&name(1));
    first.next(Effect::DelayBefore(10 * MS));
    let (one, other) = (set(&backend, 20), set(&backend, 20));
    let (one, other) = tokio::join!(one.try_acquire(), other.try_acquire());
    assert!(one.is_ok() != other.is_ok());
}

#[tokio::test(start_paused = true)]
async fn after_the_wait_the_other_locks_get_one_attempt_in_batches() {
    for is_last_busy in [false, true] {
        let backend = Scripted::honest().with_latency(5 * MS);
        if is_last_busy {
            backend.steal(&name(999), HOUR);
        }
        let (taken, took) = timed(set(&backend, 1000).with_wait(20 * MS).acquire()).await;
        assert!(took < 200 * MS, "{took:?}");
        assert_eq!(count(&backend, Op::Acquire), 1000);
        match taken {
            Err(LockError::TimedOut { key, waited, .. }) => {
                assert!(is_last_busy && key.as_str() == name(999) && waited == took);
            }
            other => assert!(other.is_ok() && !is_last_busy),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_in_a_batch_is_retried_only_if_that_can_help() {
    // A store that has granted the first lock may refuse the next ones for a moment.
    let denied = BackendError::permanent("no permission");
    let conflict = BackendError::new(lock_core::BackendErrorKind::Conflict, "a list");
    for (error, is_retried) in [(refused(), true), (denied, true), (conflict, false)] {
        let backend = Scripted::honest();
        let attempts = backend.on(Op::Acquire).of(&name(50));
        attempts.next(Effect::FailBefore(error));
        let taken = set(&backend, 200).acquire().await;
        assert_eq!(taken.is_ok(), is_retried);
        sleep(MS).await;
        assert_eq!(is_free(&backend), !is_retried);
    }
}

#[tokio::test(start_paused = true)]
async fn retries_count_for_all_locks_together() {
    for (retries, is_enough) in [(3, false), (4, true)] {
        let backend = Scripted::honest();
        for number in [0, 1] {
            let attempts = backend.on(Op::Acquire).of(&name(number));
            for _ in 0..2 {
                attempts.next(Effect::FailBefore(refused()));
            }
        }
        let retry = RetryPolicy::every(SECOND).max_retries(retries);
        let taken = set(&backend, 2).with_retry(retry).acquire().await;
        assert_eq!(taken.is_ok(), is_enough, "{retries}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_a_release_ends_uses_up_no_retry() {
    let backend = Scripted::honest();
    let mut holders = Vec::new();
    for number in 0..5 {
        holders.push(locks(&backend).lock(name(number)).acquire().await.unwrap());
    }
    let set = set(&backend, 5).with_retry(RetryPolicy::every(TTL).max_retries(1));
    let waiting = spawn(async move { set.acquire().await });
    for holder in holders {
        sleep(SECOND).await;
        holder.release().await.unwrap();
    }
    assert!(waiting.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn retries_do_not_begin_again_when_a_lock_ends_during_the_wait() {
    for hold in [SECOND / 2, 5 * SECOND / 2] {
        let backend = Scripted::honest();
        backend.steal(&name(1), 24 * HOUR);
        let set = set(&backend, 2).with_renewal(RenewalPolicy::default().hold_at_most(hold));
        let set = set.with_retry(RetryPolicy::every(SECOND).max_retries(5));
        let ended = timeout(10 * SECOND, set.acquire()).await;
        assert!(ended.expect("the call gives up").is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_set_that_is_dropped_at_any_point_leaves_nothing() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let leaks = LeakCheck::start();
    let cuts = cancel_sweep(
        |_| {
            let set = set(&backend, 120).with_guard(GuardPolicy::LeaveToExpire);
            async move { set.acquire().await.unwrap().release().await }
        },
        async |_| assert_quiet(&backend, &leaks, CLEAN).await,
    );
    assert!(cuts.await > 6);
}

#[tokio::test(start_paused = true)]
async fn a_release_waits_for_a_silent_store_only_once() {
    let backend = Scripted::honest();
    let guard = set(&backend, 500).acquire().await.unwrap();
    backend.on(Op::Release).always(Effect::HangBefore);
    let (released, took) = timed(guard.release()).await;
    assert!(released.is_err() && is_about(took, OP), "{took:?}");
    backend.on(Op::Release).clear();
    sleep(2 * CLEAN).await;
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn all_locks_are_kept_if_periodic_work_is_dropped_after_its_body() {
    let backend = Scripted::honest();
    backend.on(Op::Renew).always(Effect::DelayBefore(SECOND));
    let set = set(&backend, 300).keep_for(HOUR);
    assert!(timeout(MS, set.run(async |_| ())).await.is_err());
    sleep(2 * TTL).await;
    assert_eq!(backend.entries().len(), 300);
}

/// No timer fires while the system is suspended.
#[tokio::test(start_paused = true)]
async fn a_body_is_not_polled_after_the_deadline_of_one_lock() {
    for shortened in [false, true] {
        let backend = Scripted::honest();
        let guard = set(&backend, 50).acquire().await.unwrap();
        let lost = guard.run(async {
            if shortened {
                guard.guards()[7].renew_for(SECOND).await.unwrap();
                yield_now().await;
            }
            suspend(if shortened { SECOND } else { TTL });
            yield_now().await;
            unreachable!("the body runs without a lock");
        });
        let Err(LockError::Lost { reason, .. }) = lost.await else {
            panic!("not lost");
        };
        assert_eq!(reason, LossReason::Unconfirmed);
    }
}
