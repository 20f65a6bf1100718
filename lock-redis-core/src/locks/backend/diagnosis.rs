//! Checking the connection, the user's permissions and the server's settings, for operators.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::kit::{Quoted, boxed};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, LockBackend as _, LockKey, Owner,
    UNLIMITED,
};

use super::Backend;
use crate::errors::{EVICTION_ADVICE, NOT_COVERED_ADVICE, not_covered};
use crate::topology::admission::Report;
use crate::topology::facts::{Eviction, Facts};
use crate::topology::marker::Coverage;

/// The ttl of the locks that are acquired to test the permissions.
const TTL: Duration = Duration::from_secs(10);

const CHECK_AGAIN: &str = "run the check again when the server can grant locks";

impl Backend {
    /// See [`ForceRelease::diagnose`](lock_core::ForceRelease::diagnose).
    pub(super) async fn diagnose_all(&self, key: &LockKey) -> Vec<Finding> {
        let deployment = &self.deployment;
        if let Err(error) = deployment.connect().await {
            // The cause may be that the sentinels belong to different deployments.
            let hosts = deployment.diagnose_hosts().await.into_iter();
            let mut findings = vec![Finding::not_connected(&error)];
            findings.extend(hosts.filter(Finding::is_failure));
            return findings;
        }
        let mut findings = vec![Finding::passed("connection", format!("{self} responds"))];
        findings.extend(deployment.diagnose_hosts().await);
        findings.push(deployment.diagnose_tls());
        // Only the first attempt of a backend checks the permissions.
        let unchecked = Self {
            learned: Arc::default(),
            ..self.clone()
        };
        // Eviction and the pause have findings of their own.
        let unchecked = unchecked
            .allow_eviction()
            .with_recovery_pause(Duration::ZERO);
        findings.push(boxed(unchecked.diagnose_rights(key)).await);
        let servers = self.servers().await.unwrap_or_else(|_| vec![self.clone()]);
        let facts = join_all(servers.iter().map(|server| boxed(server.facts()))).await;
        let reports = servers.iter().zip(&facts);
        let evictions = reports
            .clone()
            .map(|(server, facts)| self.diagnose_eviction(server, facts));
        findings.extend(worst(evictions));
        findings.extend(boxed(self.diagnose_recovery(key)).await);
        for (server, facts) in reports {
            findings.extend(facts.iter().flat_map(|facts| server.diagnose_server(facts)));
        }
        findings
    }

    fn diagnose_eviction(&self, server: &Self, facts: &Result<Facts, BackendError>) -> Finding {
        const HIDDEN: &str = "the server does not report whether it evicts locks";
        const LOOK_UP: &str =
            "check in the settings of the server or service that maxmemory-policy is noeviction";
        let finding = |verdict, text: &str, advice| Finding::new("eviction", verdict, text, advice);
        match facts.as_ref().map(|facts| &facts.eviction) {
            Ok(Eviction::Never) => Finding::passed("eviction", "the server evicts no locks"),
            Ok(Eviction::Policy(policy)) => {
                let text = format!(
                    "with {policy}, {server} evicts locks when it runs out of memory, so a lock \
                     can get a second holder"
                );
                if self.allows_eviction {
                    let advice = "set maxmemory-policy noeviction, or keep the locks on a server \
                                  of their own";
                    finding(Verdict::Warning, &text, advice)
                } else {
                    finding(Verdict::Failed, &text, EVICTION_ADVICE)
                }
            }
            Ok(Eviction::Denied) => {
                let advice = "check that maxmemory-policy is noeviction, or give the user +info \
                              so that the client can read the policy";
                finding(Verdict::Unknown, HIDDEN, advice)
            }
            Ok(Eviction::Hidden) => finding(Verdict::Unknown, HIDDEN, LOOK_UP),
            Err(error) => finding(Verdict::Unknown, &error.to_string(), LOOK_UP),
        }
    }

    async fn diagnose_recovery(&self, key: &LockKey) -> Option<Finding> {
        if self.recovery.pause.is_off() {
            let text = "the recovery pause is turned off";
            return Some(Finding::passed("recovery", text));
        }
        let reports = self
            .deployment
            .inspect_markers(key, self.conditions_for_new_holder(key));
        let reports = reports.await.into_iter();
        worst(reports.map(|report| match report {
            Ok((server, report)) => self.diagnose_marker(key.prefix(), &server, &report),
            Err(error) => Finding::new("recovery", Verdict::Unknown, error, CHECK_AGAIN),
        }))
    }

    fn diagnose_marker(&self, prefix: &str, server: &str, report: &Report) -> Finding {
        let finding = |verdict, text: &str, advice| Finding::new("recovery", verdict, text, advice);
        let setting = self.recovery.pause;
        match report.coverage {
            Some(Coverage::Covered(history)) => {
                match setting.decide(&history, &report.times.received) {
                    Some(pause) if pause.is_recovery => {
                        let advice = "wait: held locks go on, and new ones are granted afterwards";
                        finding(Verdict::Warning, pause.error(server).summary(), advice)
                    }
                    _ => {
                        let length = setting.length();
                        let prefix = Quoted(prefix);
                        let text = format!(
                            "new locks wait for {length:?} after a restart or a failover. Those \
                             with the prefix {prefix} do not wait now; other prefixes were not \
                             checked"
                        );
                        Finding::passed("recovery", text)
                    }
                }
            }
            Some(Coverage::NotCovered(reason)) => {
                let text = not_covered(server, reason);
                finding(Verdict::Unknown, &text, NOT_COVERED_ADVICE)
            }
            Some(Coverage::Moving) | None => {
                let text = format!("the marker of {server} is in a slot that is migrating");
                finding(Verdict::Unknown, &text, CHECK_AGAIN)
            }
        }
    }

    fn diagnose_server(&self, facts: &Facts) -> Vec<Finding> {
        let mut findings = Vec::new();
        if facts.lacks_append_only_file {
            let text = format!(
                "{self} has no append-only file, so a restart ends the locks that are only kept, \
                 and a job that is done can run again"
            );
            let advice = "set appendonly yes and appendfsync always";
            findings.push(Finding::new("durability", Verdict::Warning, text, advice));
        }
        if facts.is_out_of_memory {
            let text = format!("{self} is out of memory");
            let advice = "delete data, or raise maxmemory";
            findings.push(Finding::new("limits", Verdict::Warning, text, advice));
        }
        findings
    }

    async fn diagnose_rights(&self, key: &LockKey) -> Finding {
        let rights = |verdict, text: &str, advice| Finding::new("rights", verdict, text, advice);
        match self.take_and_release(key, 1).await {
            Ok(()) => {}
            Err(error) if error.kind() == BackendErrorKind::Permanent => {
                let advice = "check the password and the prefix. The user needs access to the keys \
                     and channels that start with the prefix, and the commands +evalsha +eval +set \
                     +get +getrange +type +del +pexpire +pttl +time +info +publish +subscribe \
                     +unsubscribe +ping";
                return rights(Verdict::Failed, &error.to_string(), advice);
            }
            Err(error) => return unknown_rights(&error),
        }
        if self.is_ordered() && !self.has_queues() {
            let text = "the user lacks permissions for the FIFO queue, so waiters are not served \
                        in FIFO order, and shared locks may not work";
            let advice = "give the user +zadd +zcard +zrangebyscore +zrem +zscore +zcount +zrange \
                 +pexpireat, and access to all channels that start with the prefix";
            return rights(Verdict::Warning, text, advice);
        }
        if self.has_clock()
            && let Err(error) = self.take_and_release(key, UNLIMITED).await
        {
            if !matches!(
                error.kind(),
                BackendErrorKind::Permanent | BackendErrorKind::Unsupported
            ) {
                return unknown_rights(&error);
            }
            let text = format!("cannot acquire a shared lock: {error}");
            let advice = "give the user +zadd +zrangebyscore +zrem +zscore +zcount +zrange \
                          +pexpireat";
            return rights(Verdict::Warning, &text, advice);
        }
        Finding::passed("rights", "the user may take and release locks")
    }

    /// A busy lock also counts as success, because another check may be running concurrently.
    async fn take_and_release(&self, key: &LockKey, at_most: u32) -> Result<(), BackendError> {
        let owner = Owner::fresh(None);
        let owner = owner.map_err(|error| BackendError::transient(error.to_string()))?;
        let request = AcquireRequest::new(key, &owner, TTL).with_at_most(at_most);
        match self.try_acquire(request).await? {
            Attempt::Granted(_) => self.release(key, &owner).await.map(drop),
            Attempt::Busy(_) => Ok(()),
        }
    }
}

fn worst(findings: impl Iterator<Item = Finding>) -> Option<Finding> {
    findings.max_by_key(|finding| match finding.verdict {
        Verdict::Passed => 0,
        Verdict::Unknown => 1,
        _ => 2,
    })
}

fn unknown_rights(error: &BackendError) -> Finding {
    Finding::new(
        "rights",
        Verdict::Unknown,
        error,
        "the permissions could not be tested: run the check again when the server can grant locks",
    )
}
