//! Waiting until replicas have a grant.
//!
//! `WAIT` waits for what was written over its own connection, and blocks that connection. So it has
//! one of its own, and a small write in front of it, which replicas receive after the grant.

use std::time::Duration;

use lock_core::{BackendError, Ownership};

use crate::driver::Client;
use crate::errors::failure::Failure;
use crate::errors::unexpected_reply;
use crate::locks::script_reply::ScriptReply;
use crate::locks::scripts;
use crate::reply::Reply;
use crate::topology::{Deployment, Dispatch};

/// How many replicas must have a grant, and separate connections to wait for them.
pub(crate) struct Replicas<C: Client> {
    min: u16,
    deployment: Deployment<C>,
}

/// A grant that replicas must have.
pub(crate) struct Granted<'a> {
    pub(crate) key: &'a str,
    pub(crate) fence: &'a str,
    pub(crate) owner: &'a str,
    pub(crate) ttl: Duration,
}

impl<C: Client> Replicas<C> {
    /// `deployment` has connections of its own.
    pub(crate) const fn new(min: u16, deployment: Deployment<C>) -> Self {
        Self { min, deployment }
    }

    /// Returns when enough replicas have the grant. If this fails, the lock must be released.
    pub(crate) async fn wait_for(&self, grant: &Granted<'_>) -> Result<(), BackendError> {
        let timeout = self.timeout(grant.ttl);
        let milliseconds = timeout.as_millis().max(1).to_string();
        let min = self.min.to_string();
        let commands = |name, script| {
            let write = [name, script, "2", grant.key, grant.fence, grant.owner];
            [write.to_vec(), vec!["WAIT", &min, &milliseconds]]
        };
        let script = &*scripts::SETTLE;
        let by_digest = commands("EVALSHA", &script.sha1);
        let mut replies = self.send(grant.key, &by_digest).await?;
        if matches!(replies.first(), Some(Err(failure)) if failure.is_no_script()) {
            let by_source = commands("EVAL", &script.source);
            replies = self.send(grant.key, &by_source).await?;
        }
        let mut replies = replies.into_iter();
        let (Some(written), Some(waited)) = (replies.next(), replies.next()) else {
            return Err(unexpected_reply());
        };
        let failed = |failure: Failure| self.deployment.request_failed(&failure);
        let written = written.map_err(failed)?;
        if ScriptReply::parse(&written, grant.fence)?.ownership()? != Ownership::Held {
            return Err(BackendError::transient(
                "the lock was granted, but its entry was gone before a replica had it",
            ));
        }
        match waited.map_err(failed)? {
            Reply::Number(count) if count >= i64::from(self.min) => Ok(()),
            Reply::Number(count) => Err(BackendError::transient(format!(
                "the lock was granted, but only {count} of {min} replicas had it within {timeout:?}"
            ))),
            _ => Err(unexpected_reply()),
        }
    }

    async fn send(
        &self,
        key: &str,
        commands: &[Vec<&str>],
    ) -> Result<Vec<Result<Reply, Failure>>, BackendError> {
        let sent = self.deployment.send_all(key, commands, Dispatch::SameNode);
        sent.await
    }

    /// Well below the default timeout of an operation, which is a fifth of the ttl and 2 s at most.
    fn timeout(&self, ttl: Duration) -> Duration {
        let half = self.deployment.probe_timeout.mul_f64(0.5);
        ttl.mul_f64(0.1).min(half)
    }
}
