//! Decides whether the server behind one connection may grant a new lock. It does no I/O.
//!
//! The invariant: **an attempt is sent only if the server has reported on the same connection, less
//! than a minute ago, nothing that forbids it.** A fact that the server hides forbids nothing.
//!
//! Renewals and releases are not subject to this decision, so it never costs a held lock.

use std::collections::HashMap;
use std::time::Duration;

use lock_core::backend::kit::{Pause, RecoveryPause};
use lock_core::backend::{LockKey, Moment};

use super::facts::{Eviction, Facts, Identity};
use super::marker::{Coverage, MarkerUse};
use super::memory::{MarkerId, PrefixId, prune};

/// How long facts admit attempts. A server's settings and role can change while its connections
/// stay open. Each inspection also refreshes the marker.
const MAX_AGE: Duration = RecoveryPause::REFRESH_INTERVAL;

/// How long facts refuse attempts, so that a corrected setting takes effect soon.
const MAX_REFUSAL_AGE: Duration = Duration::from_secs(1);

/// What an attempt requires of its server. No attempt accepts a replica.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Conditions<'a> {
    /// The attempt's first lock. All its locks have one prefix. `None` while the backend connects.
    pub(crate) key: Option<&'a LockKey>,
    pub(crate) allows_eviction: bool,
    /// `None` if no recovery pause delays the attempt.
    pub(crate) marker: Option<MarkerUse<'a>>,
}

impl Conditions<'_> {
    /// The marker that the attempt needs.
    pub(crate) fn marker_id(&self) -> Option<MarkerId> {
        let slot = self.marker?.slot;
        Some((PrefixId::of(self.key?.prefix()), slot))
    }

    /// Returns the conditions for a node of a cluster whose marker is in `slot`.
    pub(super) fn with_marker_slot(self, slot: Option<u16>) -> Self {
        Self {
            marker: self.marker.map(|marker| MarkerUse { slot, ..marker }),
            ..self
        }
    }
}

/// The result of one inspection.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) facts: Facts,
    /// `None` if the inspection was not for a marker.
    pub(crate) coverage: Option<Coverage>,
    pub(crate) times: Times,
}

/// When an inspection has happened. The server has read its clock between the two moments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    pub(crate) sent: Moment,
    pub(crate) received: Moment,
    /// The server's clock, as the time since 1970, if the inspection has updated a marker.
    pub(crate) on_server: Option<Duration>,
}

/// What the server has last reported on a connection, and the time of each reply.
#[derive(Default)]
pub(super) struct Admission {
    facts: Option<(Facts, Moment)>,
    markers: HashMap<MarkerId, (Coverage, Times)>,
}

#[derive(Debug, Clone)]
pub(super) enum Decision {
    Serve,
    /// The server may have lost a held lock.
    Pause(Pause),
    /// The primary may have granted the same lock.
    RefuseReplica,
    /// The server may delete a held lock under this policy.
    RefuseEviction(String),
}

impl Admission {
    pub(super) fn record(&mut self, marker: Option<MarkerId>, report: &Report) {
        let now = report.times.received;
        self.facts = Some((report.facts.clone(), now));
        if let Some((marker, coverage)) = marker.zip(report.coverage) {
            prune(&mut self.markers, |(_, times)| {
                times.received.until(&now) < MAX_AGE
            });
            self.markers.insert(marker, (coverage, report.times));
        }
    }

    /// Makes the next attempt of each prefix read its marker.
    pub(super) fn forget_markers(&mut self) {
        self.markers.clear();
    }

    /// The identity of the server, unless it may have changed since the last update of a marker.
    pub(super) fn identity(&self) -> Option<&Identity> {
        let (facts, _) = self.facts.as_ref().filter(|_| !self.markers.is_empty())?;
        facts.identity.as_ref()
    }

    /// The last update of `marker`.
    pub(super) fn marker(&self, marker: MarkerId) -> Option<(Coverage, Times)> {
        self.markers.get(&marker).copied()
    }

    /// Returns `None` if the server must be inspected first.
    pub(super) fn decide(&self, conditions: Conditions<'_>, now: &Moment) -> Option<Decision> {
        let (facts, reported) = self.facts.as_ref()?;
        // A marker is never newer than the facts, because each inspection reads them.
        let (coverage, reported) = match conditions.marker_id() {
            Some(marker) => {
                let (coverage, times) = self.markers.get(&marker)?;
                (Some(*coverage), &times.received)
            }
            None => (None, reported),
        };
        let decision = Decision::new(facts, coverage, reported, conditions);
        let max_age = match &decision {
            Decision::Serve => MAX_AGE,
            // A holder may have reported meanwhile, so the end of a pause admits nothing.
            Decision::Pause(pause) => pause.end.left(reported).min(MAX_REFUSAL_AGE),
            _ => MAX_REFUSAL_AGE,
        };
        (reported.until(now) < max_age).then_some(decision)
    }
}

impl Decision {
    pub(super) fn new(
        facts: &Facts,
        coverage: Option<Coverage>,
        reported: &Moment,
        conditions: Conditions<'_>,
    ) -> Self {
        match (&facts.eviction, coverage, conditions.marker) {
            _ if facts.is_replica => Self::RefuseReplica,
            (Eviction::Policy(policy), ..) if !conditions.allows_eviction => {
                Self::RefuseEviction(policy.clone())
            }
            (_, Some(Coverage::Covered(history)), Some(marker)) => {
                let pause = marker.recovery.pause.decide(&history, reported);
                pause.map_or(Self::Serve, Self::Pause)
            }
            _ => Self::Serve,
        }
    }
}

#[cfg(test)]
mod tests {
    use lock_core::backend::kit::ServerHistory;
    use tokio::time::advance;

    use super::*;
    use crate::topology::memory::Recovery;

    const CONNECTING: Conditions<'static> = Conditions {
        key: None,
        allows_eviction: false,
        marker: None,
    };

    fn report(facts: Facts, coverage: Option<Coverage>) -> Report {
        Report {
            facts,
            coverage,
            times: Times {
                sent: Moment::now(),
                received: Moment::now(),
                on_server: None,
            },
        }
    }

    fn decide(admission: &Admission, conditions: Conditions<'_>) -> &'static str {
        match admission.decide(conditions, &Moment::now()) {
            None => "inspect",
            Some(Decision::Serve) => "serve",
            Some(Decision::Pause(_)) => "pause",
            Some(Decision::RefuseReplica) => "replica",
            Some(Decision::RefuseEviction(_)) => "eviction",
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_decision_lasts_a_minute_and_a_refusal_a_second() {
        let evicts = Facts {
            eviction: Eviction::Policy("allkeys-lru".to_owned()),
            ..Facts::default()
        };
        let replica = Facts {
            is_replica: true,
            ..evicts.clone()
        };
        for (facts, allows_eviction, expected, seconds) in [
            (Facts::default(), false, "serve", 60),
            (evicts.clone(), true, "serve", 60),
            (evicts, false, "eviction", 1),
            (replica, true, "replica", 1),
        ] {
            let conditions = Conditions {
                allows_eviction,
                ..CONNECTING
            };
            let mut admission = Admission::default();
            assert_eq!(decide(&admission, conditions), "inspect");
            admission.record(None, &report(facts, None));
            for expected in [expected, "inspect"] {
                advance(Duration::from_secs(seconds).mul_f64(0.6)).await;
                assert_eq!(decide(&admission, conditions), expected);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_applies_to_new_holders_of_one_prefix_and_ends_with_an_inspection() {
        let recovery = Recovery::new(RecoveryPause::new(Duration::from_secs(30)));
        let keys = ["a:", "b:"].map(|prefix| LockKey::with_prefix(prefix, "lock").unwrap());
        let [paused, other] = keys.each_ref().map(|key| Conditions {
            key: Some(key),
            marker: Some(MarkerUse::new(&recovery)),
            ..CONNECTING
        });
        let exempt = Conditions {
            marker: None,
            ..paused
        };
        let nearly_over = Coverage::Covered(ServerHistory {
            previous_use: Some(Duration::from_secs(40)),
            restart: Some(Duration::from_millis(29_900)),
            ..ServerHistory::default()
        });
        let mut admission = Admission::default();
        let report = report(Facts::default(), Some(nearly_over));
        admission.record(paused.marker_id(), &report);
        let decisions =
            |admission: &Admission| [paused, exempt, other].map(|a| decide(admission, a));
        assert_eq!(decisions(&admission), ["pause", "serve", "inspect"]);
        let migrated = paused.with_marker_slot(Some(10));
        assert_eq!(decide(&admission, migrated), "inspect");
        advance(Duration::from_millis(100)).await;
        assert_eq!(decisions(&admission), ["inspect", "serve", "inspect"]);
        let marker = paused.marker_id().unwrap();
        assert!(admission.marker(marker).is_some());
        admission.forget_markers();
        assert!(admission.marker(marker).is_none());
    }
}
