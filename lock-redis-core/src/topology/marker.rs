//! The marker of the recovery pause: its key, the request that updates it, and the reply.
//!
//! Each prefix has a marker on each primary. `lua/marker.lua` merges into it what a backend
//! remembers, so one request both reports a loss and learns of the reports of others.
//! [`RecoveryPause`] decides.

use std::collections::HashMap;
use std::fmt::Display;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::kit::{RecoveryPause, ServerHistory, lock};
use lock_core::backend::{BackendErrorKind, LockKey, Moment};

use super::facts::{Eviction, Facts, Identity};
use super::slots::tag_in_slot;
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::server_error::{is_refusal, kind_if_not_applied, without_script_position};
use crate::reply::Reply;
use crate::scripts;
use crate::scripts::arguments::milliseconds;

/// A backend's setting, and the servers that it has seen. Clones share that memory.
#[derive(Debug, Clone)]
pub(crate) struct Recovery {
    pub(crate) pause: RecoveryPause,
    /// By the key of the marker.
    seen: Arc<Mutex<HashMap<String, (Identity, Moment)>>>,
}

/// Whether the recovery pause protects the locks of one prefix on one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coverage {
    Covered(ServerHistory),
    /// It does not, for this reason.
    NotCovered(&'static str),
    /// The marker is on another node at present, because its slot is migrating or has moved.
    Moving,
}

/// The marker of one prefix on one primary.
pub(super) struct Marker {
    pub(super) key: String,
    /// The key under which the backend has seen the server, if a migration has changed that key.
    former_key: Option<String>,
    recovery: Recovery,
    is_in_cluster: bool,
}

/// Identifies a marker: its prefix, and in a cluster its slot.
pub(crate) type MarkerId = (PrefixId, Option<u16>);

/// Identifies a prefix, without an allocation for each attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PrefixId(u64);

impl PrefixId {
    pub(crate) fn of(key: &LockKey) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(key.prefix()))
    }
}

impl Recovery {
    pub(crate) fn new(pause: RecoveryPause) -> Self {
        Self {
            pause,
            seen: Arc::default(),
        }
    }
}

impl Coverage {
    pub(super) const NATIVE: Self = Self::NotCovered("native commands cannot update the marker");
    pub(super) const DENIED: Self = Self::NotCovered(
        "the user may not write its marker, which is under the prefix of `with_prefix` or --prefix",
    );
    pub(super) const UNSTABLE: Self =
        Self::NotCovered("it reports another identity on each connection");
    pub(super) const SHARDED: Self =
        Self::NotCovered("it leads to several servers, and only one of them has the marker");
}

impl Marker {
    /// In a cluster, `slot` is the primary's lowest slot, which its replica has after a failover. A
    /// prefix with a hash tag keeps its marker in the slot of its locks.
    pub(super) fn new(
        prefix: &str,
        [slot, former_slot]: [Option<u16>; 2],
        recovery: &Recovery,
    ) -> Self {
        let is_tagged = LockKey::__hash_tag(prefix).is_some();
        let key = |slot: Option<u16>| {
            let tag = slot.filter(|_| !is_tagged).map_or(0, tag_in_slot);
            marker_key(prefix, tag)
        };
        Self {
            key: key(slot),
            former_key: former_slot.map(Some).map(key),
            recovery: recovery.clone(),
            is_in_cluster: slot.is_some(),
        }
    }

    pub(super) const fn pause(&self) -> RecoveryPause {
        self.recovery.pause
    }

    /// The command that updates the marker, and returns the facts about the server.
    pub(super) fn command(&self) -> Vec<String> {
        let lifetime = milliseconds(RecoveryPause::MARKER_LIFETIME);
        let command = ["EVAL", &scripts::MARKER.source, "1", &self.key, &lifetime];
        let mut command = Vec::from(command.map(str::to_owned));
        let seen = lock(&self.recovery.seen);
        let former = || seen.get(self.former_key.as_ref()?);
        if let Some((identity, at)) = seen.get(&self.key).or_else(former) {
            let age = milliseconds(at.elapsed());
            command.extend([identity.to_string(), identity.replid.clone(), age]);
        }
        command
    }

    /// Interprets the reply to [`command`](Self::command), and remembers the server. Fails if the
    /// server rejects writes for now: it would reject the attempt too, and the report must follow.
    pub(super) fn read(&self, facts: &Facts, reply: &Reply) -> Result<Coverage, Failure> {
        let values = reply.after_word("info").unwrap_or_default();
        match (&facts.identity, values) {
            (_, [_, Reply::Text(error)]) => {
                let error = String::from_utf8_lossy(error);
                let error = without_script_position(&error);
                if is_refusal(error) && kind_if_not_applied(error) == BackendErrorKind::Transient {
                    return Err(Failure::new(FailureKind::ServerError, error));
                }
                Ok(Coverage::DENIED)
            }
            (
                Some(identity),
                [
                    _,
                    Reply::Number(first_seen),
                    Reply::Number(previous_use),
                    Reply::Text(previous_replid),
                ],
            ) => {
                self.remember(identity);
                let age = |age: i64| u64::try_from(age).ok().map(Duration::from_millis);
                let history = ServerHistory {
                    first_seen: age(*first_seen).unwrap_or_default(),
                    previous_use: age(*previous_use),
                    // The server rounds its start and the present time down to seconds.
                    restart: facts.uptime.map(|time| time.saturating_sub(ROUNDING)),
                    promotion: identity.is_promoted().then_some(Duration::ZERO),
                };
                Ok(Coverage::Covered(if self.is_in_cluster {
                    let is_successor = identity.replid2.as_bytes() == previous_replid;
                    since_node_is_up(without_migration(history, is_successor))
                } else {
                    history
                }))
            }
            _ if facts.eviction == Eviction::Denied => {
                Ok(Coverage::NotCovered("the user lacks the permission +info"))
            }
            _ => Ok(Coverage::NotCovered("it does not report its identity")),
        }
    }

    fn remember(&self, identity: &Identity) {
        let recent = self.recovery.pause.recent_use();
        let mut seen = lock(&self.recovery.seen);
        prune(&mut seen, |(_, at)| at.elapsed() < recent);
        seen.insert(self.key.clone(), (identity.clone(), Moment::now()));
    }
}

/// The key of a marker. Unless the prefix has a hash tag, `tag` selects the key's server.
pub(super) fn marker_key(prefix: &str, tag: impl Display) -> String {
    format!("{prefix}{{{tag}}}:fencelock:tag:recovery")
}

/// How far the uptime can exceed the time since the start.
const ROUNDING: Duration = Duration::from_secs(1);

/// How long a primary of a cluster rejects all keys after its start (`CLUSTER_WRITABLE_DELAY`).
const NODE_START_DELAY: Duration = Duration::from_secs(2);

/// Counts a node's restart from the end of [`NODE_START_DELAY`], because no holder can report
/// earlier.
fn since_node_is_up(history: ServerHistory) -> ServerHistory {
    let time_up = |uptime: Duration| uptime.saturating_sub(NODE_START_DELAY);
    ServerHistory {
        restart: history.restart.map(time_up),
        ..history
    }
}

/// In a cluster, a marker also changes its server when its slot migrates, which loses nothing. So a
/// promotion counts only if the node `is_successor` of the marker's last server, and a start only
/// if it follows that server's last use.
fn without_migration(history: ServerHistory, is_successor: bool) -> ServerHistory {
    let follows_last_use = |uptime: &Duration| {
        let previous_use = history.previous_use;
        previous_use.is_none_or(|age| *uptime <= age.saturating_add(ROUNDING))
    };
    ServerHistory {
        restart: history.restart.filter(follows_last_use),
        promotion: history.promotion.filter(|_| is_successor),
        ..history
    }
}

/// Removes the values that are not `needed`, but only when an insertion would grow the map. An
/// application may have a prefix for each of its customers.
pub(super) fn prune<K: Eq + Hash, V>(map: &mut HashMap<K, V>, needed: impl Fn(&V) -> bool) {
    if map.len() == map.capacity() {
        map.retain(|_, value| needed(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::slot;

    #[test]
    fn a_marker_is_reserved_begins_with_its_prefix_and_is_in_its_slot() {
        let recovery = Recovery::new(RecoveryPause::OFF);
        for prefix in ["", "shop:", "a}"] {
            for wanted in [0, 1, 5461, 16383] {
                let key = Marker::new(prefix, [Some(wanted), None], &recovery).key;
                assert_eq!(slot(&key), wanted, "{key}");
                assert!(key.starts_with(prefix) && LockKey::new(&key).is_err());
            }
        }
        let [first, second] =
            [1, 2].map(|slot| Marker::new("{shop}:", [Some(slot), None], &recovery).key);
        assert_eq!((slot(&first), &first), (slot("shop"), &second));
    }

    #[test]
    fn a_holder_reports_the_server_that_it_has_seen_under_a_former_slot() {
        let recovery = Recovery::new(RecoveryPause::OFF);
        let identity = Identity {
            run_id: "old".to_owned(),
            replid: "1".to_owned(),
            replid2: "0".to_owned(),
        };
        Marker::new("", [Some(0), None], &recovery).remember(&identity);
        let reports = |slots| {
            let command = Marker::new("", slots, &recovery).command();
            command.contains(&identity.to_string())
        };
        assert!(reports([Some(10), Some(0)]));
        assert!(!reports([Some(10), None]));
    }

    #[test]
    fn a_marker_that_has_migrated_shows_no_loss() {
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        let history = |restart, promotion| ServerHistory {
            first_seen: Duration::ZERO,
            previous_use: seconds(5),
            restart,
            promotion,
        };
        let both = history(seconds(4), seconds(0));
        assert_eq!(without_migration(both, true), both);
        let new_node = history(seconds(10), seconds(0));
        assert_eq!(without_migration(new_node, false), history(None, None));
    }
}
