//! Which marker of the recovery pause belongs to a node: the one in its lowest slot.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use lock_core::backend::kit::{boxed, lock};
use lock_core::backend::{BackendError, Moment};

use super::node::{Node, PendingNode, Wait};
use super::{Cluster, ClusterInfo};
use crate::errors::failure::Failure;
use crate::reply::Reply;
use crate::topology::connection::{Attempting, ManagedConnection, not_sent};
use crate::topology::marker::PrefixId;

impl ClusterInfo {
    /// The slot of the marker on the node that has `slot`, as far as the map knows.
    pub(in crate::topology) fn marker_slot(&self, slot: u16) -> Option<u16> {
        let slots = lock(&self.slots);
        slots.lowest_slot(slots.owner(slot)?)
    }
}

impl Cluster {
    /// Returns `attempting` with the marker of `node`. A node that only imports its first slot has
    /// no marker, and has lost no lock.
    pub(super) async fn with_marker<'a>(
        &self,
        attempting: Option<Attempting<'a>>,
        node: &Node,
        is_asking: bool,
    ) -> Result<Option<Attempting<'a>>, Failure> {
        let Some(attempting) = attempting.filter(|attempting| attempting.recovery.is_some()) else {
            return Ok(attempting);
        };
        let mut marker_slot = self.slots().lowest_slot(&node.address);
        if marker_slot.is_none() && !is_asking {
            // Boxed, because it is rare.
            let slot = boxed(self.ask_for_lowest_slot(node)).await;
            marker_slot = slot.map_err(|error| not_sent(&error))?;
        }
        Ok(Some(Attempting {
            marker_slot,
            recovery: marker_slot.and(attempting.recovery),
            ..attempting
        }))
    }

    /// Reads the slot map from a node that is known only from `MOVED`, as after a failover. The
    /// other nodes may not know of that yet.
    async fn ask_for_lowest_slot(&self, node: &Node) -> Result<Option<u16>, BackendError> {
        let _discovering = self.discovering.lock().await;
        if self.slots().lowest_slot(&node.address).is_none() {
            let nodes = std::slice::from_ref(&node.address);
            let is_answered = AtomicBool::new(false);
            self.read_slots(nodes, Wait::Request, &is_answered).await?;
        }
        Ok(self.slots().lowest_slot(&node.address))
    }

    /// The connection to each node that has slots, and the slot of its marker.
    pub(in crate::topology) fn markers(&self) -> Vec<(Arc<ManagedConnection>, Option<u16>)> {
        let owners = self.slots().owners();
        let markers = owners.iter().filter_map(|address| {
            let slot = self.slots().lowest_slot(address)?;
            Some((Arc::clone(&self.node(address).connection), Some(slot)))
        });
        markers.collect()
    }

    /// See [`ManagedConnection::has_recorded`], for the node that has `slot`.
    pub(in crate::topology) fn has_recorded(
        &self,
        slot: u16,
        prefix: PrefixId,
        last_use: &Moment,
    ) -> bool {
        let owner = self.slots().owner(slot).cloned();
        let marker = (prefix, self.info.marker_slot(slot));
        owner.is_some_and(|owner| self.node(&owner).connection.has_recorded(marker, last_use))
    }

    /// Inspects the node that has `slot`. After a failure, the next call reads the slot map first.
    pub(in crate::topology) async fn admit(
        &self,
        slot: u16,
        attempting: Attempting<'_>,
    ) -> Result<(), Failure> {
        let (node, _) = self.follow(slot, None).await?;
        let marked = self.with_marker(Some(attempting), &node, false).await?;
        let pending = PendingNode::new(&node);
        let open = node.open(Wait::Request).await;
        let open = open.map_err(|error| not_sent(&error))?;
        let attempting = marked.unwrap_or(attempting);
        let admitted = node.connection.admit(&open, attempting, false).await;
        if let Err(failure) = &admitted {
            self.read_redirection(failure, &node);
        }
        pending.finish(admitted.map(|()| Reply::Nil)).map(drop)
    }
}
