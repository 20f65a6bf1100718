//! The runtime of a lingering lease ends or is blocked. These tests run in real time.

use std::future::pending;

use super::*;

/// Locks that linger for longer than a test takes.
fn lingering(backend: &Scripted) -> Locks {
    let locks = locks(backend).with_ttl(HOUR).with_op_timeout(HOUR / 2);
    locks.with_local_handoff(endless().with_linger(HOUR / 2))
}

#[test]
fn a_lingering_lease_is_released_as_main_returns() {
    for make in [single, multi] {
        let (backend, runtime) = (on_any_runtime(), make());
        let lock = lingering(&backend).lock("k");
        runtime.block_on(async {
            contended(&backend, &lock).await.release().await.unwrap();
            lock.acquire().await.unwrap().release().await.unwrap();
        });
        assert!(!is_free(&backend));
        backend.on(Op::Release).always(Effect::DelayBefore(SLACK));
        drop(runtime);
        assert!(is_free(&backend));
    }
}

#[test]
fn a_guard_that_ends_with_its_runtime_or_later_does_not_linger() {
    for make in [single, multi] {
        for outlives in [false, true] {
            let (backend, runtime) = (on_any_runtime(), make());
            let lock = lingering(&backend).lock("k");
            let guard = runtime.block_on(async {
                contended(&backend, &lock).await.release().await.unwrap();
                lock.acquire().await.unwrap()
            });
            if outlives {
                drop(runtime);
                drop(guard);
                eventually("the lock is free", || is_free(&backend));
            } else {
                runtime.spawn(async move {
                    let _guard = guard;
                    pending::<()>().await;
                });
                drop(runtime);
                assert!(is_free(&backend));
            }
        }
    }
}

#[test]
fn a_blocked_runtime_does_not_prolong_the_linger() {
    let (backend, runtime) = (on_any_runtime(), single());
    let lock = lingering(&backend).lock("k");
    let lock = lock.with_local_handoff(endless().with_linger(SLACK));
    runtime.block_on(async {
        contended(&backend, &lock).await.release().await.unwrap();
        eventually("the lock is free", || is_free(&backend));
    });
}

#[test]
fn a_lease_that_another_runtime_has_taken_ends_with_that_runtime() {
    let (backend, first, second) = (on_any_runtime(), single(), single());
    let lock = lingering(&backend).lock("k");
    drop(first.block_on(contended(&backend, &lock)));
    let requests = round_trips(&backend);
    drop(second.block_on(lock.try_acquire()).unwrap());
    drop(first);
    assert_eq!(round_trips(&backend), requests);
    drop(second);
    assert!(is_free(&backend));
}

#[cfg(feature = "blocking")]
#[test]
fn the_drop_of_blocking_locks_releases_a_lingering_lease() {
    let backend = on_any_runtime();
    let blocking = lock_core::blocking::Locks::new(lingering(&backend)).unwrap();
    let other = lock_core::blocking::Locks::new(locks(&backend)).unwrap();
    let held = other.lock("k").acquire().unwrap();
    let guard = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| blocking.lock("k").acquire().unwrap());
        eventually("it waits", || backend.subscriptions() > 0);
        held.release().unwrap();
        waiting.join().unwrap()
    });
    let requests = round_trips(&backend);
    guard.release().unwrap();
    drop(blocking.lock("k").try_acquire().unwrap());
    assert_eq!(round_trips(&backend), requests);
    drop(blocking);
    assert!(is_free(&backend));
}
