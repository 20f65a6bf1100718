//! One node of a cluster, and whether it responds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use lock_core::backend::BackendError;

use crate::connect::endpoint::Address;
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::is_rejected_with;
use crate::errors::server_error::is_cluster_down;
use crate::reply::Replies;
use crate::topology::connection::{ManagedConnection, OpenConnection};
use crate::topology::opening::open_for_request;

/// A node, and its health according to the last requests.
pub(super) struct Node {
    pub(super) address: Address,
    pub(super) connection: Arc<ManagedConnection>,
    /// Whether the last attempt to connect worked and no request has failed since.
    pub(super) connected: AtomicBool,
    /// Whether the last request got no response. Another node may have taken over its slots.
    pub(super) suspect: AtomicBool,
    /// How often the node has lost all its slots, as in a failover.
    pub(super) demotions: AtomicU32,
}

/// How long a caller waits for a connection that is being opened.
#[derive(Clone, Copy)]
pub(super) enum Wait {
    /// As long as a request does.
    Request,
    /// For the whole connect timeout.
    Connect,
}

impl Node {
    pub(super) async fn open(&self, wait: Wait) -> Result<Arc<OpenConnection>, BackendError> {
        let open = match wait {
            Wait::Request => open_for_request(&self.connection).await,
            Wait::Connect => self.connection.open().await,
        };
        self.connected.store(open.is_ok(), Ordering::Relaxed);
        open
    }
}

/// A request to a node that has no response yet. If it never gets one, the node becomes suspect.
pub(super) struct PendingNode<'a> {
    node: &'a Node,
    demotions: u32,
}

impl<'a> PendingNode<'a> {
    pub(super) fn new(node: &'a Node) -> Self {
        let demotions = node.demotions.load(Ordering::Relaxed);
        Self { node, demotions }
    }

    /// Records the result of the request.
    ///
    /// A success on a former primary is treated as a timeout, because the new primary may lack the
    /// change. A node that reports that the cluster is down may be partitioned from it, so it
    /// becomes suspect.
    pub(super) fn finish(self, result: Result<Replies, Failure>) -> Result<Replies, Failure> {
        let mut replies = result.iter().flatten();
        let is_demoted = self.node.demotions.load(Ordering::Relaxed) != self.demotions;
        if is_demoted && replies.clone().any(Result::is_ok) {
            let text = "the cluster node lost its hash slots before the reply arrived";
            return Err(Failure::new(FailureKind::Timeout, text));
        }
        let is_down = replies.any(|reply| is_rejected_with(reply, is_cluster_down));
        let has_responded =
            |failure: &Failure| matches!(failure.kind(), FailureKind::Evicts | FailureKind::Paused);
        if !is_down && result.as_ref().err().is_none_or(has_responded) {
            self.node.suspect.store(false, Ordering::Relaxed);
            std::mem::forget(self);
        }
        result
    }
}

impl Drop for PendingNode<'_> {
    fn drop(&mut self) {
        self.node.suspect.store(true, Ordering::Relaxed);
        self.node.connected.store(false, Ordering::Relaxed);
    }
}
