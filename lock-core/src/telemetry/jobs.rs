//! The events of jobs that run once for each period.

use super::catch_panic;
use super::cause::Keys;
use super::report::{Report, Severity, has_subscriber};
use crate::types::error::LockError;

/// Reports the failures of a job that no caller receives.
#[derive(Clone, Copy)]
pub(crate) struct JobLog<'a> {
    /// A name of the job that the log may show.
    pub(crate) name: Option<&'a str>,
    pub(crate) keys: Keys<'a>,
}

impl<'a> JobLog<'a> {
    /// A run has failed. `reason` is the kind of failure, and `error` may be the text of the body.
    pub(crate) fn failed(self, period: &str, reason: &str, error: &str) {
        let mut reason = reason.to_owned();
        if reason != error && !has_subscriber() {
            reason.push_str(
                "; to see the error, enable the feature `tracing` and install a subscriber",
            );
        }
        let report = Report {
            period: Some(period),
            reason: Some(self.with_naming_advice(reason)),
            body_error: Some(error),
            ..self.report(Severity::MissedWork, "a job has failed", None)
        };
        report.send();
    }

    /// A run has succeeded, but the store does not know that.
    pub(crate) fn not_recorded(self, period: &str, error: &LockError) {
        let message = "the success of a job was not recorded, so it may run again";
        let report = Report {
            period: Some(period),
            ..self.report(Severity::MissedWork, message, Some(error))
        };
        report.send();
    }

    /// A run has succeeded, and its release has revealed a loss.
    pub(crate) fn finished_without_lock(self, period: &str, error: &LockError) {
        let message = "a job has finished without its lock, so another run may have overlapped";
        let report = Report {
            period: Some(period),
            ..self.report(Severity::MissedWork, message, Some(error))
        };
        report.send();
    }

    /// An earlier run, usually of another process, has neither its lock nor a recorded result.
    pub(crate) fn no_result(self, period: &str) {
        let reason = "its process was killed or paused, or could not reach the store";
        let report = Report {
            period: Some(period),
            reason: Some(self.with_naming_advice(reason.to_owned())),
            ..self.report(
                Severity::MissedWork,
                "a run of a job has left no result",
                None,
            )
        };
        report.send();
    }

    /// The run for `period` does not start, because the run for the period `running` still holds
    /// the lock.
    pub(crate) fn overdue(self, period: &str, running: &str) {
        let message =
            "a job does not start, because the run of another period is still in progress";
        let report = Report {
            period: Some(period),
            reason: Some(format!("the run of {running} holds the lock")),
            ..self.report(Severity::MissedWork, message, None)
        };
        report.print("warning");
        // The command recognizes this event by its field `running`, and prints its own message.
        catch_panic(|| {
            #[cfg(feature = "tracing")]
            tracing::warn!(target: "fencelock", job = self.name, period, running, "{message}");
        });
    }

    /// The job has not acquired its lock, and will retry.
    pub(crate) fn not_started(self, period: &str, error: &LockError) {
        let report = Report {
            period: Some(period),
            ..self.report(severity_of(error), "a job could not start", Some(error))
        };
        report.send();
    }

    /// The body has seen the stop signal, and has returned before its work was done.
    pub(crate) fn stopped(self, period: &str) {
        let report = Report {
            period: Some(period),
            ..self.report(Severity::Info, "a run of a job was stopped", None)
        };
        report.send();
    }

    /// The body has seen the stop signal, and has returned `Ok`. It may have finished its work.
    pub(crate) fn stopped_despite_ok(self, period: &str) {
        let message = "a run of a job was stopped, so its Ok is not a success";
        let advice = "return the error of the stop signal, or ignore the signal to finish the run";
        let report = Report {
            period: Some(period),
            reason: Some(advice.to_owned()),
            ..self.report(Severity::MissedWork, message, None)
        };
        report.send();
    }

    /// The job has used all its starts in `period`, counted across all machines.
    pub(crate) fn out_of_starts(self, period: &str, limit: u32) {
        let message = "a job has reached its limit of starts, and waits for the next period";
        let report = Report {
            period: Some(period),
            reason: Some(format!(
                "none of its starts ({limit}) succeeded; to run it again, raise or remove the \
                 limit, or use `fencelock jobs --reset-starts`"
            )),
            ..self.report(Severity::Error, message, None)
        };
        report.send();
    }

    /// The job's first read has failed, before its first start was due.
    pub(crate) fn cannot_read(self, error: &LockError) {
        let message = "a job cannot read its store, and may not start when it is due";
        self.report(severity_of(error), message, Some(error)).send();
    }

    /// The latest start of `period` has passed, and this process knows of no success. `error` is
    /// why its last attempt to start has failed.
    pub(crate) fn given_up(self, period: &str, error: Option<&LockError>) {
        let report = Report {
            period: Some(period),
            ..self.report(Severity::MissedWork, "a job gives up a period", error)
        };
        report.send();
    }

    /// No replica has finished a run in the `count` periods before `period`.
    pub(crate) fn missed(self, period: &str, count: usize, last_run: &str) {
        let report = Report {
            period: Some(period),
            reason: Some(format!(
                "no finished run in {count} period(s) after {last_run}"
            )),
            ..self.report(Severity::MissedWork, "a job has missed periods", None)
        };
        report.send();
    }

    /// A job in the background has ended with an error. Its handle may have been dropped.
    pub(crate) fn cannot_run(self, error: &LockError) {
        let report = self.report(Severity::Error, "a job cannot run", Some(error));
        report.send();
    }

    /// Without a name, the lines of different jobs on standard error are equal.
    fn with_naming_advice(self, mut reason: String) -> String {
        if self.name.is_none() && !has_subscriber() {
            reason.push_str("; to see which job, use `with_name`");
        }
        reason
    }

    fn report(self, severity: Severity, message: &'a str, error: Option<&LockError>) -> Report<'a> {
        Report {
            severity,
            message,
            job: self.name,
            reason: error.map(|error| self.keys.cause(error)),
            ..Report::default()
        }
    }
}

/// A failure that no retry can fix needs an operator.
fn severity_of(error: &LockError) -> Severity {
    if error.is_retryable() || error.is_lost() {
        Severity::Warning
    } else {
        Severity::Error
    }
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
