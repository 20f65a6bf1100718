//! Decides how long a waiting caller retries after errors that are classified as permanent.
//!
//! A store that has accepted a client before may reject it briefly, for example during a restart or
//! the rotation of a password or role. Such an error must not stop an election candidate that has
//! been waiting for months, so the caller retries. If the rejections continue, the caller gets the
//! error, because only the application can supply a new password.
//!
//! An eviction policy has no such limit, because only a change on the server corrects it.

use std::time::Duration;

use crate::backend::kit::Backoff;
use crate::runtime::clock::Moment;
use crate::types::error::LockError;

/// A waiting caller gives up after the store has rejected its requests for this long, so that the
/// program can be restarted with a new password. The limit is long enough to survive the temporary
/// rejections during a restart of the store or a password rotation.
pub(crate) const MAX_REJECTION_TIME: Duration = Duration::from_secs(120);

/// Tracks the permanent errors that one waiting caller has received since its last successful
/// request.
#[derive(Default)]
pub(crate) struct RejectionTimer {
    /// When the waiting caller received its most recent error. `None` if there was no error, or if
    /// that error was retryable.
    since: Option<Moment>,
    /// The total time for which this caller's requests have been failing with permanent errors. It
    /// is updated at each error. Periods with retryable errors, such as an outage, do not count.
    before: Duration,
    backoff: Backoff,
}

impl RejectionTimer {
    /// Returns the minimum delay before a retry after `error`, or `None` if the caller must give
    /// up. A permanent error is retried only if it `may_pass`, as when the store has processed an
    /// attempt of this client before.
    pub(crate) fn pause_after(&mut self, error: &LockError, may_pass: bool) -> Option<Duration> {
        let now = Moment::now();
        if let Some(since) = self.since.take() {
            self.before = self.before.saturating_add(since.until(&now));
        }
        if error.is_retryable() {
            return Some(Duration::ZERO);
        }
        if error.is_eviction() {
            return Some(self.backoff.next_pause());
        }
        self.since = Some(now);
        let may_pass = may_pass && matches!(error, LockError::Backend { .. });
        (may_pass && self.before < MAX_REJECTION_TIME).then(|| self.backoff.next_pause())
    }

    /// Sleeps for the backoff delay after a request has failed with `error`. Scheduled jobs call
    /// this before they retry a request, such as a write of their state. Returns `error` without
    /// sleeping if a retry cannot help, or if the delay would use up `time_left`.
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
