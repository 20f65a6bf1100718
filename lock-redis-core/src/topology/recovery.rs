//! Updates the markers of the recovery pause without an attempt: for a holder, and for an operator.

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::backend::kit::boxed;
use lock_core::backend::{BackendError, LockKey, Moment};

use super::admission::{Conditions, Report};
use super::connection::facts_command;
use super::facts::Facts;
use super::marker::{Coverage, MarkerId, PrefixId, marker_key};
use super::opening::open_for_request;
use super::request::Transmission;
use super::server::Server;
use super::{Deployment, Link, Topology, slot};

impl Deployment {
    /// Identifies the marker that covers `key`.
    pub(crate) fn marker_of(&self, key: &LockKey) -> MarkerId {
        let marker_slot = match &self.topology {
            Topology::Server(_) => None,
            Topology::Cluster(info) => info.marker_slot(slot(key.as_str())),
        };
        (PrefixId::of(key), marker_slot)
    }

    /// Updates the marker of the attempt's key if the connection has closed or is new, or if the
    /// marker is a minute behind `last_use`. Otherwise this sends nothing. A failure is left to the
    /// next call, and the renewals report it.
    pub(crate) async fn record_use(&self, conditions: Conditions<'_>, last_use: &Moment) {
        let (Ok(link), Some(key)) = (self.link(), conditions.key) else {
            return;
        };
        let prefix = PrefixId::of(key);
        match &*link {
            Link::Server(server) => {
                if !server.has_recorded((prefix, None), last_use)
                    && let Ok(open) = boxed(open_for_request(server)).await
                {
                    drop(boxed(server.admit(&open, conditions, Transmission::default())).await);
                }
            }
            Link::Cluster(cluster) => {
                let slot = slot(key.as_str());
                if !cluster.has_recorded(slot, prefix, last_use) {
                    drop(boxed(cluster.admit(slot, conditions)).await);
                }
            }
        }
    }

    /// Inspects the marker of each primary. Returns the name of each with its report.
    pub(crate) async fn inspect_markers(
        &self,
        conditions: Conditions<'_>,
    ) -> Vec<Result<(String, Report), BackendError>> {
        let mut markers = match self.link().as_deref() {
            Ok(Link::Server(server)) => vec![(Arc::clone(server), None)],
            Ok(Link::Cluster(cluster)) => cluster.markers(),
            Err(error) => return vec![Err(error.clone())],
        };
        // A prefix with a hash tag has all its locks on one primary.
        let is_tagged = |key: &&LockKey| LockKey::__hash_tag(key.prefix()).is_some();
        if let Some(key) = conditions.key.filter(is_tagged) {
            let (_, wanted) = self.marker_of(key);
            markers.retain(|(_, marker_slot)| *marker_slot == wanted);
        }
        let reports = markers.into_iter().map(|(server, marker_slot)| async move {
            let conditions = conditions.with_marker_slot(marker_slot);
            let open = server.open().await?;
            let report = server
                .inspect(&open, conditions, Transmission::default())
                .await;
            let mut report = report.map_err(|failure| self.request_failed(&failure))?;
            if let (Some(Coverage::Covered(_)), Some(key), None) =
                (report.coverage, conditions.key, marker_slot)
                && self.is_sharded(server.server(), key.prefix()).await?
            {
                report.coverage = Some(Coverage::SHARDED);
            }
            Ok((server.server().to_string(), report))
        });
        join_all(reports.map(boxed)).await
    }

    /// Whether the keys of `prefix` lead to several servers, as behind a sharding proxy. This uses
    /// a connection of its own, where a shard that hangs delays no other request.
    async fn is_sharded(&self, server: &Server, prefix: &str) -> Result<bool, BackendError> {
        // The hash of twemproxy sends tags that differ only in their last digit to one server.
        let tags = (0_u32..).step_by(1_234_567).take(16);
        let keys = Vec::from_iter(tags.map(|tag| marker_key(prefix, tag)));
        let commands = Vec::from_iter(keys.iter().map(|key| facts_command(Some(key), false)));
        let ((connection, _), _switch) = boxed(server.connect()).await?;
        let replies = connection.send_all(&commands).await;
        let mut run_ids = HashSet::new();
        for reply in replies.map_err(|failure| self.request_failed(&failure))? {
            match reply {
                Ok(reply) => {
                    let identity = Facts::from_reply(&reply).and_then(|facts| facts.identity);
                    run_ids.extend(identity.map(|identity| identity.run_id));
                }
                // A shard that hangs gives no reply, and one that is down gives the proxy's error.
                Err(failure) if !failure.is_server_error() || failure.is_unknown_error() => {
                    return Err(self.request_failed(&failure));
                }
                Err(_) => {}
            }
        }
        Ok(run_ids.len() > 1)
    }
}
