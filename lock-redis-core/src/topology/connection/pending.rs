//! Reports to the backend kit what the result of a request shows about its connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::backend::{BackendError, Moment, kit};

use super::{ManagedConnection, OpenConnection};
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::is_rejected_with;
use crate::errors::server_error::is_missing_permission;
use crate::reply::{Replies, Reply};
use crate::topology::server::Server;

/// A request that has no reply yet. Dropping it counts as a missing reply, even if the caller gave
/// up.
pub(super) struct PendingReply<'a> {
    managed: &'a ManagedConnection,
    open: &'a Arc<OpenConnection>,
    /// `None` once the request is finished.
    reply: Option<kit::PendingReply<'a, Server>>,
    /// Whether there was no reply since a long idle period.
    is_after_idle: bool,
    /// How the request fails if its connection is replaced before the reply.
    pub(super) if_replaced: FailureKind,
    /// Whether another server has responded, for a command that any server can serve.
    is_answered: Option<&'a AtomicBool>,
}

impl<'a> PendingReply<'a> {
    pub(super) fn new(
        managed: &'a ManagedConnection,
        open: &'a Arc<OpenConnection>,
        is_answered: Option<&'a AtomicBool>,
    ) -> Self {
        let since = Moment::now();
        Self {
            managed,
            open,
            is_after_idle: open.begin_request(&since),
            if_replaced: FailureKind::Timeout,
            reply: Some(managed.0.pending_reply(open, since)),
            is_answered,
        }
    }

    /// Waits for `reply`, unless the kit ends the request because its connection was replaced.
    pub(super) async fn wait<T>(
        &self,
        reply: impl Future<Output = Result<T, Failure>> + Unpin,
    ) -> Result<T, Failure> {
        let replaced = |error: BackendError| Failure::new(self.if_replaced, error.summary());
        let result = match &self.reply {
            Some(pending) => match pending.unless_replaced(reply).await {
                Ok(result) => result,
                Err(error) => Err(replaced(error)),
            },
            None => reply.await,
        };
        match self.open.unless_switched(result) {
            Err(failure) if self.is_after_idle => Err(failure.after_idle_period()),
            result => result,
        }
    }

    /// Records the result of one command.
    pub(super) fn finish(self, result: &Result<Reply, Failure>) {
        let is_denied = is_rejected_with(result, is_missing_permission);
        self.record(result.as_ref().err(), is_denied);
    }

    /// Records the results of pipelined commands.
    pub(super) fn finish_all(self, result: &Result<Replies, Failure>) {
        let failure = match result {
            Ok(replies) => {
                let mut failures = replies.iter().filter_map(|reply| reply.as_ref().err());
                let unknown = failures
                    .clone()
                    .filter(|failure| failure.is_unknown_error());
                if unknown.count() == replies.len() {
                    failures.next()
                } else {
                    failures.find(|failure| failure.ends_connection())
                }
            }
            Err(failure) => Some(failure),
        };
        let mut replies = result.iter().flatten();
        let is_denied = replies.any(|reply| is_rejected_with(reply, is_missing_permission));
        self.record(failure, is_denied);
    }

    /// `is_denied` means that the user lacks a permission. The application may have switched to
    /// another user since the login.
    fn record(mut self, failure: Option<&Failure>, is_denied: bool) {
        match failure {
            Some(failure) if failure.ends_connection() => self.managed.0.discard(self.open),
            Some(failure) if !failure.is_server_error() => return,
            _ => self.open.end_idle_period(),
        }
        match self.reply.take() {
            Some(reply) if failure.is_some_and(Failure::is_unknown_error) => reply.fail(),
            Some(reply) if is_denied => reply.deny(),
            Some(reply) => reply.finish(),
            None => {}
        }
    }
}

impl Drop for PendingReply<'_> {
    fn drop(&mut self) {
        let is_answered = self.is_answered;
        if is_answered.is_some_and(|is_answered| is_answered.load(Ordering::Relaxed))
            && let Some(reply) = self.reply.take()
        {
            reply.ignore();
        }
    }
}
