//! Turns a guard into a ticket, with which another process resumes the lock.

use std::sync::Arc;

use super::LockGuard;
use crate::api::ticket::Ticket;
use crate::engine::lease::Lease;
use crate::types::error::LockError;

impl LockGuard {
    /// Turns the lock into a ticket, with which another process can
    /// [`resume`](crate::Locks::resume) it. The lock is then not renewed: it expires with its ttl
    /// unless it is resumed first. Takes at most one operation timeout, to wait for a renewal in
    /// flight.
    ///
    /// # Errors
    ///
    /// Returns the guard together with the error. In a function that returns a `LockError`, `?`
    /// drops that guard.
    ///
    /// - [`LockError::Lost`] if the lock is lost.
    /// - [`LockError::Unsupported`] if the backend cannot do it, or after
    ///   `EtcdBackend::write_condition` for this guard.
    /// - [`LockError::Backend`] or [`LockError::Unknown`] while the outcome of an earlier request
    ///   is unknown, such as a slow renewal. You can retry.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the guard is dropped.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// # let guard = locks.lock("report").acquire().await?;
    /// let ticket = guard.into_ticket().await?;
    /// let sent = ticket.expose();
    ///
    /// // In another process:
    /// let ticket = sent.parse()?;
    /// let guard = locks.resume(&ticket).await?;
    /// # drop(guard);
    /// # Ok(()) }
    /// ```
    #[allow(clippy::result_large_err, reason = "the error contains the guard")]
    pub async fn into_ticket(self) -> Result<Ticket, (Self, LockError)> {
        match Self::hand_over(&self.lease).await {
            Ok(ticket) => Ok(ticket),
            Err(error) => Err((self, error)),
        }
    }

    pub(crate) async fn hand_over(lease: &Arc<Lease>) -> Result<Ticket, LockError> {
        if !lease.store().capabilities.hand_over {
            return Err(LockError::Unsupported {
                key: lease.key().clone(),
                what: "moving a lock to another process".to_owned(),
            });
        }
        let remaining = lease.detach().await?;
        Ok(Ticket::new(
            lease.key().clone(),
            lease.owner().clone(),
            remaining,
        ))
    }
}

/// For `?` on [`LockGuard::into_ticket`]. Drops the guard.
impl From<(LockGuard, Self)> for LockError {
    fn from((_guard, error): (LockGuard, Self)) -> Self {
        error
    }
}
