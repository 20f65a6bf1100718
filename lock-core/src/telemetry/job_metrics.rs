//! The metrics of jobs that run once for each period.

use std::time::Duration;

/// A call of the job `name` has ended. `ran_for` is set if its body has started, and `succeeded_at`
/// is the time since the Unix epoch.
pub(crate) fn ended(
    name: &'static str,
    outcome: &'static str,
    ran_for: Option<Duration>,
    succeeded_at: Option<Duration>,
) {
    #[cfg(feature = "metrics")]
    {
        let labels = [("name", name), ("outcome", outcome)];
        metric!(counter("fencelock_job_runs_total", &labels).increment(1));
        if let Some(time) = ran_for {
            metric!(histogram("fencelock_job_duration_seconds", &labels).record(time));
        }
        if let Some(time) = succeeded_at {
            metric!(gauge("fencelock_job_last_success_timestamp_seconds", "name" => name).set(time));
        }
    }
}

/// Creates the counters of failed runs, so that an alert sees the first failure as an increase.
pub(crate) fn register(name: &'static str) {
    #[cfg(feature = "metrics")]
    for outcome in [
        "failed",
        "lost",
        "unrecorded",
        "no_result",
        "too_many_starts",
    ] {
        let labels = [("name", name), ("outcome", outcome)];
        metric!(counter("fencelock_job_runs_total", &labels).increment(0));
    }
}

/// The repeated job `name` is due at `time`, measured from the Unix epoch.
pub(crate) fn due_at(name: &'static str, time: Duration) {
    #[cfg(feature = "metrics")]
    metric!(gauge("fencelock_job_due_timestamp_seconds", "name" => name).set(time));
}
