//! The handle with which any task can watch a lock that a guard holds.

use std::fmt;
use std::sync::Arc;

use crate::engine::lease::Lease;
use crate::types::error::LossReason;

/// Waits for the loss of a lock, in any task. It neither holds nor renews the lock.
#[derive(Clone)]
pub struct LossHandle {
    lease: Arc<Lease>,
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
    pub async fn lost(&self) -> LossReason {
        self.lease.ended().await
    }

    /// Whether the lock is still held: see [`LockGuard::is_held`](crate::LockGuard::is_held).
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.lease.remaining().is_zero()
    }

    /// See [`LockGuard::checkpoint`](crate::LockGuard::checkpoint).
    pub(crate) fn checkpoint(&self) {
        self.lease.checkpoint();
    }
}

impl fmt::Debug for LossHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LossHandle")
            .field("held", &self.is_held())
            .finish_non_exhaustive()
    }
}
