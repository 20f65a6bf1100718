//! Reports when a repeated job is due, for an alert on a job that is overdue.
//!
//! The time of the last success does not suit that alert, because a new process does not know it.
//! The due time follows from the calendar. It advances only when a period is known to be done, on
//! any machine, so it stays in the past for as long as the job fails or does not run.

use jiff::Timestamp;

use crate::jobs::calendar::period::{Period, wall_clock};
use crate::jobs::once::OncePer;
use crate::telemetry::{catch_panic, job_metrics};

/// The start time of the period after the latest one that is done.
#[derive(Default)]
pub(super) struct DueTime(Option<Timestamp>);

impl DueTime {
    /// Creates the metric series when a repeated job starts. A job with invalid options has no
    /// start time, and is due immediately.
    pub(super) fn register(job: &OncePer) {
        let Some(name) = job.metric_label else {
            return;
        };
        catch_panic(|| job_metrics::register(name));
        let window = job.period().and_then(|now| job.start_times.window(now));
        let due = match window {
            Ok(window) => window.period.bounds.at_offset(job.start_times.offset),
            Err(_) => Timestamp::try_from(wall_clock()),
        };
        if let Ok(due) = due {
            report(name, due);
        }
    }

    /// The period `done` needs no further run. This can become known after a later period is done.
    pub(super) fn advance(&mut self, job: &OncePer, done: &Period) {
        if let Some(name) = job.metric_label
            && let Ok(next) = done.bounds.next()
            && let Ok(due) = next.at_offset(job.start_times.offset)
            && self.0 < Some(due)
        {
            self.0 = Some(due);
            report(name, due);
        }
    }
}

fn report(name: &'static str, due: Timestamp) {
    catch_panic(|| job_metrics::due_at(name, due.as_duration().unsigned_abs()));
}
