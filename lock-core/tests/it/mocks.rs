//! The mocks of the traits, and guards without a store.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;

use crate::common::SECOND;
use crate::common::loss_of;
use lock_core::{Lock, LockError, LossReason, MockLock, MockLockProvider, Moment, mock};
use tokio::time::sleep;

/// The loop uses up the task's budget in tokio, which must not keep a guard from being created.
#[tokio::test(start_paused = true)]
async fn a_closure_on_a_mock_needs_only_one_expectation() {
    let mut waiting = MockLock::new();
    waiting.expect_acquire().returning(|| mock::guard_now("k"));
    let mut trying = MockLock::new();
    trying
        .expect_try_acquire()
        .returning(|| mock::guard_now("k"));
    let waiting: &dyn Lock = &waiting;
    let trying: &dyn Lock = &trying;
    for _ in 0..100 {
        waiting.run(async |_| ()).await.unwrap();
        waiting.with(async |guard| guard.check()).await.unwrap();
        trying.try_run(async |_| ()).await.unwrap();
        trying.try_with(async |guard| guard.check()).await.unwrap();
    }
    waiting
        .run(async |_| sleep(100 * SECOND).await)
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_mock_needs_no_cast() {
    use lock_core::{LockExt, LockProviderExt};

    let free_lock = || {
        let mut lock = MockLock::new();
        lock.expect_acquire().returning(|| mock::guard_now("k"));
        lock
    };
    assert_eq!(free_lock().run(async |_| 7).await.unwrap(), 7);

    let mut provider = MockLockProvider::new();
    let expectation = provider.expect_create_lock().times(2);
    let expectation = expectation.withf(|spec| spec.name() == "k");
    expectation.returning(move |_| Arc::new(free_lock()));
    assert_eq!(provider.run("k", async |_| 7).await.unwrap(), 7);
    assert!(provider.lock("k").acquire().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_loss_cancels_the_body_immediately() {
    for why in [LossReason::Taken, LossReason::Unconfirmed] {
        let guard = mock::guard_now("k").unwrap();
        let handle = guard.loss();
        let mut lock = MockLock::new();
        lock.expect_acquire().return_once(|| Ok(guard));
        let lock: &dyn Lock = &lock;
        let start = Moment::now();
        let (result, ()) = tokio::join!(lock.run(async |_| pending::<()>().await), async {
            sleep(SECOND).await;
            mock::lose(&handle, why);
        });
        assert_matches!(result, Err(LockError::Lost { reason, .. }) if reason == why);
        assert!(start.elapsed() < 2 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_loss_counts() {
    let guard = mock::guard_now("k").unwrap();
    mock::lose(&guard.loss(), LossReason::Taken);
    mock::lose(&guard.loss(), LossReason::Absent);
    assert_eq!(loss_of(guard.release().await), LossReason::Taken);
}

#[test]
fn a_guard_needs_a_valid_key_and_a_runtime() {
    assert_matches!(mock::guard_now(""), Err(LockError::Invalid { .. }));
    assert_matches!(mock::guard_now("k"), Err(LockError::NoRuntime { .. }));
}
