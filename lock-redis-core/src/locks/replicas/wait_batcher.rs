//! Batches of grants that share a `WAIT` on one connection.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::BackendError;
use lock_core::backend::kit::Batches;
use tokio::sync::watch;

use super::Granted;
use crate::errors::failure::Failure;
use crate::errors::unexpected_reply;
use crate::reply::Reply;
use crate::scripts;
use crate::topology::{self, Deployment, Dispatch, Resend};

/// How many grants share one `WAIT`. The server runs their writes in about ten milliseconds.
const MAX_GRANTS: usize = 1000;

/// The grants of one runtime that wait for the replicas of one server.
///
/// One batch is in flight: the write of each grant, and then one `WAIT`. Grants that arrive
/// meanwhile form the next batch. A task sends the batch, so dropping a grant's future does not
/// affect the others.
pub(super) struct WaitBatcher {
    min: u16,
    deployment: Arc<Deployment>,
    /// Grouped by [`Request::redirected_slot`].
    batches: Batches<Option<u16>, Request, Replies>,
    /// The timeout of the latest `WAIT`, which is the longest one of its grants.
    current_timeout: watch::Sender<Duration>,
}

/// A grant, and how to send its write.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) grant: Arc<Granted>,
    pub(super) timeout: Duration,
    /// Set after the server did not know the script.
    pub(super) sends_source: bool,
    /// Set after a node has redirected the write. Only a batch of one slot can follow a
    /// redirection, because its `WAIT` must go to the same node as all its writes.
    pub(super) redirected_slot: Option<u16>,
}

/// The replies to the write of one grant, and to the `WAIT` after it.
pub(super) struct Replies {
    pub(super) written: Result<Reply, Failure>,
    pub(super) waited: Result<Reply, Failure>,
}

impl WaitBatcher {
    pub(super) fn new(min: u16, deployment: Arc<Deployment>) -> Self {
        Self {
            min,
            deployment,
            batches: Batches::new(MAX_GRANTS).with_max_in_flight(1),
            current_timeout: watch::Sender::default(),
        }
    }

    /// Sends `request` in the next batch.
    pub(super) async fn send(self: Arc<Self>, request: Request) -> Result<Replies, BackendError> {
        let timeout = request.timeout;
        let group = request.redirected_slot;
        let Some(replies) = self.batches.join(group, request, &self, Self::send_batch) else {
            return Err(BackendError::transient("the runtime has shut down"));
        };
        tokio::select! {
            biased;
            replies = replies => replies,
            () = self.blocked_for(timeout) => Err(BackendError::transient(format!(
                "the lock was granted, but fewer than {} replicas had it within {timeout:?}",
                self.min
            ))),
        }
    }

    /// Returns when a `WAIT` with a longer timeout has blocked the connection for `timeout`.
    ///
    /// The server enforces the timeout of all other `WAIT`s. A client-side timer would also count
    /// the login and the round trip, and would reject every grant on a slow server.
    async fn blocked_for(&self, timeout: Duration) {
        let mut current = self.current_timeout.subscribe();
        // Both waits fail only if the sender is dropped, and it is a field of `self`.
        loop {
            let _ = current.wait_for(|current| *current > timeout).await;
            let next_batch = tokio::time::timeout(timeout, current.changed());
            if next_batch.await.is_err() {
                return;
            }
        }
    }

    async fn send_batch(
        self: Arc<Self>,
        redirected_slot: Option<u16>,
        requests: Vec<Request>,
    ) -> Vec<Result<Replies, BackendError>> {
        let dispatch = match redirected_slot {
            Some(_) => Dispatch::SameNode,
            None => Dispatch::Direct,
        };
        match self.write_and_wait(&requests, dispatch).await {
            Ok(replies) => replies.into_iter().map(Ok).collect(),
            Err(error) => requests.iter().map(|_| Err(error.clone())).collect(),
        }
    }

    async fn write_and_wait(
        &self,
        requests: &[Request],
        dispatch: Dispatch,
    ) -> Result<Vec<Replies>, BackendError> {
        let Some(longest) = requests.iter().max_by_key(|request| request.timeout) else {
            return Ok(Vec::new());
        };
        self.current_timeout.send_replace(longest.timeout);
        let milliseconds = longest.timeout.as_millis().max(1).to_string();
        let min = self.min.to_string();

        // The first `EVAL` loads the script for the writes after it.
        let loader = requests.iter().position(|request| request.sends_source);
        let writes = requests.iter().enumerate();
        let writes = writes.map(|(index, request)| write(&request.grant, Some(index) == loader));
        let commands: Vec<_> = writes.chain([vec!["WAIT", &min, &milliseconds]]).collect();
        let key = longest.grant.key.as_str();
        let request = topology::Request::pipeline(key, &commands, dispatch, Resend::AfterIdle);
        let mut replies = self.deployment.send_all(&request).await?;

        let waited = replies.pop().filter(|_| replies.len() == requests.len());
        let waited = waited.ok_or_else(unexpected_reply)?;
        let with_wait = |written| Replies {
            written,
            waited: waited.clone(),
        };
        Ok(replies.into_iter().map(with_wait).collect())
    }
}

/// The command that checks the entry of `grant`, and writes to the replication stream.
fn write(grant: &Granted, sends_source: bool) -> Vec<&str> {
    let script = &*scripts::SETTLE;
    let (name, script) = if sends_source {
        ("EVAL", &script.source)
    } else {
        ("EVALSHA", &script.sha1)
    };
    let key = grant.key.as_str();
    vec![name, script, "2", key, &grant.fence, grant.owner.expose()]
}
