//! The guard of a job that has not yet succeeded in this period.

use std::ops::Deref;
use std::time::Duration;

use super::notes::{FAILED, Found, JobState};
use super::period::Period;
use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::runtime::shield::Shield;
use crate::telemetry;
use crate::types::error::LockError;

/// The held lock of a job that has not yet succeeded in this period. It dereferences to the
/// [`LockGuard`].
///
/// Call [`done`](Self::done) after the job has succeeded. Dropping the guard releases the lock, and
/// leaves the period to the next caller.
#[must_use = "dropping the guard releases the lock, and the period is not done"]
#[clippy::has_significant_drop]
#[derive(Debug)]
pub struct PeriodGuard {
    /// Released before the lock, so that the next holder can take it.
    pub(super) running: Option<LockGuard>,
    pub(super) guard: LockGuard,
    pub(super) lock: DistributedLock,
    pub(super) period: Period,
    /// The free key for the note of the success. `None` if the period is used up already.
    pub(super) room: Option<&'static str>,
}

impl PeriodGuard {
    /// The period for which the job runs, also after that has ended.
    #[must_use]
    pub fn period(&self) -> &Period {
        &self.period
    }

    /// Records the success, and then releases the lock. If the store fails, the call tries again
    /// for up to twice the lock's remaining time. A release that fails is retried in the
    /// background.
    ///
    /// # Errors
    ///
    /// The success may not be recorded then, so the job may run again:
    ///
    /// - [`LockError::Lost`] if the lock is lost.
    /// - The errors of [`DistributedLock::acquire`], if the store failed.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the call continues in the background.
    pub async fn done(self) -> Result<(), LockError> {
        let schedule = self.lock.context.schedule(self.key())?;
        Shield::new(schedule.runtime(), async move {
            let recorded = self.record().await;
            self.release().await;
            recorded
        })
        .await
    }

    /// Releases the lock, and leaves the period to the next caller. Before, it notes the failure
    /// for [`job_runs`](DistributedLock::job_runs), if the store allows it, also after a loss.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released in the background, perhaps without the note.
    pub async fn failed(self) {
        let (lock, period) = (&self.lock, &self.period);
        if let Ok(Found::Room(key)) = lock.find_note(FAILED, period, false).await {
            let _ = lock
                .write_note(key, JobState::Failed, period, Duration::ZERO)
                .await;
        }
        self.release().await;
    }

    /// Ends the hold after the job. Only a loss is an error then: see [`LockGuard::finish`].
    pub(crate) async fn finish(self, has_failed: bool) -> Result<(), LockError> {
        let held = self.check();
        if has_failed || held.is_err() {
            self.failed().await;
            return if has_failed { Ok(()) } else { held };
        }
        if let Err(error) = self.done().await {
            telemetry::not_kept(&error);
        }
        Ok(())
    }

    async fn record(&self) -> Result<(), LockError> {
        self.check()?;
        let Some(key) = self.room else {
            return Ok(());
        };
        // After the deadline, another machine may run the job and write its own note.
        let (lock, wait) = (&self.lock, self.remaining());
        lock.write_note(key, JobState::Done, &self.period, wait)
            .await
    }

    async fn release(self) {
        if let Some(running) = self.running {
            let _ = running.release().await;
        }
        let _ = self.guard.release().await;
    }
}

impl Deref for PeriodGuard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.guard
    }
}
