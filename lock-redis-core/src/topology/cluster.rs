//! Sending commands to the nodes of a cluster, over one connection to each node.
//!
//! This replaces the cluster support of the client libraries. Their implementation resends
//! requests, lets one unresponsive node delay requests to the others, and can separate `ASKING`
//! from its command. As a result, a held lock could be granted again while its slot migrates.

mod discovery;
mod markers;
mod node;
mod routing;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use lock_core::backend::Moment;
use lock_core::backend::kit::{boxed, lock};

use self::node::{Node, Wait};
pub(crate) use self::routing::MAX_REDIRECTIONS;
use super::connection::ManagedConnection;
use super::no_owner;
use super::server::Server;
use super::slots::{self, Redirection, SlotMap};
use crate::connect::endpoint::{Address, Endpoint};
use crate::errors::failure::Failure;
use crate::errors::no_connection_within;

/// The slot map is read again at most this often, however many requests fail.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// What all runtimes share about a cluster.
pub(super) struct ClusterInfo {
    /// The nodes that the application configured.
    pub(super) seeds: Vec<Address>,
    /// How to connect to each node.
    pub(super) template: Endpoint,
    /// Shared, so that each runtime learns from the others where a slot is.
    pub(super) slots: Mutex<SlotMap>,
}

/// The connections of one runtime to the nodes of a cluster.
pub(crate) struct Cluster {
    /// For a task that reads the slot map.
    this: Weak<Self>,
    info: Arc<ClusterInfo>,
    state: Mutex<State>,
    /// Held while the slot map is read for a request. Other requests wait for the same result.
    discovering: tokio::sync::Mutex<()>,
}

struct State {
    nodes: HashMap<Address, Arc<Node>>,
    refreshed: Option<Moment>,
    /// Why the last request could not read the slot map. Requests that arrive within
    /// [`MIN_REFRESH_INTERVAL`] report this too.
    discovery_failure: Option<Failure>,
}

impl Cluster {
    pub(super) fn new(info: Arc<ClusterInfo>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            info,
            state: Mutex::new(State {
                nodes: HashMap::new(),
                refreshed: None,
                discovery_failure: None,
            }),
            discovering: tokio::sync::Mutex::default(),
        })
    }

    /// How to connect to the node at `address`.
    fn endpoint(&self, address: &Address) -> Endpoint {
        self.info.template.at(address.clone())
    }

    /// Returns the node that serves `slot`. If that node has stopped responding, the slot map is
    /// first read from the other nodes.
    pub(super) async fn owner(&self, slot: u16) -> Result<Address, Failure> {
        let known = || {
            let owner = self.slots().owner(slot)?.clone();
            let is_suspect = |node: &Arc<Node>| node.suspect.load(Ordering::Relaxed);
            let suspect = self.state().nodes.get(&owner).is_some_and(is_suspect);
            Some((owner, suspect))
        };
        if let Some((owner, false)) = known() {
            self.refresh_if_old();
            return Ok(owner);
        }
        let patience = match known() {
            // If no node responds, the old map may still be correct.
            Some(_) => self.node_patience(),
            None => self.info.template.request_wait(),
        };
        let discovering = tokio::time::timeout(patience, self.discovering.lock()).await;
        if let Some((owner, false)) = known() {
            return Ok(owner);
        }
        let refreshed = self.state().refreshed;
        if discovering.is_ok()
            && refreshed.is_none_or(|refreshed| refreshed.elapsed() > MIN_REFRESH_INTERVAL)
        {
            boxed(self.discover_for_request(known().is_some())).await;
        }
        known().map(|(owner, _)| owner).ok_or_else(|| {
            if discovering.is_err() {
                return no_connection_within("the cluster", patience).into();
            }
            let failure = self.state().discovery_failure.clone();
            failure.unwrap_or_else(|| no_owner(slot))
        })
    }

    /// Returns the redirection in a reply of the node `from`, if there is one. A permanent
    /// redirection updates the slot map.
    fn read_redirection(&self, failure: &Failure, from: &Node) -> Option<Redirection> {
        let redirection = slots::parse_redirection(failure, &from.address)?;
        self.remember(&redirection);
        if !redirection.asking {
            // Either node may have changed its role without closing the connection.
            from.connection.forget_markers();
            self.node(&redirection.to).connection.forget_markers();
        }
        Some(redirection)
    }

    /// Updates the slot map if the slot has moved permanently.
    pub(super) fn remember(&self, redirection: &Redirection) {
        if let (false, Some(slot)) = (redirection.asking, redirection.slot) {
            self.slots().set_owner(slot, &redirection.to);
        }
    }

    fn node(&self, address: &Address) -> Arc<Node> {
        let mut state = self.state();
        let node = state.nodes.entry(address.clone()).or_insert_with(|| {
            let server = Server::Endpoint(Box::new(self.endpoint(address)));
            Arc::new(Node {
                address: address.clone(),
                connection: ManagedConnection::new(server),
                connected: AtomicBool::new(false),
                suspect: AtomicBool::new(false),
                demotions: AtomicU32::new(0),
            })
        });
        Arc::clone(node)
    }

    /// The connections to the nodes that have slots.
    pub(super) fn primaries(&self) -> Vec<Arc<ManagedConnection>> {
        let owners = self.slots().owners();
        let nodes = owners.iter().map(|address| self.node(address));
        nodes.map(|node| Arc::clone(&node.connection)).collect()
    }

    /// The connection to the node that has `slot`, according to the slot map.
    pub(super) fn primary_of(&self, slot: u16) -> Option<Arc<ManagedConnection>> {
        let owner = self.slots().owner(slot)?.clone();
        Some(Arc::clone(&self.node(&owner).connection))
    }

    pub(super) fn slots(&self) -> MutexGuard<'_, SlotMap> {
        lock(&self.info.slots)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}
