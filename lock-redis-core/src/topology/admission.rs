//! Decides whether the server behind one connection may grant a new lock. It does no I/O.
//!
//! The invariant: **an attempt is sent only if the server has reported on the same connection, less
//! than a minute ago, nothing that forbids it.** A fact that the server hides forbids nothing.
//!
//! Renewals and releases are not subject to this decision, so it never costs a held lock.

use std::collections::HashMap;
use std::time::Duration;

use lock_core::backend::Moment;
use lock_core::backend::kit::{Pause, RecoveryPause};

use super::connection::Attempting;
use super::facts::{Eviction, Facts};
use super::marker::{Coverage, MarkerId, prune};

/// How long facts admit attempts. A server's settings and role can change while its connections
/// stay open. Each inspection also refreshes the marker.
const MAX_AGE: Duration = RecoveryPause::REFRESH_INTERVAL;

/// How long facts refuse attempts, so that a corrected setting takes effect soon.
const MAX_REFUSAL_AGE: Duration = Duration::from_secs(1);

/// The result of one inspection.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) facts: Facts,
    /// `None` if the inspection was not for a marker.
    pub(crate) coverage: Option<Coverage>,
    pub(crate) received: Moment,
}

/// What the server has last reported on a connection, and the time of each reply.
#[derive(Default)]
pub(super) struct Admission {
    facts: Option<(Facts, Moment)>,
    markers: HashMap<MarkerId, (Coverage, Moment)>,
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
        let now = report.received;
        self.facts = Some((report.facts.clone(), now));
        if let Some((marker, coverage)) = marker.zip(report.coverage) {
            prune(&mut self.markers, |(_, at)| at.until(&now) < MAX_AGE);
            self.markers.insert(marker, (coverage, now));
        }
    }

    /// Makes the next attempt of each prefix read its marker.
    pub(super) fn forget_markers(&mut self) {
        self.markers.clear();
    }

    /// Whether `marker` was updated less than one refresh interval before `last_use`.
    pub(super) fn has_recorded(&self, marker: MarkerId, last_use: &Moment) -> bool {
        let recorded = self.markers.get(&marker);
        recorded.is_some_and(|(_, at)| at.until(last_use) < MAX_AGE)
    }

    /// Returns `None` if the server must be inspected first.
    pub(super) fn decide(&self, attempting: Attempting<'_>, now: &Moment) -> Option<Decision> {
        let (facts, reported) = self.facts.as_ref()?;
        // A marker is never newer than the facts, because each inspection reads them.
        let (coverage, reported) = match attempting.marker() {
            Some(marker) => {
                let (coverage, reported) = self.markers.get(&marker)?;
                (Some(*coverage), reported)
            }
            None => (None, reported),
        };
        let decision = Decision::new(facts, coverage, reported, attempting);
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
        attempting: Attempting<'_>,
    ) -> Self {
        match (&facts.eviction, coverage, attempting.recovery) {
            _ if facts.is_replica => Self::RefuseReplica,
            (Eviction::Policy(policy), ..) if !attempting.allows_eviction => {
                Self::RefuseEviction(policy.clone())
            }
            (_, Some(Coverage::Covered(history)), Some(recovery)) => {
                let pause = recovery.pause.decide(&history, reported);
                pause.map_or(Self::Serve, Self::Pause)
            }
            _ => Self::Serve,
        }
    }
}

#[cfg(test)]
mod tests {
    use lock_core::backend::LockKey;
    use lock_core::backend::kit::ServerHistory;
    use tokio::time::advance;

    use super::*;
    use crate::topology::marker::Recovery;

    const CONNECTING: Attempting<'static> = Attempting {
        key: None,
        recovery: None,
        marker_slot: None,
        former_slot: None,
        is_resent: false,
        allows_eviction: false,
        is_native: false,
    };

    fn report(facts: Facts, coverage: Option<Coverage>) -> Report {
        Report {
            facts,
            coverage,
            received: Moment::now(),
        }
    }

    fn decide(admission: &Admission, attempting: Attempting<'_>) -> &'static str {
        match admission.decide(attempting, &Moment::now()) {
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
            let attempting = Attempting {
                allows_eviction,
                ..CONNECTING
            };
            let mut admission = Admission::default();
            assert_eq!(decide(&admission, attempting), "inspect");
            admission.record(None, &report(facts, None));
            for expected in [expected, "inspect"] {
                advance(Duration::from_secs(seconds).mul_f64(0.6)).await;
                assert_eq!(decide(&admission, attempting), expected);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_applies_to_new_holders_of_one_prefix_and_ends_with_an_inspection() {
        let recovery = Recovery::new(RecoveryPause::new(Duration::from_secs(30)));
        let keys = ["a:", "b:"].map(|prefix| LockKey::with_prefix(prefix, "lock").unwrap());
        let [paused, other] = keys.each_ref().map(|key| Attempting {
            key: Some(key),
            recovery: Some(&recovery),
            ..CONNECTING
        });
        let exempt = Attempting {
            recovery: None,
            ..paused
        };
        let nearly_over = Coverage::Covered(ServerHistory {
            previous_use: Some(Duration::from_secs(40)),
            restart: Some(Duration::from_millis(29_900)),
            ..ServerHistory::default()
        });
        let mut admission = Admission::default();
        let report = report(Facts::default(), Some(nearly_over));
        admission.record(paused.marker(), &report);
        let decisions =
            |admission: &Admission| [paused, exempt, other].map(|a| decide(admission, a));
        assert_eq!(decisions(&admission), ["pause", "serve", "inspect"]);
        let migrated = Attempting {
            marker_slot: Some(10),
            ..paused
        };
        assert_eq!(decide(&admission, migrated), "inspect");
        advance(Duration::from_millis(100)).await;
        assert_eq!(decisions(&admission), ["inspect", "serve", "inspect"]);
        let marker = paused.marker().unwrap();
        assert!(admission.has_recorded(marker, &Moment::now()));
        admission.forget_markers();
        assert!(!admission.has_recorded(marker, &Moment::now()));
    }
}
