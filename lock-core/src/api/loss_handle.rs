//! The handle with which any task can watch a lock that a guard holds.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::LockBackend;
use crate::engine::lease::Lease;
use crate::types::error::{LockError, LossReason};
use crate::types::fencing::FencingToken;
use crate::types::key::LockKey;

/// Waits for the loss of a lock, in any task. It neither holds nor renews the lock.
///
/// ```
/// # use lock_core::Locks;
/// # fn write_next_page() -> bool { false }
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), Box<dyn std::error::Error>> {
/// let guard = locks.lock("report").acquire().await?;
/// let loss = guard.loss();
/// tokio::task::spawn_blocking(move || {
///     while loss.is_held() && write_next_page() {}
/// }).await?;
/// guard.release().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct LossHandle {
    pub(super) lease: Arc<Lease>,
}

impl LossHandle {
    pub(crate) fn new(lease: Arc<Lease>) -> Self {
        Self { lease }
    }

    /// Resolves with the reason when the lock is lost or its guard is gone.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// ```
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// # let guard = locks.lock("report").acquire().await.unwrap();
    /// let loss = guard.loss();
    /// tokio::spawn(async move {
    ///     let reason = loss.lost().await;
    ///     println!("{} is no longer held: {reason}", loss.key());
    /// });
    /// # }
    /// ```
    pub async fn lost(&self) -> LossReason {
        self.lease.ended().await
    }

    /// Whether the lock is still held: see [`LockGuard::is_held`](crate::LockGuard::is_held).
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.lease.remaining().is_zero()
    }

    /// Like [`is_held`](Self::is_held), for use with `?`.
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] with the reason.
    pub fn check(&self) -> Result<(), LockError> {
        self.lease.check_held().map(drop)
    }

    /// The key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.lease.key()
    }

    /// See [`LockGuard::fencing_token`](crate::LockGuard::fencing_token).
    #[must_use]
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.lease.fencing().map(|range| range.first())
    }

    /// The ttl with which the lock was acquired.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.lease.options().ttl()
    }

    /// For `EtcdBackend::write_condition`, which lists the errors. Makes this holder the last one
    /// of its entry in `backend`, and returns a token of the grant that created the entry.
    #[doc(hidden)]
    pub fn __pin_entry(&self, backend: &dyn LockBackend) -> Result<FencingToken, LockError> {
        self.lease.pin_entry(backend)
    }

    /// Releases the lock, although its guard still exists.
    pub(crate) fn release_in_background(&self) {
        self.lease.release_in_background();
    }

    /// See [`LockGuard::checkpoint`](crate::LockGuard::checkpoint).
    pub(crate) fn checkpoint(&self) {
        self.lease.checkpoint();
    }
}

impl fmt::Debug for LossHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LossHandle")
            .field("held", &!self.lease.peek_remaining().is_zero())
            .finish_non_exhaustive()
    }
}
