//! The marker of the recovery pause: its key, the request that updates it, and the reply.
//!
//! Each prefix has a marker on each primary. `lua/marker.lua` merges into it what a backend
//! remembers, so one request both reports a loss and learns of the reports of others.
//! [`RecoveryPause`] decides.

use std::fmt::Display;
use std::time::Duration;

use lock_core::backend::kit::{RecoveryPause, ServerHistory};
use lock_core::backend::{BackendErrorKind, LockKey};

use super::facts::{Eviction, Facts, Identity};
use super::memory::{MarkerId, PrefixId, Recovery};
use super::slots::tag_in_slot;
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::server_error::{is_refusal, kind_if_not_applied, without_script_position};
use crate::reply::Reply;
use crate::scripts;
use crate::scripts::arguments::milliseconds;

/// Whether the recovery pause protects the locks of one prefix on one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coverage {
    Covered(ServerHistory),
    /// It does not, for this reason.
    NotCovered(&'static str),
    /// The marker is on another node at present, because its slot is migrating or has moved.
    Moving,
}

/// Where an attempt finds the marker of the recovery pause.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MarkerUse<'a> {
    pub(crate) recovery: &'a Recovery,
    /// The marker's slot, which a cluster sets for each node that it sends the attempt to.
    pub(crate) slot: Option<u16>,
    /// Its slot at a holder's last use, which a migration may have changed since.
    pub(crate) former_slot: Option<u16>,
    /// Whether the request only asks what an attempt would find.
    pub(crate) only_reads: bool,
}

impl<'a> MarkerUse<'a> {
    pub(crate) const fn new(recovery: &'a Recovery) -> Self {
        Self {
            recovery,
            slot: None,
            former_slot: None,
            only_reads: false,
        }
    }
}

/// The marker of one prefix on one primary.
pub(super) struct Marker {
    pub(super) key: String,
    pub(super) id: MarkerId,
    /// The ID under which the backend has seen the server, if a migration has changed it.
    former_id: Option<MarkerId>,
    pub(super) recovery: Recovery,
    only_reads: bool,
}

/// The reply to the update of some markers.
pub(super) struct Updated {
    /// The server's clock, as the time since 1970.
    pub(super) server_time: Option<Duration>,
    /// For each marker.
    pub(super) coverage: Vec<Coverage>,
}

impl Coverage {
    pub(super) const NATIVE: Self = Self::NotCovered("native commands cannot update the marker");
    pub(super) const DENIED: Self = Self::NotCovered(
        "the user may not write its marker, which is under the prefix of `with_prefix` or --prefix",
    );
    pub(super) const UNSTABLE: Self =
        Self::NotCovered("it reports another identity on each connection");
    pub(super) const PROXY: Self =
        Self::NotCovered("it is a proxy such as twemproxy, whose marker could be on any shard");
    pub(super) const SHARDED: Self =
        Self::NotCovered("it leads to several servers, and only one of them has the marker");
}

impl Marker {
    /// In a cluster, `slot` is the primary's lowest slot, which its replica has after a failover. A
    /// prefix with a hash tag keeps its marker in the slot of its locks.
    pub(super) fn new(prefix: &str, at: MarkerUse<'_>) -> Self {
        let is_tagged = LockKey::__hash_tag(prefix).is_some();
        let tag = at.slot.filter(|_| !is_tagged).map_or(0, tag_in_slot);
        let prefix_id = PrefixId::of(prefix);
        Self {
            key: marker_key(prefix, tag),
            id: (prefix_id, at.slot),
            former_id: at.former_slot.map(|slot| (prefix_id, Some(slot))),
            recovery: at.recovery.clone(),
            only_reads: at.only_reads,
        }
    }

    /// The command that updates `markers`, and returns the facts about the server.
    pub(super) fn command(markers: &[Self]) -> Vec<String> {
        let count = markers.len().to_string();
        let mut command = vec!["EVAL".to_owned(), scripts::MARKER.source.clone(), count];
        command.extend(markers.iter().map(|marker| marker.key.clone()));
        command.push(if markers.iter().any(|marker| marker.only_reads) {
            String::new()
        } else {
            milliseconds(RecoveryPause::MARKER_LIFETIME)
        });
        for marker in markers {
            let former = || marker.recovery.last_server(marker.former_id?);
            command.extend(
                match marker.recovery.last_server(marker.id).or_else(former) {
                    Some((identity, age)) => {
                        [identity.to_string(), identity.replid, milliseconds(age)]
                    }
                    None => <[String; 3]>::default(),
                },
            );
        }
        command
    }

    /// Interprets the reply to [`command`](Self::command). Fails if the server rejects writes for
    /// now: it would reject the attempt too, and the report must follow.
    pub(super) fn read_all(
        markers: &[Self],
        facts: &Facts,
        reply: &Reply,
    ) -> Result<Updated, Failure> {
        if let (Some(identity), Some([_, Reply::Number(now), results @ ..])) =
            (&facts.identity, reply.after_word("info"))
            && results.len() == markers.len()
        {
            let results = markers.iter().zip(results);
            let coverage = results.map(|(marker, result)| marker.read(facts, identity, result));
            return Ok(Updated {
                server_time: from_millis(*now),
                coverage: coverage.collect::<Result<_, _>>()?,
            });
        }
        let reason = if facts.eviction == Eviction::Denied {
            "the user lacks the permission +info"
        } else {
            "it does not report its identity"
        };
        Ok(Updated {
            server_time: None,
            coverage: vec![Coverage::NotCovered(reason); markers.len()],
        })
    }

    fn read(
        &self,
        facts: &Facts,
        identity: &Identity,
        result: &Reply,
    ) -> Result<Coverage, Failure> {
        let values = match result {
            Reply::Text(error) => return coverage_after(&String::from_utf8_lossy(error)),
            Reply::List(values) => &values[..],
            _ => &[],
        };
        let [
            Reply::Number(first_seen),
            Reply::Number(previous_use),
            Reply::Text(previous_replid),
        ] = values
        else {
            return Ok(Coverage::DENIED);
        };
        let mut history = ServerHistory {
            first_seen: from_millis(*first_seen).unwrap_or_default(),
            previous_use: from_millis(*previous_use),
            // The server rounds its start and the present time down to seconds.
            restart: facts.uptime.map(|time| time.saturating_sub(ROUNDING)),
            promotion: identity.is_promoted().then_some(Duration::ZERO),
        };
        let (_, slot) = self.id;
        if slot.is_some() {
            let is_successor = identity.replid2.as_bytes() == previous_replid;
            history = since_node_is_up(without_migration(history, is_successor));
        } else if history.previous_use.is_some() {
            // The former server may have run on after this one's start, as in a rolling update or
            // a change in DNS. So only the first sight dates the replacement.
            history.promotion = Some(Duration::ZERO);
        }
        Ok(Coverage::Covered(history))
    }
}

/// Interprets the `error` of a command for a marker.
fn coverage_after(error: &str) -> Result<Coverage, Failure> {
    let error = without_script_position(error);
    if is_refusal(error) && kind_if_not_applied(error) == BackendErrorKind::Transient {
        return Err(Failure::new(FailureKind::ServerError, error));
    }
    Ok(Coverage::DENIED)
}

/// `None` for a negative number.
fn from_millis(millis: i64) -> Option<Duration> {
    u64::try_from(millis).ok().map(Duration::from_millis)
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::driver::Connection;
    use crate::fake_server::FakeServer;
    use crate::topology::slot;

    fn marker(prefix: &str, [slot, former_slot]: [Option<u16>; 2], recovery: &Recovery) -> Marker {
        let at = MarkerUse {
            slot,
            former_slot,
            ..MarkerUse::new(recovery)
        };
        Marker::new(prefix, at)
    }

    #[test]
    fn a_marker_is_reserved_begins_with_its_prefix_and_is_in_its_slot() {
        let recovery = Recovery::new(RecoveryPause::OFF);
        for prefix in ["", "shop:", "a}"] {
            for wanted in [0, 1, 5461, 16383] {
                let key = marker(prefix, [Some(wanted), None], &recovery).key;
                assert_eq!(slot(&key), wanted, "{key}");
                assert!(key.starts_with(prefix) && LockKey::new(&key).is_err());
            }
        }
        let [first, second] =
            [1, 2].map(|slot| marker("{shop}:", [Some(slot), None], &recovery).key);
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
        let connection: Arc<dyn Connection> = Arc::new(FakeServer::default());
        let id = marker("", [Some(0), None], &recovery).id;
        recovery.remember(id, Some(&identity), &connection);
        let reports = |slots| {
            let command = Marker::command(&[marker("", slots, &recovery)]);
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
