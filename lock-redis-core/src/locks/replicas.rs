//! Waiting until replicas have acknowledged a grant.
//!
//! `WAIT` only covers writes on its own connection, and blocks that connection. So `WAIT` is sent
//! on a dedicated connection, after a small extra write that replicas receive later than the grant.
//! Grants share a `WAIT`: see [`WaitBatcher`].
//!
//! The invariant: **a grant counts only if the extra write found the lock's entry, and a `WAIT`
//! that followed on the same connection counted enough replicas.** So a retry always sends both the
//! write and the `WAIT` again.

mod wait_batcher;

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use lock_core::backend::kit::{current_runtime, lock};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, Moment, Owner, Ownership};
use tokio::runtime::Id;

use self::wait_batcher::{Replies, Request, WaitBatcher};
use crate::connect::endpoint::Address;
use crate::errors::failure::Failure;
use crate::errors::unexpected_reply;
use crate::locks::script_reply::ScriptReply;
use crate::reply::Reply;
use crate::topology::{Deployment, slot};

/// How many replicas must acknowledge a grant, and the dedicated connections for waiting.
pub(crate) struct Replicas {
    min: u16,
    deployment: Arc<Deployment>,
    /// The batchers in which grants are waiting.
    batchers: Mutex<Vec<(ConnectionId, Weak<WaitBatcher>)>>,
}

/// A runtime, and the node in a cluster. Each such pair has its own connection.
type ConnectionId = (Id, Option<Address>);

/// A grant that replicas must acknowledge.
pub(crate) struct Granted {
    pub(crate) key: LockKey,
    pub(crate) fence: String,
    pub(crate) owner: Owner,
}

impl Replicas {
    /// `deployment` has connections of its own.
    pub(crate) fn new(min: u16, deployment: Deployment) -> Self {
        Self {
            min,
            deployment: Arc::new(deployment),
            batchers: Mutex::default(),
        }
    }

    /// Returns when enough replicas have the grant. If this fails, the lock must be released.
    pub(crate) async fn wait_for(&self, grant: Granted, ttl: Duration) -> Result<(), BackendError> {
        let start = Moment::now();
        let timeout = self.timeout(ttl);
        let mut request = Request {
            grant: Arc::new(grant),
            timeout,
            sends_source: false,
            redirected_slot: None,
        };
        let mut has_reconnected = false;
        // Retry at most once for each reason.
        loop {
            let key = request.grant.key.as_str();
            let replies = self.batcher(key).await?.send(request.clone()).await;
            let rejection = replies
                .as_ref()
                .ok()
                .and_then(|replies| replies.written.as_ref().err());
            let remaining = timeout.saturating_sub(start.elapsed());
            if rejection.is_some_and(Failure::is_no_script) && !request.sends_source {
                request.sends_source = true;
            } else if rejection.is_some_and(Failure::is_redirection)
                && request.redirected_slot.is_none()
            {
                request.redirected_slot = Some(slot(key));
            } else if is_reply_lost(&replies) && !has_reconnected && !remaining.is_zero() {
                has_reconnected = true;
                request.timeout = remaining;
            } else {
                return self.check(replies?, &request.grant, timeout);
            }
        }
    }

    /// The batcher of the current runtime to the server that has `key`.
    async fn batcher(&self, key: &str) -> Result<Arc<WaitBatcher>, BackendError> {
        let node = self.deployment.node_of(key).await?;
        let id = (current_runtime()?.id(), node);
        let mut batchers = lock(&self.batchers);
        let mut matching = batchers.iter().filter(|(known, _)| *known == id);
        if let Some(batcher) = matching.find_map(|(_, batcher)| batcher.upgrade()) {
            return Ok(batcher);
        }
        let batcher = Arc::new(WaitBatcher::new(self.min, Arc::clone(&self.deployment)));
        batchers.retain(|(_, batcher)| batcher.strong_count() > 0);
        batchers.push((id, Arc::downgrade(&batcher)));
        Ok(batcher)
    }

    /// Succeeds if `replies` prove that enough replicas have the grant.
    fn check(
        &self,
        replies: Replies,
        grant: &Granted,
        timeout: Duration,
    ) -> Result<(), BackendError> {
        let failed = |failure: Failure| self.deployment.request_failed(&failure);
        let written = replies.written.map_err(failed)?;
        if ScriptReply::parse(&written, &grant.fence)?.ownership()? != Ownership::Held {
            return Err(BackendError::transient(
                "the lock was granted, but its entry was gone before it was replicated",
            ));
        }
        let min = self.min;
        match replies.waited.map_err(failed)? {
            Reply::Number(count) if count >= i64::from(min) => Ok(()),
            Reply::Number(count) => Err(BackendError::transient(format!(
                "the lock was granted, but only {count} of {min} replicas had it within {timeout:?}"
            ))),
            _ => Err(unexpected_reply()),
        }
    }

    /// Well below the default timeout of an operation, which is a fifth of the ttl and 2 s at most.
    fn timeout(&self, ttl: Duration) -> Duration {
        let half = self.deployment.probe_timeout.mul_f64(0.5);
        ttl.mul_f64(0.1).min(half)
    }
}

/// Whether the connection failed before the reply to `WAIT`.
fn is_reply_lost(replies: &Result<Replies, BackendError>) -> bool {
    match replies {
        Ok(replies) => replies
            .waited
            .as_ref()
            .is_err_and(|failure| !failure.is_server_error()),
        Err(error) => error.kind() == BackendErrorKind::Unknown,
    }
}
