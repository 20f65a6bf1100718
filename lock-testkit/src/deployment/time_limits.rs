//! Distinguishes a missed time limit, which a stall of the machine can cause, from a failure that
//! no stall excuses.

use std::time::Duration;

use lock_core::{LockError, LockGuard, LossReason};

use crate::runner::erased::Client;
use crate::stall::{fail_unless_stalled, measure_store};

/// Runs `trial`, which returns an error if it misses a time limit, and panics for other failures.
/// The error is inconclusive if `control`, a client that the faults of the case do not reach, has
/// measured a stall of `tolerated_stall` or more.
pub(super) async fn assert_in_time(
    control: &Client,
    tolerated_stall: Duration,
    trial: impl Future<Output = Result<(), String>>,
) {
    if let (Err(failure), stall) = measure_store(control, Box::pin(trial)).await {
        fail_unless_stalled(stall, tolerated_stall, failure);
    }
}

/// Converts `error` to the error of a trial.
///
/// # Panics
///
/// If it is a permanent error, or a loss that the store has reported.
pub(super) fn missed_limit(what: &str, error: &LockError) -> String {
    let can_be_a_delay = match error {
        LockError::Lost { reason, .. } => *reason == LossReason::Unconfirmed,
        _ => error.is_retryable(),
    };
    assert!(can_be_a_delay, "{what}: {error}");
    format!("{what}: {error}")
}

/// Returns an error if `guard` has passed its deadline.
///
/// # Panics
///
/// If the lock is lost for another reason.
pub(super) fn check_deadline(guard: &LockGuard) -> Result<(), String> {
    let held = guard.check();
    held.map_err(|error| missed_limit("the lock is lost", &error))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lock_core::{BackendError, LockKey, Locks, RenewalPolicy};
    use tokio::runtime::Handle;
    use tokio::time::sleep;

    use super::*;
    use crate::cases::steps::{SECOND, hold};
    use crate::doubles::scripted::Scripted;

    #[tokio::test(start_paused = true)]
    async fn a_passed_deadline_is_a_missed_limit() {
        let lock = Locks::new(Scripted::honest()).lock("k");
        let guard = hold(&lock.with_renewal(RenewalPolicy::never())).await;
        assert_eq!(check_deadline(&guard), Ok(()));
        guard.lost().await;
        assert!(check_deadline(&guard).is_err());
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "belongs to another owner")]
    async fn a_loss_that_the_store_reports_is_no_missed_limit() {
        let store = Scripted::honest();
        let guard = hold(&Locks::new(store.clone()).lock("k")).await;
        store.steal(guard.key().as_str(), 600 * SECOND);
        guard.lost().await;
        let _ = check_deadline(&guard);
    }

    #[test]
    #[should_panic(expected = "wrong password")]
    fn a_permanent_error_is_no_missed_limit() {
        let key = LockKey::new("k").unwrap();
        for error in [
            BackendError::transient("no response"),
            BackendError::permanent("wrong password"),
        ] {
            missed_limit("no grant", &LockError::from_backend(&key, error));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_missed_limit_fails_if_the_control_is_answered_in_time() {
        let control = Client(Arc::new(Scripted::honest().with_latency(SECOND / 2)));
        let trial = async {
            sleep(10 * SECOND).await;
            Err("too late".to_owned())
        };
        let case = async move { assert_in_time(&control, 2 * SECOND, trial).await };
        let panic = Handle::current().spawn(case).await.unwrap_err();
        let message = panic.into_panic().downcast::<String>().unwrap();
        assert_eq!(*message, "too late");
    }
}
