//! Sending scripts and commands to the servers of a backend.

use std::sync::atomic::Ordering;

use lock_core::backend::kit::boxed;
use lock_core::backend::{AcquireRequest, BackendError, LockKey};

use super::Backend;
use crate::errors::failure::{Failure, after_earlier_copy};
use crate::locks::keys;
use crate::reply::Reply;
use crate::scripts::Script;
use crate::scripts::arguments::{argument, milliseconds};
use crate::topology::Dispatch;
use crate::topology::connection::{Attempting, not_sent};

impl Backend {
    /// Runs a script by its digest, and falls back to its source if the server does not know the
    /// digest.
    pub(crate) async fn run(
        &self,
        script: &Script,
        keys: &[&str],
        args: &[&str],
    ) -> Result<Reply, BackendError> {
        let reply = boxed(self.try_run(script, keys, args)).await?;
        reply.map_err(|failure| self.request_failed(&failure))
    }

    /// Like [`run`](Self::run), for callers that can handle a failure. An outer error means that
    /// nothing was sent.
    pub(crate) async fn try_run(
        &self,
        script: &Script,
        keys: &[&str],
        args: &[&str],
    ) -> Result<Result<Reply, Failure>, BackendError> {
        self.try_run_as(script, keys, args, None).await
    }

    /// Like [`try_run`](Self::try_run), for a script that may be an attempt.
    pub(super) async fn try_run_as(
        &self,
        script: &Script,
        keys: &[&str],
        args: &[&str],
        attempting: Option<Attempting<'_>>,
    ) -> Result<Result<Reply, Failure>, BackendError> {
        let count = argument(keys.len());
        let mut command =
            Vec::with_capacity(keys.len().saturating_add(args.len()).saturating_add(3));
        command.extend(["EVALSHA", &script.sha1, &count]);
        command.extend(keys);
        command.extend(args);
        let key = keys.first().copied().unwrap_or_default();
        let mut reply = self
            .deployment
            .send_script(key, &command, attempting)
            .await?;
        if let Err(refusal) = &reply
            && refusal.is_no_script()
        {
            let is_resent = refusal.may_be_resent();
            command.splice(..2, ["EVAL", &script.source]);
            let sent = self.deployment.send_script(key, &command, attempting).await;
            reply = after_refusal(is_resent, sent)?;
        }
        if let (Ok(_), Some(attempting)) = (&reply, attempting) {
            self.note_use(attempting.key);
        }
        Ok(reply.map_err(|failure| failure.about(keys)))
    }

    /// What `request` needs of its server.
    ///
    /// A server that may evict still serves the holders of locks. So it accepts a hand-over, and a
    /// helper key such as the record of a job's success: without that record, the job would run
    /// again.
    pub(super) fn attempting<'a>(&'a self, request: &AcquireRequest<'a>) -> Attempting<'a> {
        let observes_pause = request.observes_pause();
        let serves_holder = !observes_pause && !request.is_repair;
        Attempting {
            allows_eviction: self.allows_eviction || serves_holder,
            ..self.attempting_at(request.key, observes_pause)
        }
    }

    /// What an attempt for `key` needs of its server. Without `observes_pause` it needs no marker.
    pub(super) fn attempting_at<'a>(
        &'a self,
        key: &'a LockKey,
        observes_pause: bool,
    ) -> Attempting<'a> {
        let needs_marker = observes_pause && !self.recovery.pause.is_off();
        Attempting {
            key: Some(key),
            recovery: needs_marker.then_some(&self.recovery),
            marker_slot: None,
            former_slot: None,
            is_resent: false,
            allows_eviction: self.allows_eviction,
            is_native: self.is_native(),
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
            && self.acl_checked.load(Ordering::Relaxed)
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
        let replies = self.deployment.send_all(
            key,
            &set,
            Dispatch::Sequential,
            Some(self.attempting(request)),
        );
        let reply = replies.await?.into_iter().next();
        self.note_use([request.key]);
        Ok(matches!(reply, Some(Ok(Reply::Text(text))) if text == b"OK"))
    }

    /// Sends plain commands that only read to a single server.
    pub(crate) async fn send_plain(
        &self,
        commands: &[Vec<&str>],
    ) -> Result<Vec<Result<Reply, Failure>>, BackendError> {
        self.deployment
            .send_all("", commands, Dispatch::Independent, None)
            .await
    }

    pub(crate) fn request_failed(&self, failure: &Failure) -> BackendError {
        self.deployment.request_failed(failure)
    }
}

/// Adjusts the result of a request that replaces a rejected one. `is_resent` means that the
/// rejection was the reply to a second copy. The first copy may then have been applied, even if
/// nothing was sent this time.
pub(super) fn after_refusal(
    is_resent: bool,
    sent: Result<Result<Reply, Failure>, BackendError>,
) -> Result<Result<Reply, Failure>, BackendError> {
    match sent {
        Err(error) if is_resent => Ok(Err(not_sent(&error).resent())),
        sent => Ok(after_earlier_copy(is_resent, sent?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::errors::failure::FailureKind;
    use crate::errors::request_failed;

    #[test]
    fn a_request_may_have_been_applied_if_the_refusal_answered_a_second_copy() {
        let loading = || Failure::new(FailureKind::ServerError, "LOADING");
        let not_connected = || BackendError::transient("cannot connect to h:1: refused");
        for sent in [Ok(Err(loading())), Err(not_connected())] {
            let failure = after_refusal(true, sent).unwrap().unwrap_err();
            assert!(request_failed(&failure).may_have_been_applied());
        }
        let once = after_refusal(false, Ok(Err(loading()))).unwrap();
        assert!(!once.unwrap_err().may_be_resent());
        assert!(after_refusal(false, Err(not_connected())).is_err());
    }
}
