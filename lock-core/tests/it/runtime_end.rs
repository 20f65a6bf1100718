//! The end of the runtime on which a lock was taken. These tests run in real time.

use std::future::pending;
use std::time::Duration;

use crate::common::*;
use crate::runtimes::often_renewed;
use lock_core::{LockBackend, Locks};
use lock_testkit::{Effect, Op, Scripted};
use tokio::runtime::Runtime;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::sleep;

const RUNTIMES: [fn() -> Runtime; 2] = [single, multi];

/// How long the store takes in tests that need a request in flight.
const DELAY: Duration = Duration::from_millis(50);

/// A backend that works on any runtime.
fn backend() -> Scripted {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_any_runtime(true);
    backend.with_capabilities(capabilities)
}

/// Locks whose entries do not expire during a test.
fn lasting(backend: &Scripted) -> Locks {
    locks(backend).with_ttl(HOUR).with_op_timeout(TTL)
}

#[test]
fn a_guard_that_is_dropped_as_main_returns_is_released() {
    for make in RUNTIMES {
        for is_sent in [false, true] {
            let (backend, runtime) = (backend(), make());
            backend.on(Op::Release).always(Effect::DelayBefore(DELAY));
            runtime.block_on(async {
                drop(lasting(&backend).lock("k").acquire().await.unwrap());
                while is_sent && count(&backend, Op::Release) == 0 {
                    yield_now().await;
                }
            });
            drop(runtime);
            assert!(is_free(&backend), "sent: {is_sent}");
        }
    }
}

/// One after the other, the releases would take longer than the end of a runtime waits.
#[test]
fn guards_in_tasks_that_end_with_their_runtime_are_released_together() {
    for make in RUNTIMES {
        let (backend, runtime) = (backend(), make());
        backend.on(Op::Release).always(Effect::DelayBefore(DELAY));
        let locks = lasting(&backend);
        runtime.block_on(async {
            for n in 0..200 {
                let lock = locks.lock(("k", n));
                let guard = lock.acquire().await.unwrap();
                spawn(async move {
                    let _guard = guard;
                    pending::<()>().await;
                });
                // This task may get the lock while the runtime ends.
                drop(waiter(&lock));
            }
            yield_now().await;
        });
        drop(runtime);
        assert_eq!(backend.entries().len(), 0);
    }
}

#[test]
fn a_guard_in_blocking_work_that_outlasts_the_tasks_is_released() {
    for make in RUNTIMES {
        let (backend, runtime) = (backend(), make());
        backend.on(Op::Release).always(Effect::DelayBefore(DELAY));
        runtime.block_on(async {
            let guard = lasting(&backend).lock("k").acquire().await.unwrap();
            let (task, (started, start)) = (spawn(pending::<()>()), std::sync::mpsc::channel());
            spawn_blocking(move || {
                started.send(()).unwrap();
                eventually("the runtime ends", || task.is_finished());
                assert!(guard.is_held());
            });
            start.recv().unwrap();
        });
        drop(runtime);
        assert!(is_free(&backend));
    }
}

#[test]
fn an_attempt_that_ends_with_its_runtime_leaves_no_entry() {
    for make in RUNTIMES {
        let (backend, runtime) = (backend(), make());
        backend.on(Op::Acquire).next(Effect::HangAfter);
        runtime.block_on(async {
            drop(waiter(&lasting(&backend).lock("k")));
            while is_free(&backend) {
                sleep(MS).await;
            }
        });
        drop(runtime);
        assert!(is_free(&backend));
    }
}

#[test]
fn a_period_is_kept_if_the_runtime_ends_during_the_call() {
    for make in RUNTIMES {
        for is_polled in [false, true] {
            let (backend, runtime) = (backend(), make());
            backend.on(Op::Renew).always(Effect::DelayBefore(DELAY));
            runtime.block_on(async {
                let guard = lasting(&backend).lock("k").acquire().await.unwrap();
                let mut keeping = Box::pin(guard.keep_for(24 * HOUR));
                if is_polled {
                    poll_once(&mut keeping).await;
                }
            });
            drop(runtime);
            assert!(backend.entries()["k"].remaining > 23 * HOUR, "{is_polled}");
        }
    }
}

#[test]
fn a_silent_store_does_not_keep_a_runtime_from_ending() {
    for make in RUNTIMES {
        let (backend, runtime) = (backend(), make());
        backend.on(Op::Release).always(Effect::HangBefore);
        let locks = lasting(&backend).with_op_timeout(HOUR / 2);
        let guard = runtime
            .block_on(locks.all((0..100).map(|n| ("k", n))).acquire())
            .unwrap();
        drop(guard);
        let ending = std::thread::spawn(move || drop(runtime));
        eventually("the runtime ends", || ending.is_finished());
    }
}

#[test]
fn a_guard_that_outlives_its_runtime_is_renewed_until_it_is_dropped() {
    for make in RUNTIMES {
        let (backend, runtime) = (backend(), make());
        let lock = often_renewed(locks(&backend)).lock("k");
        let guard = runtime.block_on(lock.acquire()).unwrap();
        drop(runtime);
        let before = guard.deadline();
        eventually("the lock is renewed", || {
            assert!(guard.is_held());
            guard.deadline() > before + SECOND
        });
        assert_eq!(count(&backend, Op::Release), 0);
        drop(guard);
        eventually("the lock is free", || is_free(&backend));
        assert_eq!(count(&backend, Op::Release), 1);
    }
}

#[test]
fn a_shutdown_releases_the_locks_of_a_runtime_that_has_ended() {
    for make in RUNTIMES {
        for backend in [backend(), Scripted::honest()] {
            let (locks, runtime) = (lasting(&backend), make());
            let guard = runtime.block_on(locks.lock("k").acquire()).unwrap();
            drop(runtime);
            assert!(make().block_on(locks.shutdown()));
            assert!(is_free(&backend) && !guard.is_held());
        }
    }
}

/// The store's connection may have ended with the runtime.
#[test]
fn a_shutdown_reports_that_it_cannot_release_the_locks_of_an_ended_runtime() {
    let backend = Scripted::honest();
    let (locks, runtime) = (lasting(&backend), paused());
    let _guard = runtime.block_on(locks.lock("k").acquire()).unwrap();
    drop(runtime);
    backend.on(Op::Release).always(Effect::FailBefore(cut()));
    assert!(!paused().block_on(locks.shutdown()));
}
