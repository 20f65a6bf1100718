//! What a backend remembers of the server behind each marker, on all its connections.
//!
//! A new server may have lost the markers, and then learns of its predecessor only from this.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use lock_core::backend::Moment;
use lock_core::backend::kit::{RecoveryPause, Sighting, lock};

use super::facts::Identity;
use crate::driver::Connection;

/// Identifies a marker: its prefix, and in a cluster its slot.
pub(crate) type MarkerId = (PrefixId, Option<u16>);

/// Identifies a prefix, without an allocation for each attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PrefixId(pub(crate) u64);

impl PrefixId {
    pub(crate) fn of(prefix: &str) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(prefix))
    }
}

/// A backend's setting, and the servers that it has seen. Clones share that memory.
#[derive(Debug, Clone)]
pub(crate) struct Recovery {
    pub(crate) pause: RecoveryPause,
    memory: Arc<Mutex<Memory>>,
}

#[derive(Debug, Default)]
struct Memory {
    markers: HashMap<MarkerId, Seen>,
    /// Whether a marker has got another server, and the holders do not know that yet.
    has_other_server: bool,
}

/// The last update of a marker.
#[derive(Debug)]
struct Seen {
    /// The last server that the pause has covered. A failed update must not erase it, because the
    /// next server learns of its predecessor only from this.
    identity: Option<Identity>,
    /// Whether the pause covers the server of the last update.
    is_covered: bool,
    at: Moment,
    connection: Weak<dyn Connection>,
}

/// What shows that a marker's server is still the same.
pub(super) enum Evidence<'a> {
    /// The server behind the watcher's own connection has this identity.
    Identity(&'a Identity),
    /// The connection of the last update is still open. It may belong to a runtime that is blocked,
    /// and has not noticed a restart.
    OpenConnection,
    Nothing,
}

impl Recovery {
    pub(crate) fn new(pause: RecoveryPause) -> Self {
        Self {
            pause,
            memory: Arc::default(),
        }
    }

    /// Records that `connection` has updated a marker on the server with this `identity`, or has
    /// found that the pause does not cover the server.
    pub(super) fn remember(
        &self,
        marker: MarkerId,
        identity: Option<&Identity>,
        connection: &Arc<dyn Connection>,
    ) {
        let recent = self.pause.recent_use();
        let mut memory = lock(&self.memory);
        prune(&mut memory.markers, |seen| seen.at.elapsed() < recent);
        let before = memory
            .markers
            .remove(&marker)
            .and_then(|seen| seen.identity);
        if let (Some(before), Some(identity)) = (&before, identity) {
            memory.has_other_server |= !before.is_same_server(identity);
        }
        let seen = Seen {
            identity: identity.cloned().or(before),
            is_covered: identity.is_some(),
            at: Moment::now(),
            connection: Arc::downgrade(connection),
        };
        memory.markers.insert(marker, seen);
    }

    /// The server on which `marker` was last updated, and the age of that update.
    pub(super) fn last_server(&self, marker: MarkerId) -> Option<(Identity, Duration)> {
        let memory = lock(&self.memory);
        let seen = memory.markers.get(&marker)?;
        Some((seen.identity.clone()?, seen.at.elapsed()))
    }

    /// Whether `marker` needs an update: its server may be new, or it is one refresh interval
    /// behind `last_use`.
    pub(super) fn is_due(
        &self,
        marker: MarkerId,
        last_use: &Moment,
        evidence: &Evidence<'_>,
    ) -> bool {
        let memory = lock(&self.memory);
        let Some(seen) = memory.markers.get(&marker) else {
            return true;
        };
        let Some(identity) = &seen.identity else {
            return false;
        };
        // A server that has rejected the update would reject it again on the same connection.
        let evidence = if seen.is_covered {
            evidence
        } else {
            &Evidence::OpenConnection
        };
        let is_same_server = match evidence {
            Evidence::Identity(present) => identity.is_same_server(present),
            Evidence::OpenConnection => seen
                .connection
                .upgrade()
                .is_some_and(|open| !open.is_closed()),
            Evidence::Nothing => false,
        };
        !is_same_server || seen.at.until(last_use) >= RecoveryPause::REFRESH_INTERVAL
    }

    /// Whether [`take_sighting`](Self::take_sighting) would report another server.
    pub(crate) fn has_sighting(&self) -> bool {
        lock(&self.memory).has_other_server
    }

    /// Whether a marker has got another server since the last call.
    pub(crate) fn take_sighting(&self) -> Sighting {
        if std::mem::take(&mut lock(&self.memory).has_other_server) {
            Sighting::OtherServer
        } else {
            Sighting::SameServer
        }
    }
}

/// Removes the values that are not `needed`, but only when an insertion would grow the map. An
/// application may have a prefix for each of its customers.
pub(super) fn prune<K: Eq + Hash, V>(map: &mut HashMap<K, V>, needed: impl Fn(&V) -> bool) {
    if map.len() == map.capacity() {
        map.retain(|_, value| needed(value));
    }
}
