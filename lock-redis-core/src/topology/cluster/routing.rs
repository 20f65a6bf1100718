//! Sending a request to the node that has its slot, and following redirections.

use std::time::Duration;

use lock_core::backend::Moment;
use lock_core::backend::kit::boxed;

use super::Cluster;
use super::node::{PendingNode, Wait};
use crate::errors::failure::{Failure, after_earlier_copy};
use crate::reply::{Replies, Reply};
use crate::topology::request::{Body, Dispatch, Request};
use crate::topology::slots::{Redirection, slot};

/// How many nodes a request tries. Nodes that redirect have not applied it.
pub(crate) const MAX_REDIRECTIONS: usize = 16;

/// The shortest timeout for [`Cluster::repeat_early_commands`].
const MIN_REPEAT_TIMEOUT: Duration = Duration::from_millis(20);

/// The response of one node.
struct Response {
    replies: Replies,
    /// Where the request, or some of its commands, must go next.
    redirection: Option<Redirection>,
}

/// One command of a pipeline, its last reply, and the round in which it was sent.
struct Sent<'a> {
    command: &'a Vec<&'a str>,
    reply: Result<Reply, Failure>,
    round: usize,
}

impl Cluster {
    /// Sends `request` to the node that has its slot. Fails if there is no result for any command.
    pub(in crate::topology) async fn send(
        &self,
        request: &Request<'_>,
    ) -> Result<Replies, Failure> {
        let began = Moment::now();
        let first = self.send_once(request, None).await?;
        if first.redirection.is_none() || request.dispatch() == Dispatch::Direct {
            return Ok(first.replies);
        }
        // Boxed, because they are rare.
        match request.body {
            Body::Pipeline { commands, .. } if request.dispatch() != Dispatch::SameNode => {
                Ok(boxed(self.redirect_each(request, commands, first, began)).await)
            }
            _ => boxed(self.redirect_whole(request, first)).await,
        }
    }

    /// Sends the whole request on, until a node accepts its first command.
    async fn redirect_whole(
        &self,
        request: &Request<'_>,
        mut last: Response,
    ) -> Result<Replies, Failure> {
        for _ in 1..MAX_REDIRECTIONS {
            let Some(redirection) = last.redirection else {
                break;
            };
            let is_resent = last.replies.iter().any(may_be_resent);
            last = match self.send_once(request, Some(redirection)).await {
                Ok(response) => response,
                Err(failure) if is_resent => return Err(failure.resent()),
                Err(failure) => return Err(failure),
            };
            let replies = last.replies.into_iter();
            last.replies = Vec::from_iter(replies.map(|one| after_earlier_copy(is_resent, one)));
        }
        Ok(last.replies)
    }

    /// Sends on only the `commands` that were redirected, until a node has accepted each.
    async fn redirect_each(
        &self,
        request: &Request<'_>,
        commands: &[Vec<&str>],
        first: Response,
        began: Moment,
    ) -> Replies {
        let sent = |(command, reply)| Sent {
            command,
            reply,
            round: 0,
        };
        let mut all = Vec::from_iter(commands.iter().zip(first.replies).map(sent));
        let mut redirection = first.redirection;
        for round in 1..MAX_REDIRECTIONS {
            if redirection.is_none() {
                break;
            }
            let is_redirected =
                |sent: &&mut Sent<'_>| sent.reply.as_ref().is_err_and(Failure::is_redirection);
            let redirected = Vec::from_iter(all.iter_mut().filter(is_redirected));
            match self
                .send_part(request, &redirected, redirection.take())
                .await
            {
                Ok(response) => {
                    redirection = response.redirection;
                    for (sent, reply) in redirected.into_iter().zip(response.replies) {
                        sent.round = round;
                        sent.set_reply(reply);
                    }
                }
                Err(failure) => {
                    for sent in redirected {
                        sent.set_reply(Err(failure.clone()));
                    }
                }
            }
        }
        if request.dispatch() == Dispatch::Sequential {
            // Limit the delay for the known replies to the time that they took to arrive.
            let timeout = began.elapsed().max(MIN_REPEAT_TIMEOUT);
            let repeated = boxed(self.repeat_early_commands(request, &mut all));
            let _ = tokio::time::timeout(timeout, repeated).await;
        }
        all.into_iter().map(|sent| sent.reply).collect()
    }

    /// Resends the commands that ran before an earlier command had reached its node. An example is
    /// a wake-up that was published before the release had happened. An attempt is never among
    /// them, because it is sent alone.
    async fn repeat_early_commands(&self, request: &Request<'_>, all: &mut [Sent<'_>]) {
        let mut latest = 0;
        let early = Vec::from_iter(all.iter_mut().filter(|sent| {
            latest = latest.max(sent.round);
            sent.round < latest
        }));
        if early.is_empty() {
            return;
        }
        if let Ok(response) = self.send_part(request, &early, None).await {
            for (sent, reply) in early.into_iter().zip(response.replies) {
                // A failure does not replace an earlier reply.
                if reply.is_ok() {
                    sent.reply = reply;
                }
            }
        }
    }

    /// Sends a `part` of the commands of `request`, under the same rules.
    async fn send_part(
        &self,
        request: &Request<'_>,
        part: &[&mut Sent<'_>],
        redirection: Option<Redirection>,
    ) -> Result<Response, Failure> {
        let commands = Vec::from_iter(part.iter().map(|sent| sent.command.clone()));
        let body = Body::Pipeline {
            key: request.key(),
            commands: &commands,
            dispatch: request.dispatch(),
        };
        let part = Request { body, ..*request };
        boxed(self.send_once(&part, redirection)).await
    }

    /// Sends `request` to one node: that of `redirection`, or else the one that has its slot.
    async fn send_once(
        &self,
        request: &Request<'_>,
        redirection: Option<Redirection>,
    ) -> Result<Response, Failure> {
        let mut request = *request;
        let node = match redirection {
            Some(redirection) => {
                request.transmission.is_asking = redirection.asking;
                self.node(&redirection.to)
            }
            None => self.node(&self.owner(slot(request.key())).await?),
        };
        if let Some(conditions) = request.conditions {
            let is_asking = request.transmission.is_asking;
            request.conditions = Some(self.with_marker(conditions, &node, is_asking).await?);
        }
        let pending = PendingNode::new(&node);
        let open = node.open(Wait::Request).await?;
        let mut replies = pending.finish(node.connection.send(&open, &request).await)?;
        request.resend.stop_redirection(&mut replies);
        // The first of the commands that stay together decides for all.
        let deciding = match request.dispatch() {
            Dispatch::SameNode => 1,
            _ => replies.len(),
        };
        let mut redirection = None;
        for reply in replies.iter().take(deciding) {
            if let Err(failure) = reply {
                // Each one updates the slot map.
                redirection = redirection.or(self.read_redirection(failure, &node));
            }
        }
        Ok(Response {
            replies,
            redirection,
        })
    }
}

impl Sent<'_> {
    /// Records the reply to the last copy.
    fn set_reply(&mut self, reply: Result<Reply, Failure>) {
        self.reply = after_earlier_copy(may_be_resent(&self.reply), reply);
    }
}

/// Whether `reply` rejects a second copy, so that the first one may have been applied.
fn may_be_resent(reply: &Result<Reply, Failure>) -> bool {
    reply.as_ref().is_err_and(Failure::may_be_resent)
}
