//! Runtimes that start and end while locks live on.

use std::assert_matches;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::Poll;
use std::thread;

use crate::common::*;
use lock_core::{LockError, LockGuard, Locks, LossReason, Moment, RenewalPolicy};
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::{sleep, timeout};

/// Locks that are renewed every 100 to 200 ms, and stay held if the machine stalls for several
/// seconds.
pub(crate) fn often_renewed(locks: Locks) -> Locks {
    let renewal = RenewalPolicy::per_ttl(100);
    locks.with_ttl(20 * SECOND).with_renewal(renewal)
}

/// Waits until a renewal has moved the deadline of `guard`.
async fn renewed(guard: &LockGuard) {
    let (left, start) = (guard.remaining(), Moment::now());
    while start.elapsed() + guard.remaining() <= left + MS {
        assert!(guard.is_held(), "not renewed");
        sleep(MS).await;
    }
}

static BACKEND: LazyLock<Scripted> = LazyLock::new(Scripted::honest);

static LOCKS: LazyLock<Locks> = LazyLock::new(|| often_renewed(locks(&BACKEND)));

#[test]
fn locks_in_a_static_serve_one_runtime_after_the_other() {
    for make in [single, multi, single, multi] {
        let runtime = make();
        runtime.block_on(async {
            let guard = LOCKS.lock("k").acquire().await.unwrap();
            let waiting = LOCKS.lock("k");
            let waiter = spawn(async move { waiting.acquire().await });
            for _ in 0..3 {
                renewed(&guard).await;
            }
            guard.release().await.unwrap();
            waiter.await.unwrap().unwrap().release().await.unwrap();
        });
    }
}

#[test]
fn a_guard_that_outlives_its_runtime_is_invalid_at_its_deadline() {
    for make in [single, multi] {
        let backend = Scripted::honest();
        let lock = lock(&backend);
        let first = make();
        let guard = first.block_on(lock.acquire()).unwrap();
        let loss = guard.loss();
        drop(first);
        assert!(guard.is_held());
        paused().block_on(async {
            let (reason, took) = timed(guard.lost()).await;
            assert_eq!(reason, LossReason::Unconfirmed, "there was no renewal");
            assert!(took <= TTL, "{took:?}");
            assert!(!guard.is_held() && !loss.is_held());
            // Its methods work on the runtime that calls them.
            let extended = guard.extend(SECOND).await;
            assert_matches!(extended, Err(LockError::Lost { .. }));
            let released = guard.release().await;
            assert_matches!(
                released,
                Ok(())
                    | Err(LockError::Lost {
                        reason: LossReason::Absent,
                        ..
                    })
            );
            drop(lock.acquire().await.unwrap());
        });
    }
}

#[test]
fn a_guard_is_released_and_extended_on_another_runtime_than_its_own() {
    let (first, second) = (multi(), single());
    let backend = Scripted::honest();
    let guard = first.block_on(lock(&backend).acquire()).unwrap();
    second.block_on(guard.extend(SECOND)).unwrap();
    second.block_on(guard.release()).unwrap();
    assert!(is_free(&backend));
}

#[test]
fn a_stopped_runtime_does_not_stop_renewal_on_another() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let (undriven, driven) = (paused(), paused());
    let stopped = undriven.block_on(locks.lock("stopped").acquire()).unwrap();
    driven.block_on(async {
        let guard = locks.lock("k").acquire().await.unwrap();
        sleep(TTL * 3 / 2).await;
        assert!(guard.is_held());
        assert!(!stopped.is_held(), "by the clock");
        drop(stopped);
        guard.release().await.unwrap();
    });
    // When it runs again, it works as before.
    undriven.block_on(async {
        let guard = locks.lock("k").acquire().await.unwrap();
        sleep(TTL * 3 / 2).await;
        assert!(guard.is_held());
    });
}

#[test]
fn a_future_continues_after_its_first_runtime_has_ended() {
    type Held = Pin<Box<dyn Future<Output = Result<LockGuard, LockError>> + Send>>;
    let begin = |mut future: Held| {
        let first = paused();
        first.block_on(poll_fn(|context| {
            assert!(future.as_mut().poll(context).is_pending());
            Poll::Ready(())
        }));
        drop(first);
        future
    };
    // During the wait.
    for wakeups in [true, false] {
        let backend = Scripted::honest().with_wakeups(wakeups);
        // Until the first poll, this is real time.
        backend.steal("k", 10 * SECOND);
        let lock = lock(&backend);
        let future = begin(Box::pin(async move { lock.acquire().await }));
        let guard = paused().block_on(async { timeout(20 * SECOND, future).await.unwrap() });
        assert!(guard.unwrap().is_held());
    }
    // During an attempt without an answer. Its time limit continues too.
    let backend = Scripted::honest();
    backend.on(Op::Acquire).next(Effect::HangAfter);
    let lock = lock(&backend).with_ttl(200 * MS);
    let future = begin(Box::pin(async move { lock.try_acquire().await }));
    let answer = paused().block_on(async { timeout(10 * SECOND, future).await.unwrap() });
    assert_matches!(answer, Err(LockError::Unknown { .. }));
}

#[test]
fn a_waiter_whose_runtime_ends_leaves_no_entry() {
    let backend = Scripted::honest();
    let (first, second) = (multi(), paused());
    let holder = second.block_on(lock(&backend).acquire()).unwrap();
    let lock = lock(&backend);
    first.spawn({
        let lock = lock.clone();
        async move { lock.acquire().await }
    });
    while backend.subscriptions() == 0 {
        thread::sleep(MS);
    }
    drop(first);
    second.block_on(holder.release()).unwrap();
    second.block_on(async {
        drop(timeout(10 * SECOND, lock.acquire()).await.unwrap().unwrap());
    });
}
