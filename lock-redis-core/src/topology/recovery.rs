//! Uses the markers of the recovery pause without an attempt: for a holder, and for an operator.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use lock_core::backend::kit::{MarkerActivity, RecoveryPause, boxed};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, Moment};

use super::admission::{Conditions, Report};
use super::connection::{ManagedConnection, facts_command};
use super::facts::{Facts, Identity};
use super::marker::{Coverage, Marker, MarkerUse, marker_key};
use super::memory::{Evidence, MarkerId, PrefixId, Recovery};
use super::opening::open_for_request;
use super::request::Transmission;
use super::server::Server;
use super::{Deployment, Link, Topology, slot};
use crate::errors::failure::{Failure, FailureKind};

/// A primary, and in a cluster the slot of its markers.
type Primary = (Arc<ManagedConnection>, Option<u16>);

/// How many markers one request updates. It blocks the server for a few milliseconds.
const MAX_MARKERS: usize = 500;

/// With more markers than that, looking at each one twice a second would cost more than all
/// renewals. While their server stays the same, they only need a refresh, which can be this late.
const SCAN_INTERVAL: Duration = Duration::from_secs(RecoveryPause::REFRESH_INTERVAL.as_secs() / 12);

/// A pass over many markers, after which none was left to update.
pub(crate) struct Scan {
    /// One of their locks, which leads to their server.
    key: LockKey,
    identity: Identity,
    at: Moment,
}

impl Deployment {
    /// Identifies the marker that covers `key`.
    pub(crate) fn marker_of(&self, key: &LockKey) -> MarkerId {
        let marker_slot = match &self.topology {
            Topology::Server(_) => None,
            Topology::Cluster(info) => info.marker_slot(slot(key.as_str())),
        };
        (PrefixId::of(key.prefix()), marker_slot)
    }

    /// The connection to the server that has `key`, as far as the slot map knows.
    pub(super) fn server_of(&self, key: &LockKey) -> Option<Arc<ManagedConnection>> {
        match &*self.link().ok()? {
            Link::Server(server) => Some(Arc::clone(server)),
            Link::Cluster(cluster) => cluster.primary_of(slot(key.as_str())),
        }
    }

    /// See [`WatchedServer::report`](lock_core::backend::kit::WatchedServer::report). `at` has the
    /// slot that the markers had at their last use. Returns a scan that can replace the next calls.
    pub(crate) async fn report(
        &self,
        markers: &[MarkerActivity],
        at: MarkerUse<'_>,
        is_held: bool,
    ) -> Option<Scan> {
        let key = &markers.first()?.key;
        let identity = self.identity_at(key);
        let due = self.due_markers(markers, at, is_held);
        self.update_all(&due, at, is_held).await;
        if markers.len() <= MAX_MARKERS || !self.due_markers(due, at, is_held).is_empty() {
            return None;
        }
        Some(Scan {
            key: key.clone(),
            identity: identity?,
            at: Moment::now(),
        })
    }

    /// Whether `scan` is recent, and the connection still leads to its server. This does no I/O.
    pub(crate) fn is_current(&self, scan: &Scan) -> bool {
        let identity = self.identity_at(&scan.key);
        scan.at.elapsed() < SCAN_INTERVAL
            && identity.is_some_and(|identity| identity.is_same_server(&scan.identity))
    }

    fn identity_at(&self, key: &LockKey) -> Option<Identity> {
        self.server_of(key)?.identity()
    }

    /// Updates the `due` markers, unless the server is not available.
    async fn update_all(&self, due: &[&MarkerActivity], at: MarkerUse<'_>, is_held: bool) {
        // The first updates show whether the server is there, whether it is a new one, and whether
        // it accepts several markers in one request.
        let mut count = 1;
        let mut waiting = due;
        while !waiting.is_empty() {
            let some = waiting.split_off(..count.min(waiting.len()));
            count = count.saturating_mul(4).min(MAX_MARKERS);
            let some = self.due_markers(some.into_iter().flatten().copied(), at, is_held);
            self.update_together(&some, at).await;
            let rest = self.due_markers(some, at, is_held);
            let updates = rest
                .iter()
                .map(|marker| boxed(self.update_marker(&marker.key, at)));
            if join_all(updates).await.contains(&false) {
                return;
            }
        }
    }

    /// Returns those of `markers` that need an update. This does no I/O.
    fn due_markers<'a>(
        &self,
        markers: impl IntoIterator<Item = &'a MarkerActivity>,
        at: MarkerUse<'_>,
        is_held: bool,
    ) -> Vec<&'a MarkerActivity> {
        // Nearly all markers have one server, so read its identity once.
        let mut identities = HashMap::new();
        let mut due = Vec::new();
        for marker in markers {
            let id @ (_, slot) = self.marker_of(&marker.key);
            let identity = || self.identity_at(&marker.key);
            let evidence = match identities.entry(slot).or_insert_with(identity) {
                Some(identity) => Evidence::Identity(identity),
                None if is_held => Evidence::Nothing,
                // A client that holds no lock opens no further connection.
                None => Evidence::OpenConnection,
            };
            if at.recovery.is_due(id, &marker.last_use, &evidence) {
                due.push(marker);
            }
        }
        due
    }

    /// Updates the marker of `key`. Returns `false` if the server is not available.
    async fn update_marker(&self, key: &LockKey, at: MarkerUse<'_>) -> bool {
        let conditions = Conditions {
            key: Some(key),
            allows_eviction: true,
            marker: Some(at),
        };
        let admitted: Result<(), Failure> = boxed(async {
            match &*self.link()? {
                Link::Server(server) => {
                    let open = open_for_request(server).await?;
                    server
                        .admit(&open, conditions, Transmission::default())
                        .await
                }
                Link::Cluster(cluster) => cluster.admit(slot(key.as_str()), conditions).await,
            }
        })
        .await;
        admitted.err().is_none_or(|failure| match failure.kind() {
            FailureKind::Paused => true,
            // The user may lack the permission for only this key.
            FailureKind::ServerError => {
                self.request_failed(&failure).kind() == BackendErrorKind::Permanent
            }
            _ => false,
        })
    }

    /// Updates those of `markers` with one request that are in the slot of the first.
    async fn update_together(&self, markers: &[&MarkerActivity], at: MarkerUse<'_>) {
        let keys = markers.iter().map(|marker| &marker.key);
        let keys = Vec::from_iter(keys.filter(|key| LockKey::__hash_tag(key.prefix()).is_none()));
        let [first, _, ..] = keys[..] else {
            return;
        };
        let (_, slot) = self.marker_of(first);
        if self.keeps_keys_together()
            && slot.is_some() == self.is_cluster()
            && let Some(server) = self.server_of(first)
        {
            let keys = keys.iter().filter(|key| self.marker_of(key).1 == slot);
            let markers = keys.map(|key| Marker::new(key.prefix(), MarkerUse { slot, ..at }));
            server.update_markers(&Vec::from_iter(markers)).await;
        }
    }

    /// The server of `key`, or with `is_whole_prefix` each primary that has locks of its prefix.
    fn primaries(
        &self,
        key: &LockKey,
        is_whole_prefix: bool,
    ) -> Result<Vec<Primary>, BackendError> {
        let mut primaries = match &*self.link()? {
            Link::Server(server) => vec![(Arc::clone(server), None)],
            Link::Cluster(cluster) => cluster.markers(),
        };
        // A prefix with a hash tag has all its locks on one primary.
        if !is_whole_prefix || LockKey::__hash_tag(key.prefix()).is_some() {
            let (_, wanted) = self.marker_of(key);
            primaries.retain(|(_, marker_slot)| *marker_slot == wanted);
        }
        Ok(primaries)
    }

    /// Returns the rest of the longest pause on the [primaries](Self::primaries) of `key`.
    ///
    /// It writes no marker. An operator may reach a server before the holders can, and must not
    /// begin the wait for their reports.
    pub(crate) async fn read_pause(
        &self,
        key: &LockKey,
        is_whole_prefix: bool,
        setting: RecoveryPause,
    ) -> Result<Option<Duration>, BackendError> {
        self.connect().await?;
        // With a memory of its own, so that this backend's holders still report to the server.
        let recovery = &Recovery::new(setting);
        let primaries = self.primaries(key, is_whole_prefix)?.into_iter();
        let pauses = primaries.map(|(server, slot)| async move {
            let marker = MarkerUse {
                slot,
                only_reads: true,
                ..MarkerUse::new(recovery)
            };
            let conditions = Conditions {
                key: Some(key),
                allows_eviction: true,
                marker: Some(marker),
            };
            let open = server.open().await?;
            let report = server.probe(&open, conditions).await;
            let report = report.map_err(|failure| self.request_failed(&failure))?;
            let Some(Coverage::Covered(history)) = report.coverage else {
                return Ok(None);
            };
            let pause = setting.decide(&history, &report.times.received);
            Ok(pause.and_then(|pause| pause.recovery_left()))
        });
        let pauses: Result<Vec<_>, BackendError> = try_join_all(pauses.map(boxed)).await;
        Ok(pauses?.into_iter().flatten().max())
    }

    /// Inspects the markers of the prefix of `key`. Returns each primary's name with its report.
    pub(crate) async fn inspect_markers(
        &self,
        key: &LockKey,
        conditions: Conditions<'_>,
    ) -> Vec<Result<(String, Report), BackendError>> {
        let markers = match self.primaries(key, true) {
            Ok(primaries) => primaries,
            Err(error) => return vec![Err(error)],
        };
        let reports = markers.into_iter().map(|(server, marker_slot)| async move {
            let conditions = conditions.with_marker_slot(marker_slot);
            let open = server.open().await?;
            let report = server
                .inspect(&open, conditions, Transmission::default())
                .await;
            let mut report = report.map_err(|failure| self.request_failed(&failure))?;
            if let (Some(Coverage::Covered(_)), None) = (report.coverage, marker_slot)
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
