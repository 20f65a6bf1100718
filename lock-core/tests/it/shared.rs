//! Locks with several holders: readers and semaphores.

use std::assert_matches;
use std::time::Duration;

use crate::common::*;
use lock_core::{Capabilities, LockBackend, LockError, LockGuard};
use lock_testkit::{LeakCheck, Op, Scripted, cancel_sweep};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_few_readers_ask_the_store_together() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let lock = patient(lock(&backend)).shared();
    let waiting = waiters(&lock, 3).await;
    sleep(MS).await;
    assert_eq!(backend.subscriptions(), 3);
    backend.evict("k");
    backend.wake("k");
    let mut readers = Vec::new();
    for reader in waiting {
        readers.push(soon("a reader", reader).await.unwrap().unwrap());
    }
    let asked = count(&backend, Op::Acquire);
    readers.push(lock.try_acquire().await.unwrap());
    assert_eq!(count(&backend, Op::Acquire), asked + 1);
    assert!(readers.iter().all(LockGuard::is_held));
}

#[tokio::test(start_paused = true)]
async fn a_reader_need_not_ask_if_its_process_has_a_writer() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let _writer = lock.acquire().await.unwrap();
    let error = lock.clone().shared().try_acquire().await.unwrap_err();
    let is_here = matches!(
        error,
        LockError::Busy {
            in_this_process: true,
            ..
        }
    );
    assert!(is_here, "{error:?}");
    assert_eq!(count(&backend, Op::Acquire), 1);
}

#[tokio::test(start_paused = true)]
async fn unsupported_locks_and_bad_limits_send_nothing() {
    let backend = Scripted::honest().with_capabilities(Capabilities::new());
    let lock = lock(&backend);
    for lock in [lock.clone().shared(), lock.clone().permits(5)] {
        for answer in [lock.acquire().await, lock.try_acquire().await] {
            let error = answer.unwrap_err();
            assert_matches!(error, LockError::Unsupported { .. });
        }
    }
    let error = lock.clone().permits(0).acquire().await.unwrap_err();
    assert_matches!(error, LockError::Invalid { .. });
    assert!(backend.calls().is_empty());
    assert!(lock.permits(1).acquire().await.is_ok(), "exclusive");
}

// A single attempt waits for earlier releases of its process

#[tokio::test(start_paused = true)]
async fn the_line_after_a_dropped_guard_finds_the_lock_free() {
    let backend = Scripted::honest().with_latency(50 * MS);
    let writer = lock(&backend);
    let reader = writer.clone().shared();
    for _ in 0..2 {
        drop(reader.try_acquire().await.unwrap());
        drop(writer.try_acquire().await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_does_not_wait_for_later_releases() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let lock = lock(&backend).shared();
    for n in 0..4 {
        let lock = lock.clone();
        spawn(async move {
            sleep(3 * MS * n).await;
            loop {
                drop(lock.acquire().await.unwrap());
            }
        });
    }
    sleep(100 * MS).await;
    let (answer, took) = timed(lock.try_acquire()).await;
    assert!(answer.is_ok() && took < SLACK, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_release_that_is_not_polled_delays_one_attempt() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let lock = lock(&backend).shared();
    let guard = lock.acquire().await.unwrap();
    let mut release = Box::pin(guard.release());
    poll_once(&mut release).await;
    for delay in [OP, Duration::ZERO] {
        let (answer, took) = timed(lock.try_acquire()).await;
        assert!(answer.is_ok() && is_about(took, delay), "{took:?}");
    }
}

// The end of a wait

#[tokio::test(start_paused = true)]
async fn a_cancelled_reader_leaves_nothing_behind() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let capabilities = backend.capabilities().with_order(true);
    let backend = backend.with_capabilities(capabilities);
    let leaks = LeakCheck::start();
    let lock = lock(&backend).shared();
    let cuts = cancel_sweep(
        |_| {
            backend.steal("k", 300 * MS);
            async { lock.acquire().await.unwrap().release().await }
        },
        async |_| {
            backend.evict("k");
            assert_quiet(&backend, &leaks, CLEAN).await;
        },
    )
    .await;
    assert!(cuts >= 3, "{cuts}");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_all_holders_and_waiters() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let lock = patient(locks.lock("k")).permits(2);
    let holders = [lock.acquire().await.unwrap(), lock.acquire().await.unwrap()];
    let waiting = waiter(&lock);
    sleep(MS).await;
    assert!(locks.shutdown().await);
    assert!(is_free(&backend) && !holders.iter().any(LockGuard::is_held));
    let error = waiting.await.unwrap().unwrap_err();
    assert_matches!(error, LockError::Closed { .. });
}
