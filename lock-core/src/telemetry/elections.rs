//! The events of elections, and the gauge `fencelock_election_leader`.

use super::catch_panic;
use super::cause::Keys;
use super::report::{Report, Severity};
use crate::types::error::{LockError, LossReason};

/// Reports the events of one election under its names.
#[derive(Clone, Copy)]
pub(crate) struct ElectionLog<'a> {
    /// A name that the log may show.
    pub(crate) name: Option<&'a str>,
    pub(crate) keys: Keys<'a>,
    #[cfg_attr(not(feature = "metrics"), expect(dead_code))]
    pub(crate) metric_label: Option<&'static str>,
    pub(crate) is_renewed: bool,
}

/// Reports the end of a term when it is dropped.
pub(crate) struct TermLog<'a> {
    election: ElectionLog<'a>,
    term: u64,
}

impl<'a> ElectionLog<'a> {
    /// Creates the gauge, so that an alert has a series even if this process never leads.
    pub(crate) fn candidacy_started(self) {
        self.add_to_gauge(0.0);
    }

    pub(crate) fn takeover_started(self, term: u64) {
        let message = "this candidate has the lock, and waits for the takeover delay because a \
                       previous leader may still be working";
        self.leadership(message, term);
    }

    pub(crate) fn takeover_aborted(self, reason: LossReason) {
        let message = "a candidate has lost its lock during the takeover delay";
        self.report_loss(message, reason);
    }

    pub(crate) fn begin_term(self, term: u64) -> TermLog<'a> {
        self.add_to_gauge(1.0);
        self.leadership("this candidate leads", term);
        TermLog {
            election: self,
            term,
        }
    }

    /// A candidate cannot add itself to the list of candidates.
    pub(crate) fn not_listed(self, error: &LockError) {
        self.report(Severity::Warning, "a candidate is not listed", Some(error));
    }

    /// A background candidate got an error that a retry cannot fix.
    pub(crate) fn candidacy_failed(self, error: &LockError) {
        self.report(Severity::Error, "a candidate gives up", Some(error));
    }

    /// The application waits for the next term, and does not work in the current one.
    pub(crate) fn work_ended(self) {
        let message = "a leader resigns, because its work has ended while next_term waits";
        self.report(Severity::MissedWork, message, None);
    }

    /// A candidate in the background does not compete, because no task is left to do its work.
    pub(crate) fn work_panicked(self) {
        let message =
            "a candidate stops competing until next_term is called, because its work panicked";
        self.report(Severity::Error, message, None);
    }

    fn report(self, severity: Severity, message: &str, error: Option<&LockError>) {
        let report = Report {
            severity,
            message,
            election: self.name,
            reason: error.map(|error| self.keys.cause(error)),
            ..Report::default()
        };
        report.send();
    }

    /// No caller receives the loss of an election's lock, because the candidate competes again.
    fn report_loss(self, message: &str, reason: LossReason) {
        use LossReason::{HeldTooLong, Released, ShutDown, Unconfirmed};
        // A healthy leader also reaches its hold limit, or the end of a ttl that is not renewed.
        let is_intended = matches!(reason, Released | ShutDown | HeldTooLong)
            || (reason == Unconfirmed && !self.is_renewed);
        if is_intended {
            return;
        }
        let report = Report {
            severity: Severity::MissedWork,
            message,
            election: self.name,
            reason: Some(reason.to_string()),
            ..Report::default()
        };
        report.send();
    }

    fn leadership(self, change: &'static str, term: u64) {
        catch_panic(|| {
            #[cfg(feature = "tracing")]
            tracing::info!(target: "fencelock", election = self.name, term, "{change}");
        });
    }

    /// Setting the gauge would let a standby overwrite the value of a leader in the same process.
    fn add_to_gauge(self, terms: f64) {
        #[cfg(feature = "metrics")]
        if let Some(name) = self.metric_label {
            catch_panic(|| {
                metric!(gauge("fencelock_election_leader", "name" => name).increment(terms));
            });
        }
    }
}

impl TermLog<'_> {
    /// Reports the end of the term, and a failure if `reason` is a loss.
    pub(crate) fn end(self, reason: LossReason) {
        let election = self.election;
        drop(self);
        election.report_loss("a leader has lost its lock", reason);
    }
}

impl Drop for TermLog<'_> {
    fn drop(&mut self) {
        self.election.add_to_gauge(-1.0);
        self.election
            .leadership("this candidate no longer leads", self.term);
    }
}
