//! The path of each request to its server.

use std::sync::Arc;

use lock_core::backend::BackendError;
use lock_core::backend::kit::boxed;

use super::connection::{ManagedConnection, OpenConnection};
use super::opening::open_for_request;
use super::request::{Body, Dispatch, Request};
use super::resend::Resend;
use super::server::Server;
use super::{Deployment, Link};
use crate::errors::failure::{Failure, after_earlier_copy};
use crate::reply::{Replies, Reply};

impl Deployment {
    /// Runs a script by its digest, and falls back to its source if the server does not know the
    /// digest.
    pub(crate) async fn run(&self, request: &Request<'_>) -> Result<Reply, Failure> {
        match only_reply(self.send(request).await) {
            Err(refusal) if refusal.is_no_script() => {
                // Boxed, because it is rare.
                let replies = boxed(async { self.send(&request.with_source()).await }).await;
                after_earlier_copy(refusal.may_be_resent(), only_reply(replies))
            }
            reply => reply,
        }
    }

    /// Sends a pipeline. Fails if the server has replied to none of its commands.
    pub(crate) async fn send_all(&self, request: &Request<'_>) -> Result<Replies, BackendError> {
        let replies = self.send(request).await;
        replies.map_err(|failure| self.request_failed(&failure))
    }

    async fn send(&self, request: &Request<'_>) -> Result<Replies, Failure> {
        // Bound outside the `match`, where the temporary would live as long as the future.
        let link = self.link()?;
        let replies = match &*link {
            Link::Server(server) => send_to_server(server, request).await,
            // Boxed, so that the future for a single server stays small.
            Link::Cluster(cluster) => boxed(cluster.send(request)).await,
        };
        let with_keys = |failure: Failure| failure.about(request.keys());
        let replies = replies.map_err(with_keys)?.into_iter();
        Ok(replies.map(|reply| reply.map_err(with_keys)).collect())
    }
}

fn only_reply(replies: Result<Replies, Failure>) -> Result<Reply, Failure> {
    // The caller treats `Nil` as an unexpected reply.
    replies?.pop().unwrap_or(Ok(Reply::Nil))
}

async fn send_to_server(
    server: &Arc<ManagedConnection>,
    request: &Request<'_>,
) -> Result<Replies, Failure> {
    let open = open_for_request(server).await?;
    let replies = server.send(&open, request).await?;
    if let (Body::Script(_), [Err(failure)]) = (&request.body, &replies[..])
        && failure.is_unknown_command()
    {
        boxed(refuse_sentinel(server, &open)).await?;
    }
    Ok(replies)
}

/// Fails if `server` is a sentinel. Sentinels do not support scripts.
async fn refuse_sentinel(
    server: &ManagedConnection,
    open: &Arc<OpenConnection>,
) -> Result<(), BackendError> {
    let role = [vec!["ROLE"]];
    let role = Request::pipeline("", &role, Dispatch::Direct, Resend::AfterIdle);
    let Ok(Reply::List(role)) = only_reply(server.send(open, &role).await) else {
        return Ok(());
    };
    let [Reply::Text(role), Reply::List(primaries)] = role.as_slice() else {
        return Ok(());
    };
    if role != b"sentinel" {
        return Ok(());
    }
    let name = match primaries.first() {
        Some(Reply::Text(name)) => String::from_utf8_lossy(name),
        _ => "NAME".into(),
    };
    let address = server.server();
    let scheme = match address {
        Server::Endpoint(endpoint) if endpoint.tls => "rediss-sentinel",
        _ => "redis-sentinel",
    };
    Err(BackendError::permanent(format!(
        "{address} is a sentinel: write {scheme}://{address}?sentinelServiceName={name}"
    )))
}
