//! The end of a hold: the next caller gets the lock, and work that runs once per period keeps its
//! result.

use std::assert_matches;
use std::time::Duration;

use crate::common::*;
use lock_core::{
    BackendError, BackendErrorKind, DistributedLock, LockBackend, LockError, LockKey, LossReason,
};
use lock_testkit::{Effect, Op, Scripted};

/// Another waiter overtakes the attempt, which nothing polls, and could hand its lock off to it.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_waited_for_a_release_gets_the_lock_from_the_store() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    drop(lock.acquire().await.unwrap());
    let mut attempt = Box::pin(lock.try_acquire());
    poll_once(&mut attempt).await;
    let guard = waiter(&lock).await.unwrap().unwrap();
    poll_once(&mut attempt).await;
    guard.release().await.unwrap();
    assert!(attempt.await.unwrap().is_held());
}

/// The waiter does not run before the call has ended.
#[tokio::test(start_paused = true)]
async fn a_lock_whose_period_is_over_passes_to_the_next_waiter() {
    let backend = Scripted::honest();
    // Without fencing tokens, every lock can be handed off.
    let capabilities = backend.capabilities().with_fencing(false);
    let lock = lock(&backend.with_capabilities(capabilities));
    let guard = lock.acquire().await.unwrap();
    let mut waiting = acquiring(&lock);
    poll_once(&mut waiting).await;
    guard.keep_for(Duration::ZERO).await.unwrap();
    let (next, waited) = timed(waiting).await;
    assert!(next.unwrap().is_held() && waited < SLACK, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_replaced_or_has_expired_is_not_kept() {
    for (period, expected) in [
        (HOUR, LossReason::Taken),
        (Duration::ZERO, LossReason::Absent),
    ] {
        let backend = Scripted::honest();
        let guard = lock(&backend).acquire().await.unwrap();
        backend.evict("k");
        let list = BackendError::new(BackendErrorKind::Conflict, "a list");
        backend.on(Op::Renew).next(Effect::FailBefore(list));
        match guard.keep_for(period).await {
            Err(LockError::Lost { reason, .. }) => assert_eq!(reason, expected),
            other => panic!("{other:?}"),
        }
    }
}

async fn hourly(
    lock: DistributedLock,
    body: impl Future<Output = Result<&'static str, LockError>>,
) -> Result<&'static str, LockError> {
    lock.keep_for(HOUR).with(async |_| body.await).await
}

#[tokio::test(start_paused = true)]
async fn periodic_work_does_not_start_if_the_store_cannot_keep_its_lock() {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_any_ttl(false);
    let backend = backend.with_capabilities(capabilities);
    let refused = hourly(lock(&backend), async { Ok("done") }).await;
    let is_unsupported = matches!(refused, Err(LockError::Unsupported { .. }));
    assert!(is_unsupported, "{refused:?}");
    assert_eq!(count(&backend, Op::Acquire), 0);
}

#[tokio::test(start_paused = true)]
async fn periodic_work_keeps_its_result_if_the_store_fails_afterwards() {
    for failure in [
        Effect::FailBefore(refused()),
        Effect::FailBefore(BackendError::permanent("no permission")),
        Effect::LoseReply(cut()),
        Effect::HangBefore,
    ] {
        let backend = Scripted::honest();
        backend.on(Op::Renew).always(failure);
        let result = hourly(lock(&backend), async { Ok("done") }).await;
        assert_eq!(result.unwrap(), "done");
    }
    // Then another machine may have done the work at the same time.
    let backend = Scripted::honest();
    let lost = hourly(lock(&backend), async {
        backend.evict("k");
        Ok("done")
    });
    let lost = lost.await;
    assert_matches!(lost, Err(LockError::Lost { .. }));
}

#[tokio::test(start_paused = true)]
async fn periodic_work_that_fails_may_run_again() {
    let backend = Scripted::honest();
    let failed = async { Err(LockKey::new("").unwrap_err()) };
    assert!(hourly(lock(&backend), failed).await.is_err());
    assert!(is_free(&backend));
    hourly(lock(&backend), async { Ok("done") }).await.unwrap();
    let again = lock(&backend)
        .try_with(async |_| Ok::<_, LockError>(()))
        .await;
    assert_matches!(again, Err(LockError::Busy { .. }));
}

#[tokio::test(start_paused = true)]
async fn try_with_makes_one_attempt() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let guard = locks.lock("k").acquire().await.unwrap();
    let refused = locks.try_with("k", async |_| Ok::<_, LockError>(7));
    let (refused, waited) = timed(refused).await;
    assert_matches!(refused, Err(LockError::Busy { .. }));
    assert!(waited < SLACK);
    guard.release().await.unwrap();
    let done = locks.try_with("k", async |_| Ok::<_, LockError>(7)).await;
    assert!(done.unwrap() == 7 && is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn a_body_can_return_any_value() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    assert_eq!(locks.run("k", async |_| 1 + 1).await.unwrap(), 2);
    let task = spawn(async move {
        let mut rows = vec![1];
        let sum = locks.run("k", async |guard| {
            rows.push(2);
            tokio::time::sleep(2 * TTL).await;
            assert!(guard.is_held());
            rows.iter().sum::<i32>()
        });
        sum.await
    });
    assert_eq!(task.await.unwrap().unwrap(), 3);
    assert!(is_free(&backend));
    // A loss is an error, also at the end.
    let lost = lock(&backend).run(async |_| backend.evict("k")).await;
    assert_matches!(lost, Err(LockError::Lost { .. }));
}
