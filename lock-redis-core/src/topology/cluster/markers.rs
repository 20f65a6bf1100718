//! Which marker of the recovery pause belongs to a node: the one in its lowest slot.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use lock_core::backend::BackendError;
use lock_core::backend::kit::{boxed, lock};

use super::node::{Node, PendingNode, Wait};
use super::{Cluster, ClusterInfo};
use crate::errors::failure::Failure;
use crate::reply::Reply;
use crate::topology::admission::Conditions;
use crate::topology::connection::ManagedConnection;
use crate::topology::request::Transmission;

impl ClusterInfo {
    /// The slot of the marker on the node that has `slot`, as far as the map knows.
    pub(in crate::topology) fn marker_slot(&self, slot: u16) -> Option<u16> {
        let slots = lock(&self.slots);
        slots.lowest_slot(slots.owner(slot)?)
    }
}

impl Cluster {
    /// Returns `conditions` with the marker of `node`. A node that only imports its first slot has
    /// no marker, and has lost no lock.
    pub(super) async fn with_marker<'a>(
        &self,
        mut conditions: Conditions<'a>,
        node: &Node,
        is_asking: bool,
    ) -> Result<Conditions<'a>, BackendError> {
        if conditions.marker.is_none() {
            return Ok(conditions);
        }
        let mut marker_slot = self.slots().lowest_slot(&node.address);
        if marker_slot.is_none() && !is_asking {
            // Boxed, because it is rare.
            marker_slot = boxed(self.ask_for_lowest_slot(node)).await?;
        }
        conditions.marker = marker_slot.and(conditions.marker);
        Ok(conditions.with_marker_slot(marker_slot))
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

    /// Inspects the node that has `slot`. After a failure, the next call reads the slot map first.
    pub(in crate::topology) async fn admit(
        &self,
        slot: u16,
        conditions: Conditions<'_>,
    ) -> Result<(), Failure> {
        let node = self.node(&self.owner(slot).await?);
        let conditions = self.with_marker(conditions, &node, false).await?;
        let pending = PendingNode::new(&node);
        let open = node.open(Wait::Request).await?;
        let admitted = node
            .connection
            .admit(&open, conditions, Transmission::default());
        let admitted = admitted.await.map(|()| Reply::Nil);
        if let Err(failure) = &admitted {
            self.read_redirection(failure, &node);
        }
        match admitted {
            Err(failure) if !failure.is_server_error() => pending.finish(Err(failure)),
            reply => pending.finish(Ok(vec![reply])),
        }
        .map(drop)
    }
}
