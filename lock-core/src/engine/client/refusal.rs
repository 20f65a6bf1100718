//! A store that has accepted a client may refuse it for a moment: while it restarts, or while a
//! password or a role is replaced.

use std::time::Duration;

use crate::backend::kit::Backoff;
use crate::runtime::clock::Moment;
use crate::types::error::LockError;

/// A longer refusal ends a wait, so that the program can be restarted with a new password.
const LONGEST_REFUSAL: Duration = Duration::from_secs(120);

/// The permanent errors that one waiting caller has got since the store last served it.
#[derive(Default)]
pub(crate) struct Refusal {
    since: Option<Moment>,
    backoff: Backoff,
}

impl Refusal {
    /// The minimum pause before the caller tries again after `error`. `None` if it must give up.
    pub(crate) fn pause_after(
        &mut self,
        error: &LockError,
        was_accepted: bool,
    ) -> Option<Duration> {
        if error.is_retryable() {
            return Some(Duration::ZERO);
        }
        let may_pass = was_accepted && matches!(error, LockError::Backend { .. });
        let is_recent = self.since.get_or_insert_with(Moment::now).elapsed() < LONGEST_REFUSAL;
        (may_pass && is_recent).then(|| self.backoff.next_pause())
    }
}
