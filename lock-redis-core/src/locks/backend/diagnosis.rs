//! Checking the connection, the user's permissions and the server's settings, for operators.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::kit::boxed;
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, LockKey, Owner, UNLIMITED,
};

use super::Backend;
use crate::driver::Client;
use crate::locks::scripts;
use crate::reply::Reply;

/// The ttl of the locks that are acquired to test the permissions.
const TTL: Duration = Duration::from_secs(10);

impl<C: Client> Backend<C> {
    /// See [`ForceRelease::diagnose`](lock_core::ForceRelease::diagnose).
    pub async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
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
            acl_checked: Arc::default(),
            is_unordered: Arc::default(),
            ..self.clone()
        };
        findings.push(boxed(unchecked.diagnose_rights(key)).await);
        let servers = self.servers().await.unwrap_or_else(|_| vec![self.clone()]);
        let mut evictions = join_all(servers.iter().map(Self::diagnose_eviction).map(boxed)).await;
        evictions.sort_by_key(|finding| finding.verdict != Verdict::Passed);
        findings.extend(evictions.pop());
        if !self.is_native() {
            findings.extend(
                join_all(servers.iter().map(Self::diagnose_server).map(boxed))
                    .await
                    .concat(),
            );
        }
        findings
    }

    async fn diagnose_server(&self) -> Vec<Finding> {
        let Ok(Ok(Reply::List(flaws))) = self.try_run(&scripts::PERSISTENCE, &[], &[]).await else {
            return Vec::new();
        };
        let forgets = format!(
            "{self} has no append-only file, so after a restart a lock can get a second holder, \
             and a job that is done can run again"
        );
        let warning = |topic, text, advice| Finding::new(topic, Verdict::Warning, text, advice);
        let warnings = [
            warning(
                "durability",
                forgets,
                "set appendonly yes and appendfsync always; to protect only a leader, use \
                 `with_takeover_delay` or --takeover-delay",
            ),
            warning(
                "limits",
                format!("{self} is out of memory"),
                "delete data, or raise maxmemory",
            ),
        ];
        let all = flaws.iter().zip(warnings);
        all.filter_map(|(flaw, it)| matches!(flaw, Reply::Number(1)).then_some(it))
            .collect()
    }

    async fn diagnose_rights(&self, key: &LockKey) -> Finding {
        let rights = |verdict, text: &str, advice| Finding::new("rights", verdict, text, advice);
        match self.take_and_release(key, 1).await {
            Ok(()) => {}
            Err(error) if error.kind() == BackendErrorKind::Permanent => {
                let advice = "check the password and the prefix. The user needs access to the keys \
                     and channels that start with the prefix, and the commands +evalsha +eval +set \
                     +get +getrange +type +del +pexpire +pttl +time +publish +subscribe \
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

fn unknown_rights(error: &BackendError) -> Finding {
    Finding::new(
        "rights",
        Verdict::Unknown,
        error,
        "the permissions could not be tested: run the check again when the server can grant locks",
    )
}
