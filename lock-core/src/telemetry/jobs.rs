//! The events of jobs that run once for each period.

use super::catch_panic;
use crate::types::error::{LockError, LossReason};

/// The job of `period` does not start, because that of the period `running` still has the lock.
pub(crate) fn overdue(period: &str, running: &str) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::warn!(
            target: "fencelock",
            period,
            running,
            "a job does not start, because that of another period still runs"
        );
    });
}

/// The release after a job has found that its lock was lost.
pub(crate) fn ended_without_lock(reason: LossReason) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::warn!(target: "fencelock", %reason, "a job has ended without its lock");
    });
}

/// The body of a job that repeats itself has failed. No caller gets this error. `job` is a name
/// that may stand in the log.
pub(crate) fn failed(job: Option<&str>, period: &str, error: &str) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::warn!(target: "fencelock", job, period, error, "a job has failed");
    });
}

/// A job that repeats itself has not got its lock. No caller gets this error.
pub(crate) fn not_started(job: Option<&str>, period: &str, error: &LockError) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::warn!(
            target: "fencelock",
            job,
            period,
            reason = reason_of(error),
            "a job could not start"
        );
    });
}

/// A record of a job's history is missing. The job itself is not affected.
pub(crate) fn history_not_written(error: &LockError) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::debug!(
            target: "fencelock",
            outcome = super::outcome_of(error),
            "the history of a job was not written"
        );
    });
}

/// The latest start of `period` has passed, and this process knows of no success.
pub(crate) fn given_up(job: Option<&str>, period: &str) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::warn!(target: "fencelock", job, period, "a job gives up a period");
    });
}

/// A job in the background has ended with an error. Its handle may have been dropped.
pub(crate) fn cannot_run(job: Option<&str>, error: &LockError) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::error!(target: "fencelock", job, reason = reason_of(error), "a job cannot run");
    });
}

/// The name of a time zone does not mean what it seems to.
pub(crate) fn misleading_zone(zone: &str, advice: &str) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::warn!(target: "fencelock", zone, "in this time zone, {advice}");
    });
}

/// The cause of an error, without the key. The advice for a job's own options never has it.
#[cfg(feature = "tracing")]
fn reason_of(error: &LockError) -> String {
    let options = ["once_per", "repeat", "offset", "latest start", "time zone"];
    match error {
        LockError::Invalid { what, .. } if options.contains(&what.as_str()) => error.to_string(),
        _ => super::reason_of(error),
    }
}
