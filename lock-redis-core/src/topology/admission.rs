//! Decides whether the server behind one connection may grant a new lock. It does no I/O.
//!
//! The invariant: **an attempt is sent only if the server has reported on the same connection, less
//! than a minute ago, nothing that forbids it.** A fact that the server hides forbids nothing.
//!
//! Only attempts are subject to this decision, so held locks can always be renewed and released.

use std::time::Duration;

use lock_core::backend::Moment;

use super::facts::{Eviction, Facts};

/// How long facts admit attempts. A server's settings and role can change while its connections
/// stay open.
const MAX_AGE: Duration = Duration::from_secs(60);

/// How long facts refuse attempts, so that a corrected setting takes effect soon.
const MAX_REFUSAL_AGE: Duration = Duration::from_secs(1);

/// The facts that the server has last reported on a connection, and the time of that reply.
#[derive(Default)]
pub(super) struct Admission(Option<(Facts, Moment)>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Serve,
    /// The primary may have granted the same lock.
    RefuseReplica,
    /// The server may delete a held lock under this policy.
    RefuseEviction(String),
}

impl Admission {
    pub(super) fn record(&mut self, facts: Facts, now: Moment) {
        self.0 = Some((facts, now));
    }

    /// Returns `None` if the server must be inspected first.
    pub(super) fn decide(&self, allows_eviction: bool, now: &Moment) -> Option<Decision> {
        let (facts, reported) = self.0.as_ref()?;
        let decision = Decision::new(facts, allows_eviction);
        let max_age = match decision {
            Decision::Serve => MAX_AGE,
            _ => MAX_REFUSAL_AGE,
        };
        (reported.until(now) < max_age).then_some(decision)
    }
}

impl Decision {
    pub(super) fn new(facts: &Facts, allows_eviction: bool) -> Self {
        match &facts.eviction {
            _ if facts.is_replica => Self::RefuseReplica,
            Eviction::Policy(policy) if !allows_eviction => Self::RefuseEviction(policy.clone()),
            _ => Self::Serve,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let refusal = Decision::RefuseEviction("allkeys-lru".to_owned());
        for (facts, allows_eviction, expected, seconds) in [
            (Facts::default(), false, Decision::Serve, 60),
            (evicts.clone(), true, Decision::Serve, 60),
            (evicts, false, refusal, 1),
            (replica, true, Decision::RefuseReplica, 1),
        ] {
            let mut admission = Admission::default();
            assert_eq!(admission.decide(allows_eviction, &Moment::now()), None);
            admission.record(facts, Moment::now());
            for expected in [Some(expected), None] {
                tokio::time::advance(Duration::from_secs(seconds).mul_f64(0.6)).await;
                assert_eq!(admission.decide(allows_eviction, &Moment::now()), expected);
            }
        }
    }
}
