//! The guard of a blocking lock. The async [`LockGuard`](crate::LockGuard) documents its calls.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Inner;
use crate::api::loss_handle::LossHandle;
use crate::api::ticket::Ticket;
use crate::runtime::timer;
use crate::types::error::{LockError, LossReason};
use crate::types::fencing::FencingToken;
use crate::types::key::LockKey;

/// A held lock: [`crate::LockGuard`] with blocking calls.
///
/// A background thread renews it. Dropping it releases the lock in the background
/// ([`GuardPolicy`](crate::GuardPolicy)), also during a panic. A drop never blocks, unless the
/// guard is the last remaining clone, lock or guard of its [`Locks`](super::Locks).
#[must_use = "dropping the guard releases the lock: keep it, as in `let guard = ..`. \
              `let _ = ..` drops it immediately"]
#[clippy::has_significant_drop]
pub struct LockGuard {
    // Declared first, so that it is dropped before the thread that releases the lock.
    guard: crate::LockGuard,
    inner: Arc<Inner>,
}

impl LockGuard {
    pub(super) fn new(inner: &Arc<Inner>, guard: crate::LockGuard) -> Self {
        Self {
            guard,
            inner: Arc::clone(inner),
        }
    }

    /// The key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.guard.key()
    }

    /// See [`crate::LockGuard::fencing_token`].
    #[must_use]
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.guard.fencing_token()
    }

    /// Whether the lock is still held. It compares the deadline with the clock, without I/O. Once
    /// false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.guard.is_held()
    }

    /// Like [`is_held`](Self::is_held), for use with `?`.
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] with the reason.
    pub fn check(&self) -> Result<(), LockError> {
        self.guard.check()
    }

    /// Returns how long the lock remains held without a renewal, or zero if it is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.guard.remaining()
    }

    /// See [`crate::LockGuard::deadline`].
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.guard.deadline()
    }

    /// Waits up to `limit` for the lock to be lost. Returns the reason, or `None` if it is still
    /// held.
    #[must_use]
    pub fn lost_within(&self, limit: Duration) -> Option<LossReason> {
        let loss = self.guard.loss();
        let lost = async move { timer::timeout(limit, pin!(loss.lost())).await };
        self.inner.driver.wait(lost).ok().flatten()
    }

    /// Returns a handle with which other threads and tasks can wait for the loss, even after this
    /// guard was dropped.
    #[must_use]
    pub fn loss(&self) -> LossHandle {
        self.guard.loss()
    }

    /// Reports progress: see [`crate::RenewalPolicy::while_progressing`].
    pub fn checkpoint(&self) {
        self.guard.checkpoint();
    }

    /// Adds `additional` to the remaining time of the entry. Takes at most one operation timeout.
    ///
    /// # Errors
    ///
    /// See [`crate::LockGuard::extend`].
    pub fn extend(&self, additional: Duration) -> Result<(), LockError> {
        let lease = self.guard.lease();
        self.inner
            .driver
            .wait(async move { lease.extend(additional).await })?
    }

    /// Sets the remaining time of the entry to `ttl`. Takes at most one operation timeout.
    ///
    /// # Errors
    ///
    /// See [`crate::LockGuard::renew_for`].
    pub fn renew_for(&self, ttl: Duration) -> Result<(), LockError> {
        let lease = self.guard.lease();
        self.inner
            .driver
            .wait(async move { lease.renew_for(ttl).await })?
    }

    /// Releases the lock: see [`crate::LockGuard::release`]. Takes at most one operation timeout.
    ///
    /// # Errors
    ///
    /// See [`crate::LockGuard::release`].
    pub fn release(self) -> Result<(), LockError> {
        self.inner.driver.wait(self.guard.release())?
    }

    /// Stops renewing, and keeps the lock until its ttl expires: see
    /// [`crate::LockGuard::leave_to_expire`].
    pub fn leave_to_expire(self) {
        self.guard.leave_to_expire();
    }

    /// Stops renewing, and keeps the lock until `period` after it was granted: see
    /// [`crate::LockGuard::keep_for`].
    ///
    /// # Errors
    ///
    /// See [`crate::LockGuard::keep_for`].
    pub fn keep_for(self, period: Duration) -> Result<(), LockError> {
        self.inner.driver.wait(self.guard.keep_for(period))?
    }

    /// Turns the lock into a ticket, with which another process can resume it. Takes at most one
    /// operation timeout.
    ///
    /// # Errors
    ///
    /// Returns the guard together with the error: see [`crate::LockGuard::into_ticket`].
    #[allow(clippy::result_large_err, reason = "the error contains the guard")]
    pub fn into_ticket(self) -> Result<Ticket, (Self, LockError)> {
        let lease = self.guard.lease();
        let handed_over = async move { crate::LockGuard::hand_over(&lease).await };
        match self.inner.driver.wait(handed_over) {
            Ok(Ok(ticket)) => Ok(ticket),
            Ok(Err(error)) | Err(error) => Err((self, error)),
        }
    }

    pub(super) fn finish(self, failed: bool) -> Result<(), LockError> {
        self.inner.driver.wait(self.guard.finish(failed, None))?
    }

    /// Makes a graceful stop wait for this guard. Fails if it is too late for the work to start.
    pub(super) fn begin_work(&self) -> Result<(), LockError> {
        self.guard.begin_work()?;
        self.check()
    }
}

/// For `?` on [`LockGuard::into_ticket`]. Drops the guard.
impl From<(LockGuard, Self)> for LockError {
    fn from((_guard, error): (LockGuard, Self)) -> Self {
        error
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.guard.fmt(f)
    }
}
