//! Sending scripts and commands to the servers of a backend.

use std::sync::atomic::Ordering;

use lock_core::backend::kit::boxed;
use lock_core::backend::{AcquireRequest, BackendError, LockKey};

use super::Backend;
use crate::errors::failure::{Failure, after_earlier_copy};
use crate::locks::keys;
use crate::reply::{Replies, Reply};
use crate::scripts::arguments::milliseconds;
use crate::topology::admission::Conditions;
use crate::topology::marker::MarkerUse;
use crate::topology::{Dispatch, Request, Resend};

impl Backend {
    /// Runs a script. Boxed, for callers to whom an allocation does not matter.
    pub(crate) async fn run(&self, request: &Request<'_>) -> Result<Reply, BackendError> {
        let reply = boxed(self.deployment.run(request)).await;
        reply.map_err(|failure| self.request_failed(&failure))
    }

    /// Runs a script whose keys after the first `needed` ones are for the wait queue. While a
    /// cluster migrates the slot, they may be on a different node than the lock. The script then
    /// runs without them.
    pub(super) async fn run_in_order(
        &self,
        request: &Request<'_>,
        needed: usize,
    ) -> Result<Reply, BackendError> {
        let mut reply = self.deployment.run(request).await;
        if let Err(refusal) = &reply
            && self.is_cluster()
            && refusal.is_split()
            && let Some(unordered) = request.with_fewer_keys(needed)
        {
            // Boxed, because it is rare.
            let second = boxed(async move { self.deployment.run(&unordered).await }).await;
            reply = after_earlier_copy(refusal.may_be_resent(), second);
        }
        reply.map_err(|failure| self.request_failed(&failure))
    }

    /// What `request` needs of its server.
    ///
    /// A server that may evict still serves the holders of locks. So it accepts a hand-over, and a
    /// helper key such as the record of a job's success: without that record, the job would run
    /// again.
    pub(super) fn conditions<'a>(&'a self, request: &AcquireRequest<'a>) -> Conditions<'a> {
        let mut conditions = self.conditions_for_new_holder(request.key);
        if !request.observes_pause() {
            conditions.marker = None;
            conditions.allows_eviction |= !request.is_repair;
        }
        conditions
    }

    /// What an attempt needs of its server to give `key` a new holder.
    pub(super) fn conditions_for_new_holder<'a>(&'a self, key: &'a LockKey) -> Conditions<'a> {
        let has_pause = !self.recovery.pause.is_off();
        Conditions {
            key: Some(key),
            allows_eviction: self.allows_eviction,
            marker: has_pause.then(|| MarkerUse::new(&self.recovery)),
        }
    }

    /// Whether a plain `SET` is enough for this attempt: it needs no fencing token, no place in the
    /// wait queue, and no acknowledgement from replicas.
    pub(super) fn can_use_set_nx(&self, request: &AcquireRequest<'_>) -> bool {
        request.tokens == 0
            && !request.waits
            && request.from.is_none()
            && request.at_most == 1
            && self.native.is_none()
            && self.replicas.is_none()
            // The first attempt checks the user's permissions.
            && self.learned.has_permissions.load(Ordering::Relaxed)
    }

    /// Acquires a free lock with `SET NX`, which costs the server a third as much as a script. If
    /// this returns `false`, a script must find out why.
    pub(super) async fn try_set_nx(
        &self,
        request: &AcquireRequest<'_>,
    ) -> Result<bool, BackendError> {
        self.check_key(request.key)?;
        keys::check_prefix(request.key)?;
        let (key, ttl) = (request.key.as_str(), milliseconds(request.ttl));
        let set = [vec!["SET", key, request.owner.expose(), "NX", "PX", &ttl]];
        let set = Request::pipeline(key, &set, Dispatch::Sequential, Resend::AfterIdle)
            .with_conditions(self.conditions(request));
        let reply = self.deployment.send_all(&set).await?.pop();
        self.note_use(request.key, request.ttl);
        Ok(matches!(reply, Some(Ok(Reply::Text(text))) if text == b"OK"))
    }

    /// Sends plain commands that only read to a single server.
    pub(crate) async fn send_reads(&self, commands: &[Vec<&str>]) -> Result<Replies, BackendError> {
        let request = Request::pipeline("", commands, Dispatch::Independent, Resend::AfterIdle);
        self.deployment.send_all(&request).await
    }

    pub(crate) fn request_failed(&self, failure: &Failure) -> BackendError {
        self.deployment.request_failed(failure)
    }
}
