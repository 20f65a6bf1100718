//! Attempts that follow each other closely: in a loop, or right after a guard was dropped.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::*;
use lock_core::{LockError, LockOptions, Moment, RetryPolicy};
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::sleep;

/// Without a yield, the other task never runs and the loop does not end.
#[tokio::test(start_paused = true)]
async fn a_task_that_tries_in_a_loop_lets_others_run() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let held = lock.acquire().await.unwrap();
    let release = spawn(held.release());
    let mut attempts = 0;
    let guard = loop {
        match lock.try_acquire().await {
            Ok(guard) => break guard,
            Err(_) => attempts += 1,
        }
        assert!(attempts < 10_000, "the holder does not run");
    };
    release.await.unwrap().unwrap();
    guard.release().await.unwrap();

    for way in 0..3 {
        let has_run = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_run);
        spawn(async move { flag.store(true, Ordering::Relaxed) });
        for _ in 0..10_000 {
            match way {
                0 => assert!(lock.status().await.unwrap().is_none()),
                1 => lock.acquire().await.unwrap().leave_to_expire(),
                _ => lock.try_acquire().await.unwrap().leave_to_expire(),
            }
            backend.evict("k");
            if has_run.load(Ordering::Relaxed) {
                break;
            }
        }
        assert!(has_run.load(Ordering::Relaxed), "way {way}");
    }
}

#[test]
fn a_wait_stays_unless_the_new_policy_has_its_own() {
    let options = LockOptions::default().with_wait(5 * SECOND);
    let wait = |retry| options.clone().with_retry(retry).retry().wait_limit();
    assert_eq!(wait(RetryPolicy::every(MS)), Some(5 * SECOND));
    assert_eq!(
        wait(RetryPolicy::every(MS).max_retries(3)),
        Some(5 * SECOND)
    );
    assert_eq!(wait(RetryPolicy::every(MS).give_up_after(MS)), Some(MS));
    assert_eq!(wait(RetryPolicy::every(MS).wait_forever()), None);
    let unset = LockOptions::default().with_retry(RetryPolicy::every(MS).max_retries(3));
    assert_eq!(unset.retry().wait_limit(), None);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_waits_for_the_release_of_a_dropped_guard() {
    let backend = Scripted::honest().with_latency(50 * MS);
    let locks = locks(&backend);
    for lock in [
        locks.lock("k"),
        locks.clone().lock("k").with_wait(Duration::ZERO),
    ] {
        for _ in 0..3 {
            drop(lock.try_acquire().await.unwrap());
            drop(lock.acquire().await.unwrap());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_waits_for_a_release_without_an_answer_for_one_operation_timeout() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let guard = lock.acquire().await.unwrap();
    backend.on(Op::Release).always(Effect::HangBefore);
    drop(guard);
    sleep(SECOND).await;
    let (first, second) = tokio::join!(biased; timed(lock.try_acquire()), async {
        let start = Moment::now();
        (lock.try_acquire().await, start.elapsed())
    });
    assert_matches!(first.0, Err(LockError::Busy { .. }), "{first:?}");
    assert!(is_about(first.1, OP - SECOND), "{first:?}");
    // The first one is next.
    assert!(second.0.unwrap_err().is_busy() && second.1.is_zero());
}

/// It leaves neither a place in the queue nor an entry.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_is_dropped_while_it_waits_for_a_release_leaves_the_lock_free() {
    let backend = Scripted::honest().with_latency(50 * MS);
    let lock = lock(&backend);
    for _ in 0..3 {
        drop(lock.acquire().await.unwrap());
        let mut attempt = Box::pin(lock.try_acquire());
        poll_once(&mut attempt).await;
        sleep(10 * MS).await;
        drop(attempt);
        lock.try_acquire().await.unwrap().release().await.unwrap();
    }
    sleep(SECOND).await;
    assert!(is_free(&backend));
}

/// The store stalls for 3 s, and then handles the second release before the attempt.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_a_release_overtakes_after_a_stall_is_released_again() {
    let (backend, second) = (Scripted::honest(), Duration::from_secs(1));
    let late = Effect::DelayBeforeDetached(3 * second + second / 2);
    backend.on(Op::Acquire).next(late);
    backend.on(Op::Release).next(Effect::HangBefore);
    let lock = lock(&backend).with_op_timeout(second);
    assert!(lock.try_acquire().await.is_err());
    sleep(2 * second + 3 * second / 4).await;
    assert_eq!(backend.entries().len(), 1);
    sleep(second).await;
    assert!(backend.entries().is_empty());
    sleep(60 * second).await;
    assert_eq!(backend.calls_of(Op::Release).len(), 3);
}
