//! Reading the slot map of a cluster from whichever node responds.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use lock_core::backend::kit::boxed;
use lock_core::backend::{BackendError, BackendErrorKind, Moment};
use tokio::runtime::Handle;

use super::{Cluster, Wait};
use crate::connect::endpoint::{Address, Endpoint};
use crate::errors::{cannot_connect, no_connection_within};
use crate::reply::Reply;
use crate::topology::slots::{self, Range};

impl Cluster {
    /// Reads the slot map and connects to all nodes that have slots, so that later requests need
    /// not wait for that. Skips nodes that do not respond. `name` is used in the error.
    pub(in crate::topology) async fn connect(&self, name: &str) -> Result<(), BackendError> {
        let (template, start) = (&self.info.template, Moment::now());
        let credentials = template.credentials_timeout();
        let limit = template.connect_timeout.saturating_add(credentials);
        let discovered = tokio::time::timeout(limit, boxed(self.discover(Wait::Connect))).await;
        discovered.unwrap_or_else(|_| {
            Err(no_connection_within(name, limit).with_advice(template.scheme_advice()))
        })?;
        let owners = self.slots().owners();
        let connecting = owners.iter().map(|address| {
            let node = self.node(address);
            async move { drop(node.open(Wait::Connect).await) }
        });
        // The other nodes have about the same latency as the first one.
        let took = start.elapsed();
        let patience = took.saturating_add(self.node_patience());
        let patience = patience.min(limit.saturating_sub(took));
        let _ = tokio::time::timeout(patience, join_all(connecting)).await;
        Ok(())
    }

    /// How to connect to each node that has slots, after reading the slot map.
    pub(in crate::topology) async fn owners(&self) -> Result<Vec<Endpoint>, BackendError> {
        boxed(self.discover(Wait::Connect)).await?;
        let owners = self.slots().owners();
        Ok(owners.iter().map(|owner| self.endpoint(owner)).collect())
    }

    /// Reads the slot map from a connected node. If the connected nodes fail or are slow, also
    /// queries all other known nodes.
    async fn discover(&self, wait: Wait) -> Result<(), BackendError> {
        let is_answered = AtomicBool::new(false);
        let mut from_connected = pin!(self.refresh(&is_answered));
        let from_all = async {
            let mut all = self.slots().owners();
            all.extend(self.state().nodes.keys().cloned());
            all.extend(self.info.seeds.iter().cloned());
            all.sort_unstable();
            all.dedup();
            boxed(self.read_slots(&all, wait, &is_answered)).await
        };
        match tokio::time::timeout(self.node_patience(), &mut from_connected).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => from_all.await,
            Err(_) => tokio::select! {
                Ok(()) = from_connected => Ok(()),
                result = from_all => result,
            },
        }
    }

    /// Reads the slot map after a node has failed to respond to a request. If the old map
    /// `has_owner`, the wait is short: the nodes may just be slow, and the request needs its
    /// remaining time.
    pub(super) async fn discover_for_request(&self, has_owner: bool) {
        let limit = if has_owner {
            self.info.template.connection_wait
        } else {
            Duration::MAX
        };
        match tokio::time::timeout(limit, boxed(self.discover(Wait::Request))).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.state().discovery_failure = Some(error.into()),
            Err(_) => self.refresh_in_background(),
        }
    }

    /// Reads the slot map in the background if it is old. The request does not wait for that.
    pub(super) fn refresh_if_old(&self) {
        if self.slots().begin_refresh() {
            self.refresh_in_background();
        }
    }

    fn refresh_in_background(&self) {
        if let (Some(cluster), Ok(runtime)) = (self.this.upgrade(), Handle::try_current()) {
            runtime.spawn(boxed(async move {
                drop(cluster.refresh(&AtomicBool::new(false)).await)
            }));
        }
    }

    /// Reads the slot map from a connected node.
    async fn refresh(&self, is_answered: &AtomicBool) -> Result<(), BackendError> {
        let connected: Vec<_> = {
            let mut state = self.state();
            state.refreshed = Some(Moment::now());
            let nodes = state.nodes.values();
            let connected = nodes.filter(|node| node.connected.load(Ordering::Relaxed));
            connected.map(|node| node.address.clone()).collect()
        };
        boxed(self.read_slots(&connected, Wait::Request, is_answered)).await
    }

    /// How long a request waits for one node before it tries the others.
    pub(super) fn node_patience(&self) -> Duration {
        self.info.template.connection_wait.mul_f64(0.3)
    }

    /// Replaces the slot map, and drops all nodes except the seeds and those that have slots.
    fn replace_slots(&self, ranges: Vec<Range>, reply: &Reply) {
        let has_failed_over = self.slots().replace_primaries(reply);
        let former_owners = self.slots().owners();
        let mut state = self.state();
        state.discovery_failure = None;
        state.nodes.retain(|address, node| {
            let has_slots = ranges.iter().any(|(_, _, owner)| owner == address);
            if has_failed_over && !has_slots && former_owners.contains(address) {
                node.demotions.fetch_add(1, Ordering::Relaxed);
                node.connection.forget_markers();
            }
            has_slots || self.info.seeds.contains(address)
        });
        for node in state.nodes.values() {
            node.suspect.store(false, Ordering::Relaxed);
        }
        drop(state);
        self.slots().replace(ranges);
    }

    /// Uses the slot map of the first of these nodes that responds, and then sets `is_answered`.
    pub(super) async fn read_slots(
        &self,
        nodes: &[Address],
        wait: Wait,
        is_answered: &AtomicBool,
    ) -> Result<(), BackendError> {
        let asked = nodes
            .iter()
            .map(|address| boxed(self.read_slots_from(address, wait, is_answered)));
        let mut answers: FuturesUnordered<_> = asked.collect();
        let mut errors = Vec::new();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok((ranges, reply)) => {
                    is_answered.store(true, Ordering::Relaxed);
                    self.replace_slots(ranges, &reply);
                    return Ok(());
                }
                Err(error) => errors.push(error),
            }
        }
        // Wrong credentials or TLS settings affect all nodes, so report them first. Next, prefer a
        // transient error: a node that is down may come back, even if another seed failed
        // permanently, for example because it is not a cluster node.
        let decisive = errors.into_iter().max_by_key(|error| {
            let is_transient = error.kind() == BackendErrorKind::Transient;
            (error.known_cause().is_some(), is_transient)
        });
        Err(decisive.unwrap_or_else(|| BackendError::transient("no node of the cluster is known")))
    }

    async fn read_slots_from(
        &self,
        address: &Address,
        wait: Wait,
        is_answered: &AtomicBool,
    ) -> Result<(Vec<Range>, Reply), BackendError> {
        let node = self.node(address);
        let open = node.open(wait).await?;
        // Requests wait for this, so it must also detect unresponsive connections.
        let sent = node
            .connection
            .send_optional(&open, &["CLUSTER", "SLOTS"], is_answered);
        let reply = sent.await;
        let reply = reply.map_err(|failure| cannot_connect(&address.to_string(), &failure))?;
        match slots::parse_ranges(&reply, address) {
            Some(ranges) if !ranges.is_empty() => Ok((ranges, reply)),
            Some(_) => Err(BackendError::transient(
                "the cluster has no slots yet, or its nodes have no host names (`cluster-announce-hostname`)",
            )),
            None => Err(BackendError::transient("unexpected reply to CLUSTER SLOTS")),
        }
    }
}
