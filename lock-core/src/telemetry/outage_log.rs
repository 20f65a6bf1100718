//! Reports that a store fails while callers keep retrying, that the cause has changed, and that the
//! store works again. Each is reported once for all of these callers.

use std::sync::Mutex;
use std::time::Duration;

use super::cause::Keys;
use super::report::{REPEAT_INTERVAL, Report};
use crate::runtime::clock::Moment;
use crate::runtime::mutex::lock;
use crate::types::error::{BackendErrorCause, LockError};

/// A program without a subscriber prints an outage that lasts longer than an ordinary failover.
const LONG_OUTAGE: Duration = Duration::from_secs(30);

/// The current outage of the store of one [`Locks`](crate::Locks), if there is one.
#[derive(Default)]
pub(crate) struct OutageLog(Mutex<Option<Outage>>);

struct Outage {
    began: Moment,
    /// Whether a request has failed after [`LONG_OUTAGE`], or because of a missing table.
    is_long: bool,
    /// The number of retry loops whose last request has failed.
    loops: usize,
    /// The kinds of errors that the log has shown during this outage.
    kinds: Vec<Kind>,
    /// The [`summary_of`] the last error in the log, and when it was logged.
    last: (String, Moment),
}

/// Whether an error is retryable, and its known cause.
type Kind = (bool, Option<BackendErrorCause>);

/// One retry loop's handle to an [`OutageLog`].
pub(crate) struct Retrying<'a> {
    log: &'a OutageLog,
    is_failing: bool,
}

impl OutageLog {
    pub(crate) const fn retrying(&self) -> Retrying<'_> {
        Retrying {
            log: self,
            is_failing: false,
        }
    }
}

impl Outage {
    fn new(error: &LockError) -> Self {
        Self {
            began: Moment::now(),
            is_long: false,
            loops: 0,
            kinds: vec![kind_of(error)],
            last: (summary_of(error), Moment::now()),
        }
    }

    /// Returns whether `error` must be logged. A new kind of error is logged immediately. Any other
    /// change waits for the [`REPEAT_INTERVAL`], so that alternating errors do not flood the log.
    fn record(&mut self, error: &LockError) -> bool {
        let kind = kind_of(error);
        let is_new_kind = !self.kinds.contains(&kind);
        if !is_new_kind && self.last.1.elapsed() < REPEAT_INTERVAL {
            return false;
        }
        let summary = summary_of(error);
        if is_new_kind {
            self.kinds.push(kind);
        } else if summary == self.last.0 {
            return false;
        }
        self.last = (summary, Moment::now());
        true
    }
}

impl Retrying<'_> {
    /// A request has failed, and will be retried.
    pub(crate) fn failed(&mut self, error: &LockError, keys: Keys<'_>) {
        let mut state = lock(&self.log.0);
        let outage = state.get_or_insert_with(|| Outage::new(error));
        let message = if outage.loops == 0 {
            Some("the store is failing; retrying")
        } else {
            outage
                .record(error)
                .then_some("the store is failing with a different error")
        };
        if !std::mem::replace(&mut self.is_failing, true) {
            outage.loops = outage.loops.saturating_add(1);
        }
        let was_long = outage.is_long;
        outage.is_long |= outage.began.elapsed() >= LONG_OUTAGE || error.is_missing_table();
        let prints = outage.is_long && (!was_long || message.is_some());
        // Unlock before logging, because a subscriber may use locks itself.
        drop(state);
        let report = |message| Report {
            message,
            reason: Some(keys.cause(error)),
            ..Report::default()
        };
        if let Some(message) = message {
            report(message).send();
        }
        if prints {
            report("the store keeps failing; retrying").print("warning");
        }
    }

    /// The store has responded to a request.
    pub(crate) fn answered(&mut self) {
        let Some(outage) = self.leave() else {
            return;
        };
        // This has the level of the warning, so that nobody sees only the beginning of an outage.
        let report = Report {
            message: "the store works again",
            ..Report::default()
        };
        report.send();
        if outage.is_long {
            report.print("warning");
        }
    }

    /// Returns the outage if this was the last loop that failed.
    fn leave(&mut self) -> Option<Outage> {
        if !std::mem::take(&mut self.is_failing) {
            return None;
        }
        let is_over = |outage: &mut Outage| {
            outage.loops = outage.loops.saturating_sub(1);
            outage.loops == 0
        };
        lock(&self.log.0).take_if(is_over)
    }
}

impl Drop for Retrying<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

fn kind_of(error: &LockError) -> Kind {
    let cause = match error {
        LockError::Backend { source, .. } | LockError::Unknown { source, .. } => {
            source.known_cause()
        }
        _ => None,
    };
    (error.is_retryable(), cause)
}

/// The text of `error` without its keys and numbers, which differ between errors of one cause.
fn summary_of(error: &LockError) -> String {
    Keys::AllHidden.cause(error).replace(char::is_numeric, "")
}
