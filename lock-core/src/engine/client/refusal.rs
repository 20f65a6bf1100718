//! How long a caller that waits outlasts permanent errors.
//!
//! A store that has accepted a client may refuse it for a moment: while it restarts, or while a
//! password or a role is replaced. Such an error is permanent only in name, and must not end a
//! candidate that has run for months. A refusal that lasts is reported, because only the
//! application can get a new password.

use std::time::Duration;

use crate::backend::kit::Backoff;
use crate::runtime::clock::Moment;
use crate::types::error::LockError;

/// A longer refusal ends a wait, so that the program can be restarted with a new password.
pub(crate) const LONGEST_REFUSAL: Duration = Duration::from_secs(120);

/// The permanent errors that one waiting caller has got since the store last served it.
#[derive(Default)]
pub(crate) struct Refusal {
    /// The time of the last error, if that was a refusal.
    since: Option<Moment>,
    /// How long the store has refused before that. An outage between two refusals does not count.
    before: Duration,
    backoff: Backoff,
}

impl Refusal {
    /// The minimum pause before the caller tries again after `error`. `None` if it must give up.
    pub(crate) fn pause_after(
        &mut self,
        error: &LockError,
        was_accepted: bool,
    ) -> Option<Duration> {
        let now = Moment::now();
        if let Some(since) = self.since.take() {
            self.before = self.before.saturating_add(since.until(&now));
        }
        if error.is_retryable() {
            return Some(Duration::ZERO);
        }
        self.since = Some(now);
        let may_pass = was_accepted && matches!(error, LockError::Backend { .. });
        (may_pass && self.before < LONGEST_REFUSAL).then(|| self.backoff.next_pause())
    }

    /// Pauses after `error`, for a holder that has no retry policy of its own. Returns the error if
    /// no retry can help, or if none fits into `time_left`.
    #[cfg(feature = "calendar")]
    pub(crate) async fn wait_for_retry(
        &mut self,
        error: LockError,
        time_left: Duration,
    ) -> Result<(), LockError> {
        let pause = match self.pause_after(&error, true) {
            Some(Duration::ZERO) => self.backoff.next_pause(),
            pause => pause.unwrap_or(Duration::MAX),
        };
        if pause >= time_left {
            return Err(error);
        }
        crate::runtime::timer::sleep(pause).await;
        Ok(())
    }
}
