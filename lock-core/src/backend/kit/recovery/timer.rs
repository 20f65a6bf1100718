//! Keeps a slow inspection from using up the timeout of its attempt.

use std::fmt::Display;
use std::time::Duration;

use crate::runtime::call_context::Caller;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::types::error::BackendError;

/// Times the inspection that precedes an attempt.
///
/// If the latency is high for the lock's ttl, both requests do not fit into one timeout. The store
/// then reports a pause that has already ended. lock-core responds with a new attempt, which has a
/// full timeout and needs no inspection.
#[derive(Debug, Clone, Copy)]
pub struct InspectionTimer {
    start: Moment,
    /// `None` outside a call of lock-core, where nobody would make the new attempt.
    limit: Option<Duration>,
}

impl InspectionTimer {
    /// Starts the timer. Call it in the attempt's future, and not in a spawned task.
    #[must_use]
    pub fn start() -> Self {
        let timeout = Caller::current().renewal_timeout;
        Self {
            start: Moment::now(),
            // With the default ttl this is 300 ms, about a seventh of an attempt's timeout.
            limit: timeout.map(|timeout| divide(timeout, 30)),
        }
    }

    /// Checks that the attempt has enough time left after the inspection of `server`.
    ///
    /// # Errors
    ///
    /// A pause without a length, if the attempt should start again.
    pub fn check(&self, server: impl Display) -> Result<(), BackendError> {
        let now = Moment::now();
        if self
            .limit
            .is_none_or(|limit| self.start.until(&now) < limit)
        {
            return Ok(());
        }
        let text = format!("the check of {server} for a recovery pause has delayed the attempt");
        Err(BackendError::paused(text, now.after(Duration::ZERO)))
    }
}
