//! Sending a request over one connection, and again over a new one if its rule allows that.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use lock_core::backend::Moment;
use lock_core::backend::kit::boxed;

use super::pending::PendingReply;
use super::{ManagedConnection, OpenConnection};
use crate::errors::failure::{Failure, FailureKind, unless_all_failed};
use crate::errors::reports_demotion;
use crate::reply::{Replies, Reply};
use crate::topology::request::{Body, Request};
use crate::topology::resend::Resend;

impl ManagedConnection {
    /// Sends `request` over `open`. Fails if the server has replied to none of its commands.
    pub(in crate::topology) async fn send(
        &self,
        open: &Arc<OpenConnection>,
        request: &Request<'_>,
    ) -> Result<Replies, Failure> {
        let tested;
        let open = if request.resend == Resend::Never && open.begin_request(&Moment::now()) {
            // Boxed, because it is rare.
            tested = boxed(self.tested(open, request.key())).await?;
            &tested
        } else {
            open
        };
        let mut result = self.send_once(open, request).await;
        if let Some(lost) = loss(&result)
            && request.resend.applies_to(lost)
        {
            // Boxed, because it is rare.
            result = boxed(self.resend(request, lost)).await;
        }
        unless_all_failed(result?)
    }

    /// Sends a command to which any server can reply. The caller sets `is_answered` when another
    /// server has replied. After that, a missing reply does not count against this connection.
    pub(in crate::topology) async fn send_optional(
        &self,
        open: &Arc<OpenConnection>,
        command: &[&str],
        is_answered: &AtomicBool,
    ) -> Result<Reply, Failure> {
        let pending = PendingReply::new(self, open, Some(is_answered));
        let result = open.connection().send(command).await;
        pending.finish(&result);
        result
    }

    /// Returns `open` if it still works after an idle period, or else a new connection. This is for
    /// a request for `key` that cannot be resent.
    async fn tested(
        &self,
        open: &Arc<OpenConnection>,
        key: &str,
    ) -> Result<Arc<OpenConnection>, Failure> {
        let pending = PendingReply::new(self, open, None);
        // Every user has the permission for this command, unlike `PING`.
        let command = ["TYPE", key];
        let result = pending.wait(open.connection().send(&command)).await;
        pending.finish(&result);
        Ok(self.open().await?)
    }

    /// Sends `request` on a new connection, because the first one was closed or logged out with the
    /// failure `lost`.
    async fn resend(&self, request: &Request<'_>, lost: &Failure) -> Result<Replies, Failure> {
        let open = self.open().await;
        if lost.was_not_run() {
            return self.send_once(&open?, request).await;
        }
        let open = open.map_err(|_| lost.clone())?;
        let mut copy = match request.resend {
            // A new primary does not know the digest. Falling back would need a third copy, whose
            // reply would look like that to a first one.
            Resend::AsRelease => request.with_source(),
            _ => *request,
        };
        copy.transmission.is_resent = true;
        let replies = self.send_once(&open, &copy).await;
        let replies = replies.map_err(Failure::resent)?;
        Ok(request.resend.read_second_replies(replies, lost))
    }

    /// Sends `request` if the server meets its conditions.
    pub(in crate::topology) async fn send_once(
        &self,
        open: &Arc<OpenConnection>,
        request: &Request<'_>,
    ) -> Result<Replies, Failure> {
        if let Some(conditions) = request.conditions {
            match self.admit(open, conditions, request.transmission).await {
                Ok(()) => {}
                // The server would have rejected or redirected each command in the same way.
                Err(failure) if failure.is_server_error() => {
                    return Ok(vec![Err(failure); request.reply_count()]);
                }
                Err(failure) => return Err(failure),
            }
        }
        let mut pending = PendingReply::new(self, open, None);
        if request.resend == Resend::AsRelease {
            // A background release is then resent immediately, which an exiting process relies on.
            pending.if_replaced = FailureKind::Disconnected;
        }
        let result = transmit(open, &pending, request).await;
        pending.finish_all(&result);
        let mut replies = result?;
        if request.transmission.is_asking {
            // Only now, because a denied `ASKING` calls for a new login.
            replies = replies.into_iter().skip(1).step_by(2).collect();
        }
        if !is_in_step(request, &replies) || replies.iter().flatten().any(reports_demotion) {
            self.0.discard(open);
        }
        Ok(replies)
    }
}

/// Passes the commands of `request` to the client library. The replies include those to `ASKING`.
async fn transmit(
    open: &OpenConnection,
    pending: &PendingReply<'_>,
    request: &Request<'_>,
) -> Result<Replies, Failure> {
    let key_count;
    let script;
    let commands = match &request.body {
        Body::Script(call) => {
            key_count = call.key_count();
            script = [call.command(&key_count)];
            &script[..]
        }
        Body::Pipeline { commands, .. } => commands,
    };
    match commands {
        // `ASKING` allows only the command that follows it.
        _ if request.transmission.is_asking => {
            let after_asking = |command: &Vec<_>| [vec!["ASKING"], command.clone()];
            let pairs = Vec::from_iter(commands.iter().flat_map(after_asking));
            pending.wait(open.connection().send_all(&pairs)).await
        }
        // A pipeline costs the client libraries several allocations.
        [command] => match pending.wait(open.connection().send(command)).await {
            Err(failure) if !failure.is_server_error() => Err(failure),
            reply => Ok(vec![reply]),
        },
        _ => pending.wait(open.connection().send_all(commands)).await,
    }
}

/// Whether `replies` can belong to `request`. Replies carry no request ID, so after one that does
/// not, later replies may belong to other requests too.
fn is_in_step(request: &Request<'_>, replies: &Replies) -> bool {
    let is_script = matches!(request.body, Body::Script(_));
    replies.len() == request.reply_count()
        && (!is_script || replies.iter().flatten().all(Reply::is_from_script))
}

/// The failure that has affected the whole request, if there is one.
fn loss(result: &Result<Replies, Failure>) -> Option<&Failure> {
    match result.as_deref() {
        Err(failure) => Some(failure),
        // The server rejects the other commands for the same reason.
        Ok([Err(first), ..]) if first.is_logged_out() => Some(first),
        Ok(_) => None,
    }
}
