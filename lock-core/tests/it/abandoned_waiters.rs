//! Waiters that leave, or that do not run any more, do not block the others.

use std::assert_matches;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use crate::common::*;
use lock_core::{LocalHandoff, LockError, LockGuard};
use lock_testkit::{Effect, LeakCheck, Op, Scripted, cancel_sweep};
use tokio::runtime::Builder;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{sleep, timeout};

// Waiters that leave

/// Removes one of five waiters, releases the lock, and checks that the others are served in FIFO
/// order.
async fn remove_one(goes: impl AsyncFn(&Scripted, JoinHandle<Result<LockGuard, LockError>>)) {
    for local in [true, false] {
        for position in 0..5 {
            let backend = Scripted::honest();
            let leaks = LeakCheck::start();
            let lock = lock(&backend).with_wait(24 * HOUR);
            let guard = match local {
                true => Some(lock.acquire().await.unwrap()),
                false => {
                    backend.steal("k", HOUR);
                    None
                }
            };
            let mut waiting = Vec::new();
            for n in 0..5 {
                let wait = if n == position { SECOND } else { HOUR };
                waiting.push(waiter(&lock.clone().with_wait(wait)));
                yield_now().await;
            }
            goes(&backend, waiting.remove(position)).await;
            match guard {
                Some(guard) => guard.release().await.unwrap(),
                None => {
                    backend.evict("k");
                    backend.wake("k");
                }
            }
            for waiting in waiting {
                let guard = soon("the next", waiting).await.unwrap().unwrap();
                guard.release().await.unwrap();
            }
            assert_quiet(&backend, &leaks, CLEAN).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_waiter_does_not_block_others() {
    remove_one(async |_, waiter| {
        sleep(MS).await;
        waiter.abort();
        assert!(waiter.await.unwrap_err().is_cancelled());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_times_out_does_not_block_others() {
    remove_one(async |_, waiter| {
        let (answer, took) = timed(waiter).await;
        let error = answer.unwrap().unwrap_err();
        assert_matches!(error, LockError::TimedOut { .. });
        assert!(error.holder().unwrap().remaining.is_some(), "{error:?}");
        assert!(is_about(took, SECOND), "{took:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_leaves_with_an_offer_passes_it_on() {
    for timing in 0..3 {
        let backend = Scripted::honest();
        let lock = lock(&backend);
        let guard = lock.acquire().await.unwrap();
        let mut first = acquiring(&lock);
        poll_once(&mut first).await;
        let second = waiter(&lock);
        yield_now().await;
        guard.release().await.unwrap();
        match timing {
            // Dropped without another poll.
            0 => drop(first),
            // Dropped long after it was skipped.
            1 => {
                sleep(SECOND).await;
                drop(first);
            }
            // Polled again.
            _ => drop(first.await.unwrap()),
        }
        let guard = timeout(SECOND, second).await.unwrap().unwrap().unwrap();
        guard.release().await.unwrap();
        lock.try_acquire().await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_can_be_cancelled_at_every_point() {
    for latency in [Duration::ZERO, 5 * MS] {
        let backend = Scripted::honest().with_latency(latency);
        let leaks = LeakCheck::start();
        let lock = lock(&backend);
        let cuts = cancel_sweep(
            |_| async {
                let guard = lock.acquire().await.unwrap();
                let (before, after) = (lock.clone(), lock.clone());
                let before = spawn(async move { drop(before.acquire().await.unwrap()) });
                yield_now().await;
                let release = spawn(async move {
                    sleep(20 * MS).await;
                    guard.release().await.unwrap();
                });
                let mut own = acquiring(&lock);
                poll_once(&mut own).await;
                let after = spawn(async move { after.acquire().await.unwrap().release().await });
                let guard = own.await.unwrap();
                guard.release().await.unwrap();
                for task in [before, release] {
                    task.await.unwrap();
                }
                after.await.unwrap().unwrap();
            },
            async |_| assert_quiet(&backend, &leaks, CLEAN).await,
        )
        .await;
        assert!(cuts >= 7, "{cuts}");
    }
}

#[test]
fn a_waiter_on_a_runtime_that_ends_does_not_block_others() {
    for position in 0..3 {
        let backend = Scripted::honest();
        let lock = lock(&backend);
        let (ends, stays) = (paused(), paused());
        let guard = stays.block_on(lock.acquire()).unwrap();
        let mut waiting = Vec::new();
        for n in 0..3 {
            if n == position {
                ends.block_on(async {
                    drop(waiter(&lock));
                    yield_now().await;
                });
            } else {
                stays.block_on(async {
                    waiting.push(waiter(&lock));
                    yield_now().await;
                });
            }
        }
        drop(ends);
        stays.block_on(async {
            guard.release().await.unwrap();
            for waiting in waiting {
                let guard = timeout(OFFER / 2, waiting).await.unwrap();
                guard.unwrap().unwrap().release().await.unwrap();
            }
        });
    }
}

// Waiters that do not run

#[test]
fn a_runtime_that_stops_does_not_block_others() {
    for position in 0..3 {
        let backend = Scripted::honest();
        let lock = lock(&backend);
        let (undriven, driven) = (paused(), paused());
        let guard = driven.block_on(lock.acquire()).unwrap();
        let (mut waiting, mut stopped) = (Vec::new(), Vec::new());
        for n in 0..3 {
            let (runtime, list) = match n == position {
                true => (&undriven, &mut stopped),
                false => (&driven, &mut waiting),
            };
            runtime.block_on(async {
                list.push(waiter(&lock));
                yield_now().await;
            });
        }
        driven.block_on(async {
            guard.release().await.unwrap();
            for waiting in waiting {
                let guard = timeout(10 * OFFER, waiting).await.unwrap();
                guard.unwrap().unwrap().release().await.unwrap();
            }
            // The same for a waiter that comes later.
            let later = async {
                loop {
                    match lock.try_acquire().await {
                        Ok(guard) => break guard,
                        Err(_) => sleep(OFFER / 4).await,
                    }
                }
            };
            let guard = timeout(10 * OFFER, later).await.unwrap();
            guard.release().await.unwrap();
        });
        // It gets the lock when its runtime runs again.
        let guard = undriven.block_on(stopped.remove(0)).unwrap().unwrap();
        undriven.block_on(guard.release()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_is_skipped_and_keeps_its_place() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let guard = lock.acquire().await.unwrap();
    let mut stopped = acquiring(&lock);
    poll_once(&mut stopped).await;
    let waiting = waiters(&lock, 3).await;
    guard.release().await.unwrap();
    let mut guards = Vec::new();
    for (n, waiting) in waiting.into_iter().enumerate() {
        let (guard, took) = timed(waiting).await;
        let limit = if n == 0 { 3 * OFFER } else { OFFER / 4 };
        assert!(took < limit, "{n}: {took:?}");
        let guard = guard.unwrap().unwrap();
        if n < 2 {
            guard.release().await.unwrap();
        } else {
            guards.push(guard);
        }
    }
    // When it is polled again, it is ahead of later waiters.
    poll_once(&mut stopped).await;
    let later = waiter(&lock);
    yield_now().await;
    drop(guards);
    drop(stopped.await.unwrap());
    drop(soon("the last", later).await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_thousand_waiters_that_are_not_polled_cost_little() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let lock = lock(&backend);
    let guard = lock.acquire().await.unwrap();
    let mut stopped: Vec<_> = (0..1000).map(|_| acquiring(&lock)).collect();
    for stopped in &mut stopped {
        poll_once(stopped).await;
    }
    let waiting = waiters(&lock, 10).await;
    guard.release().await.unwrap();
    let start = lock_core::Moment::now();
    for waiting in waiting {
        let guard = waiting.await.unwrap().unwrap();
        guard.release().await.unwrap();
    }
    let took = start.elapsed();
    assert!(took < 15 * OFFER, "{took:?}");
    drop(stopped);
    assert_quiet(&backend, &leaks, CLEAN).await;
}

#[tokio::test(start_paused = true)]
async fn a_head_that_is_not_polled_is_overtaken() {
    for wakeups in [true, false] {
        let backend = Scripted::honest().with_wakeups(wakeups);
        backend.steal("k", HOUR);
        let lock = lock(&backend);
        let mut stopped = acquiring(&lock);
        poll_once(&mut stopped).await;
        let waiting = waiter(&lock);
        sleep(10 * MS).await;
        backend.evict("k");
        backend.wake("k");
        let (guard, took) = timed(waiting).await;
        assert!(took < 2 * SECOND, "wakeups {wakeups}: {took:?}");
        let guard = guard.unwrap().unwrap();
        // It notices that, and waits in the queue again.
        poll_once(&mut stopped).await;
        sleep(SECOND).await;
        poll_once(&mut stopped).await;
        guard.release().await.unwrap();
        drop(timeout(2 * SECOND, stopped).await.unwrap().unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_poller_does_not_slow_down_fast_ones() {
    let backend = Scripted::honest().with_wakeups(false);
    let thief = || _ = backend.steal("k", HOUR);
    thief();
    let lock = lock(&backend).with_wait(24 * HOUR);
    let start = lock_core::Moment::now();
    let lazy = waiter(&lock.clone().with_retry(every(HOUR / 2)));
    sleep(SECOND).await;
    let eager = waiter(&lock.clone().with_retry(every(10 * MS)));
    sleep(SECOND).await;
    let attempts = count(&backend, Op::Acquire);
    assert!((50..=101).contains(&attempts), "{attempts}");
    backend.evict("k");
    let guard = timeout(20 * MS, eager).await.unwrap().unwrap().unwrap();
    guard.release().await.unwrap();
    assert!(!lazy.is_finished());
    let guard = lazy.await.unwrap().unwrap();
    let took = start.elapsed();
    assert!(is_about(took, HOUR / 2), "{took:?}");
    drop(guard);
}

// Many threads

/// Tasks on two kinds of runtime take one lock, give up, and drop futures half way.
#[test]
fn a_crowd_is_served_exclusively_and_completely() {
    let backend = Scripted::honest();
    let locks = locks(&backend).with_wait(60 * SECOND);
    let many = Builder::new_multi_thread()
        .worker_threads(3)
        .enable_time()
        .build()
        .unwrap();
    let inside = Arc::new(AtomicUsize::new(0));
    let served = Arc::new(AtomicUsize::new(0));
    let user = |n: u64| {
        let (lock, inside, served) = (locks.lock("k"), Arc::clone(&inside), Arc::clone(&served));
        async move {
            for round in 0..50_u64 {
                let lock = match (n + round) % 4 {
                    0 => lock.clone().with_wait(MS),
                    _ => lock.clone(),
                };
                let limit = match (n * round) % 5 {
                    0 => Duration::from_micros(n * 50),
                    _ => 100 * SECOND,
                };
                let guard = match timeout(limit, lock.acquire()).await {
                    Ok(Ok(guard)) => guard,
                    Ok(Err(error)) => {
                        assert!(error.is_busy(), "{error}");
                        continue;
                    }
                    Err(_) => continue,
                };
                assert_eq!(
                    inside.fetch_add(1, Ordering::SeqCst),
                    0,
                    "two tasks hold the lock"
                );
                if n.is_multiple_of(3) {
                    yield_now().await;
                }
                assert!(guard.is_held());
                inside.fetch_sub(1, Ordering::SeqCst);
                served.fetch_add(1, Ordering::SeqCst);
                match round % 2 {
                    0 => drop(guard),
                    _ => guard.release().await.unwrap(),
                }
            }
        }
    };
    let tasks: Vec<_> = (0..24).map(|n| many.spawn(user(n))).collect();
    single().block_on(async {
        let local: Vec<_> = (24..30).map(|n| spawn(user(n))).collect();
        for task in tasks.into_iter().chain(local) {
            timeout(60 * SECOND, task).await.unwrap().unwrap();
        }
    });
    assert!(served.load(Ordering::SeqCst) > 400);
    let last = many.block_on(locks.lock("k").acquire()).unwrap();
    many.block_on(last.release()).unwrap();
    assert!(is_free(&backend));
}

/// The lock is free at the store, but this process does not learn of it.
#[tokio::test(start_paused = true)]
async fn a_release_that_is_not_polled_delays_the_queue_by_one_op_timeout() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_local_handoff(LocalHandoff::never());
    let guard = lock.acquire().await.unwrap();
    let waiting = waiters(&lock, 1).await.remove(0);
    backend.on(Op::Release).next(Effect::DelayAfter(5 * MS));
    let mut release = Box::pin(guard.release());
    let polled = poll_fn(|context| Poll::Ready(release.as_mut().poll(context))).await;
    assert!(polled.is_pending());
    let (guard, took) = timed(waiting).await;
    assert!(took < OP + 3 * OFFER, "{took:?}");
    drop(guard.unwrap().unwrap());
    drop(release);
}
