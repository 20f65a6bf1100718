//! Lets a store report the outcome of a request to the kit.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, MutexGuard};

use futures_util::future::{Either, select};

use super::{Connect, Open, Reconnecting, State};
use crate::runtime::call_context::Caller;
use crate::runtime::clock::Moment;
use crate::runtime::mutex::lock;
use crate::types::error::BackendError;

/// A request that has no reply yet: see [`Reconnecting::pending_reply`].
#[must_use = "dropping it counts the request as unanswered"]
pub struct PendingReply<'a, C: Connect> {
    pub(super) reconnecting: &'a Reconnecting<C>,
    pub(super) open: &'a Arc<Open<C::Connection>>,
    pub(super) sent: Moment,
}

impl<C: Connect> PendingReply<'_, C> {
    /// Waits for `reply`. Without this, a renewal on a dead connection waits for its whole timeout,
    /// although a new connection is open. Poll it in the call of the backend, or in a batch of
    /// [`Batches`](crate::backend::kit::Batches): in a task that you spawn, this method cannot tell
    /// a renewal from other calls.
    ///
    /// # Errors
    ///
    /// An unknown outcome if the connection has stopped responding, and is replaced before the
    /// reply. That affects only renewals and background releases, which lock-core retries, and the
    /// requests that a quorum no longer waits for. Other calls keep waiting, because the connection
    /// may only be slow.
    ///
    /// # Cancel safety
    ///
    /// `reply` is dropped.
    pub async fn unless_replaced<F: Future>(&self, reply: F) -> Result<F::Output, BackendError> {
        let shared = &self.reconnecting.0;
        // Create the future first, so that no notification is missed.
        let replaced = shared.replaced.notified();
        if !lock(&shared.state).health.has_gone_silent() {
            return Ok(reply.await);
        }
        match select(pin!(reply), pin!(replaced)).await {
            Either::Left((reply, _)) => Ok(reply),
            // Read only now, because a quorum moves a slow request to the background.
            Either::Right(((), reply)) if !Caller::current().fails_fast => Ok(reply.await),
            Either::Right(_) => Err(BackendError::unknown(
                "no response before the unresponsive connection was replaced",
            )),
        }
    }

    /// Reports that the server has replied, perhaps with an error, or that the connection has
    /// closed.
    pub fn finish(self) {
        let shared = &self.reconnecting.0;
        let now = Moment::now();
        // If the connection closed during the wait, that indicates an outage, not high latency.
        if let Some(mut state) = self
            .state()
            .filter(|_| shared.connector.is_usable(self.open))
        {
            state.health.replied(self.sent, now);
        }
        self.ignore();
    }

    /// Reports that the server replied with an error that the store does not recognize. The server
    /// may be broken, and its address may lead to another server by now. So the next request opens
    /// a new connection, at most once a second.
    pub fn fail(self) {
        if let Some(mut state) = self.state() {
            state.health.failed(Moment::now());
        }
        self.ignore();
    }

    /// Reports that the server denied a permission. The server may have dropped the user of this
    /// connection, while the application has new credentials by now. So the next request opens a
    /// new connection, at most ten times a minute. A login that fails is retried at most once a
    /// second.
    pub fn deny(self) {
        if let Some(mut state) = self.state() {
            state.health.denied(self.sent, Moment::now());
        }
        self.ignore();
    }

    /// Reports that the missing reply says nothing about the connection, for example because the
    /// caller got its response from another server.
    pub const fn ignore(self) {
        std::mem::forget(self);
    }

    /// `None` if the connection of this request was replaced.
    fn state(&self) -> Option<MutexGuard<'_, State<C::Connection>>> {
        let state = lock(&self.reconnecting.0.state);
        Arc::ptr_eq(state.open.as_ref()?, self.open).then_some(state)
    }
}

impl<C: Connect> Drop for PendingReply<'_, C> {
    fn drop(&mut self) {
        if let Some(mut state) = self.state()
            && state.health.gave_up(self.sent, Moment::now())
        {
            state.open = None;
        }
    }
}

impl<C: Connect> fmt::Debug for PendingReply<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PendingReply({})", self.reconnecting.0.connector)
    }
}
