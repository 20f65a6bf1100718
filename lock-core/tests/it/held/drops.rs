//! Dropping a guard, in all places.

use std::assert_matches;
use std::cell::RefCell;
use std::error::Error;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use super::{held, options, take};
use crate::common::*;
use lock_core::{GuardPolicy, LockError, LockGuard, LossReason, Moment, RenewalPolicy};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{LocalSet, block_in_place, spawn_blocking};
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn a_dropped_guard_is_released_in_the_background() {
    for effect in [
        Effect::Honest,
        Effect::DelayBoth(500 * MS),
        Effect::LoseReply(cut()),
        Effect::FailBefore(refused()),
        Effect::HangBefore,
    ] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let guard = held(&backend).await;
        backend.on(Op::Release).next(effect);
        let loss = guard.loss();
        drop(guard);
        assert!(!loss.is_held());
        assert_eq!(loss.lost().await, LossReason::Released);
        assert_quiet(&backend, &leaks, CLEAN).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_left_to_expire_keeps_its_entry_and_is_not_renewed() {
    for is_policy in [true, false] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let guard = if is_policy {
            let lock = lock(&backend).with_guard(GuardPolicy::LeaveToExpire);
            lock.acquire().await.unwrap()
        } else {
            held(&backend).await
        };
        sleep(TTL).await;
        let (loss, renewals) = (guard.loss(), backend.calls_of(Op::Renew).len());
        assert!(renewals >= 2, "renewed while it is held");
        if is_policy {
            drop(guard);
        } else {
            guard.leave_to_expire();
        }
        assert!(!loss.is_held());
        let left = backend.entries()["k"].remaining;
        assert!(left > TTL / 2);
        sleep(left - SECOND).await;
        assert!(!is_free(&backend));
        sleep(SECOND).await;
        assert!(is_free(&backend));
        assert!(backend.calls_of(Op::Release).is_empty());
        assert_eq!(backend.calls_of(Op::Renew).len(), renewals);
        leaks.assert_none(TTL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn release_works_under_every_policy() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_guard(GuardPolicy::LeaveToExpire);
    let guard = lock.acquire().await.unwrap();
    guard.release().await.unwrap();
    assert!(is_free(&backend));
    // Even if its future is dropped before the first poll.
    drop(lock.acquire().await.unwrap().release());
    sleep(MS).await;
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn with_follows_the_guard_policy() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_guard(GuardPolicy::LeaveToExpire);
    for body in [Ok(7), Err("no")] {
        let result = lock
            .with(async |_| body.map_err(Box::<dyn Error>::from))
            .await;
        assert_eq!(result.is_ok(), body.is_ok());
        assert!(!is_free(&backend), "it ends with its ttl");
        sleep(TTL).await;
        assert!(is_free(&backend));
    }
    assert!(backend.calls_of(Op::Release).is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_undelivered_guard_is_always_released() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let lock = lock(&backend).with_guard(GuardPolicy::LeaveToExpire);
    for resumes in [false, true] {
        let locks = locks(&backend).with_guard(GuardPolicy::LeaveToExpire);
        let leaks = LeakCheck::start();
        if resumes {
            let ticket = lock.acquire().await.unwrap().into_ticket().await.unwrap();
            assert!(timeout(7 * MS, locks.resume(&ticket)).await.is_err());
        } else {
            assert!(timeout(7 * MS, lock.acquire()).await.is_err());
        }
        assert!(!is_free(&backend), "it was granted");
        assert_quiet(&backend, &leaks, CLEAN).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaked_guard_blocks_others_only_for_its_hold_limit() {
    let backend = Scripted::honest();
    let limit = RenewalPolicy::default().hold_at_most(2 * TTL);
    let lock = lock(&backend).with_renewal(limit);
    std::mem::forget(lock.acquire().await.unwrap());
    sleep(2 * TTL - SECOND).await;
    assert!(!is_free(&backend));
    sleep(TTL + 2 * SECOND).await;
    assert!(is_free(&backend));
}

// Drops in all places: in real time, on several threads

/// Waits until the entry is released. It does not expire meanwhile, because these tests use a ttl
/// of an hour.
fn until_free(backend: &Scripted) {
    eventually("it is released", || is_free(backend));
}

async fn held_for_an_hour(backend: &Scripted) -> LockGuard {
    take(backend, &lock(backend).with_ttl(HOUR)).await
}

#[test]
fn a_drop_releases_on_every_thread() {
    type Drops = fn(&Runtime, LockGuard);
    let places: [(&str, Drops); 10] = [
        ("a task", |runtime, guard| {
            runtime
                .block_on(runtime.spawn(async { drop(guard) }))
                .unwrap();
        }),
        ("outside every runtime", |_, guard| drop(guard)),
        ("a thread", |_, guard| {
            thread::spawn(|| drop(guard)).join().unwrap();
        }),
        ("another runtime", |_, guard| {
            let other = Builder::new_current_thread().build().unwrap();
            other.block_on(async { drop(guard) });
        }),
        ("spawn_blocking", |runtime, guard| {
            runtime.block_on(async { spawn_blocking(|| drop(guard)).await.unwrap() });
        }),
        ("block_in_place", |runtime, guard| {
            runtime
                .block_on(runtime.spawn(async { block_in_place(|| drop(guard)) }))
                .unwrap();
        }),
        ("a local set", |runtime, guard| {
            let local = LocalSet::new();
            let task = local.spawn_local(async { drop(guard) });
            runtime.block_on(local.run_until(task)).unwrap();
        }),
        ("a panic", |runtime, guard| {
            let task = runtime.spawn(async move {
                let _guard = guard;
                panic!("on purpose");
            });
            assert!(runtime.block_on(task).unwrap_err().is_panic());
        }),
        ("a thread's panic", |_, guard| {
            let thread = thread::spawn(move || {
                let _guard = guard;
                panic!("on purpose");
            });
            assert!(thread.join().is_err());
        }),
        ("an aborted task", |runtime, guard| {
            let task = runtime.spawn(async move {
                let _guard = guard;
                std::future::pending::<()>().await;
            });
            task.abort();
            assert!(runtime.block_on(task).unwrap_err().is_cancelled());
        }),
    ];
    let runtime = multi();
    for (place, drops) in places {
        let backend = Scripted::honest();
        let guard = runtime.block_on(held_for_an_hour(&backend));
        drops(&runtime, guard);
        until_free(&backend);
        assert_eq!(backend.calls_of(Op::Release).len(), 1, "in {place}");
    }
}

thread_local! {
    static KEPT: RefCell<Vec<LockGuard>> = const { RefCell::new(Vec::new()) };
}

#[test]
fn a_drop_in_a_thread_locals_destructor_releases() {
    let runtime = multi();
    let backend = Scripted::honest();
    // In a thread without a runtime, and in threads where the runtime state is destroyed before or
    // after the guard.
    for knows_runtime in [false, true] {
        for keeps_first in [false, true] {
            let guard = runtime.block_on(held_for_an_hour(&backend));
            let handle = runtime.handle().clone();
            let thread = thread::spawn(move || {
                if keeps_first {
                    KEPT.with_borrow_mut(|_| ());
                }
                if knows_runtime {
                    handle.block_on(async { tokio::task::yield_now().await });
                }
                KEPT.with_borrow_mut(|kept| kept.push(guard));
            });
            thread.join().expect("no panic");
            until_free(&backend);
        }
    }
    // In a worker of its own runtime, while the runtime ends.
    let ending = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_time()
        .build()
        .unwrap();
    ending
        .block_on(ending.spawn({
            let backend = backend.clone();
            async move {
                let guard = held_for_an_hour(&backend).await;
                KEPT.with_borrow_mut(|kept| kept.push(guard));
            }
        }))
        .unwrap();
    drop(ending);
}

#[test]
fn a_drop_after_the_runtime_has_ended_is_harmless() {
    for policy in [GuardPolicy::Release, GuardPolicy::LeaveToExpire] {
        let backend = Scripted::honest();
        let runtime = multi();
        let lock = lock(&backend).with_guard(policy);
        let guard = runtime.block_on(lock.acquire()).unwrap();
        let loss = guard.loss();
        drop(runtime);
        drop(guard);
        assert!(!loss.is_held());
        assert!(
            !is_free(&backend),
            "the runtime that would release it has ended"
        );
        assert!(backend.entries()["k"].remaining <= TTL, "but its ttl");
    }
}

#[test]
fn a_runtime_can_end_with_guards_and_waiters() {
    type Ends = fn(Runtime);
    let ways: [Ends; 3] = [
        Runtime::shutdown_background,
        |runtime| runtime.shutdown_timeout(Duration::ZERO),
        drop,
    ];
    let runtimes: [fn() -> Runtime; 2] = [multi, || {
        Builder::new_current_thread().enable_time().build().unwrap()
    }];
    for make in runtimes {
        for ends in ways {
            let backend = Scripted::honest().with_latency(MS);
            let runtime = make();
            let locks = locks(&backend);
            let (mut kept, mut waiters) = (Vec::new(), Vec::new());
            runtime.block_on(async {
                for n in 0..50 {
                    let guard = locks.lock(n.to_string()).acquire().await.unwrap();
                    if n % 2 == 0 {
                        kept.push(guard);
                    } else {
                        waiters.push(spawn(async move {
                            let lost = guard.lost().await;
                            drop(guard);
                            Err(lost)
                        }));
                    }
                    let lock = locks.lock(n.to_string());
                    waiters.push(spawn(async move { Ok(lock.acquire().await) }));
                }
                sleep(10 * MS).await;
            });
            let ended = thread::spawn(move || ends(runtime));
            eventually("the runtime ends", || ended.is_finished());
            ended.join().expect("no panic");
            drop(kept);
            drop(waiters);
            assert!(
                backend
                    .entries()
                    .values()
                    .all(|entry| entry.remaining <= TTL),
                "what is left ends with its ttl"
            );
        }
    }
}

#[test]
fn outside_a_runtime_release_works_and_extend_fails() {
    let backend = Scripted::honest();
    let (runtime, bare) = (multi(), Builder::new_current_thread().build().unwrap());
    for in_a_runtime_without_timers in [false, true] {
        let guard = runtime.block_on(held_for_an_hour(&backend));
        let _entered = in_a_runtime_without_timers.then(|| bare.enter());
        let mut context = Context::from_waker(Waker::noop());
        let extended = pin!(guard.extend(SECOND)).poll(&mut context);
        let renewed = pin!(guard.renew_for(SECOND)).poll(&mut context);
        let released = pin!(guard.release()).poll(&mut context).map_ok(drop);
        for poll in [extended, renewed, released] {
            let is_refused = matches!(poll, Poll::Ready(Err(LockError::NoRuntime { .. })));
            assert!(is_refused, "{poll:?}");
        }
        until_free(&backend);
    }
    assert_eq!(backend.calls_of(Op::Renew).len(), 0);
}

#[test]
fn is_held_works_outside_a_runtime() {
    let backend = Scripted::honest();
    let runtime = multi();
    // The grant succeeds even if the machine stalls for most of the ttl.
    let options = options(2 * SECOND)
        .with_op_timeout(1900 * MS)
        .with_min_validity(MS);
    let lock = lock(&backend).with_options(options);
    let start = Moment::now();
    let guard = runtime.block_on(lock.acquire()).unwrap();
    drop(runtime);
    while guard.is_held() {
        thread::sleep(MS);
    }
    let took = start.elapsed();
    assert!(took >= 2 * SECOND - 22 * MS, "lost after {took:?}");
    assert_eq!(guard.remaining(), Duration::ZERO);
    assert_matches!(
        guard.check(),
        Err(LockError::Lost {
            reason: LossReason::Unconfirmed,
            ..
        })
    );
}
