//! Checking that locks work on a store, and what to do if they do not.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::kit::{boxed, within};
use lock_core::{
    AcquireRequest, BackendError, BackendErrorKind, ForceRelease, LockBackend, LockError, LockKey,
    Locks, LossReason, Moment, Owner, RenewalPolicy,
};
use tokio::time::{sleep, timeout};

use super::{Store, split};

/// The name of the lock that the check acquires. It is always the same, because a store can keep a
/// record for each name.
pub(super) const NAME: &str = "fencelock-check";

/// How long the checks of one store may take, not counting the test of the lock.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The ttl of the lock. A check waits twice as long for a concurrent check, which may have died.
pub(super) const TTL: Duration = Duration::from_secs(10);

/// The default operation timeout, and that of this check, which allows for high latency.
const USUAL_OP_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const OP_TIMEOUT: Duration = Duration::from_millis(4500);

impl Store {
    /// For operators: checks what locks with this `prefix` depend on, and suggests fixes.
    ///
    /// Each store runs its own checks, such as the connection, TLS, the user's permissions,
    /// eviction, or the table and its migration. Unless one of them fails, the call acquires,
    /// renews and releases the lock `fencelock-check`, and tests the kind of key in which a job
    /// records its success. A quorum checks each member, and then the lock on all of them.
    ///
    /// The call also tries that lock on up to 16 new connections, one after another, and fails if
    /// a URL leads to several independent servers. A store of [`from_backend`](Self::from_backend)
    /// has no URL, and skips this step.
    ///
    /// With [`connect_lazy`](super::Connector::connect_lazy), a failure to connect is also reported
    /// as a finding.
    ///
    /// ```
    /// use fencelock::Connector;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let store = Connector::new("memory://").connect_lazy()?;
    /// for finding in store.check("shop:").await? {
    ///     println!("{}: {}: {}", finding.verdict, finding.topic, finding.text);
    ///     assert!(!finding.is_failure(), "{:?}", finding.advice);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if no key can have this prefix. All other failures are findings.
    ///
    /// # Cancel safety
    ///
    /// The lock `fencelock-check` may stay held for 10 s.
    pub async fn check(&self, prefix: &str) -> Result<Vec<Finding>, LockError> {
        let (key, members) = (LockKey::with_prefix(prefix, NAME)?, self.members());
        if let [member] = members.as_slice() {
            return Ok(self.check_member(0, member, &key).await);
        }
        let checks = members.iter().enumerate();
        let checks = checks.map(|(index, member)| self.check_member(index, member, &key));
        let checked = join_all(checks).await;
        let mut all = Vec::new();
        for ((member, findings), number) in members.iter().zip(checked).zip(1_usize..) {
            let name = member.address().unwrap_or_else(|| format!("URL {number}"));
            for mut finding in findings {
                finding.member = Some(name.clone());
                all.push(finding);
            }
        }
        all.push(check_lock("quorum", self.backend(), &key).await);
        Ok(all)
    }

    /// Checks the `member` with this `index` among the URLs.
    async fn check_member(
        &self,
        index: usize,
        member: &Arc<dyn ForceRelease>,
        key: &LockKey,
    ) -> Vec<Finding> {
        let mut findings = check_client(member, key).await;
        let is_paused =
            |finding: &Finding| finding.topic == "lock" && finding.verdict == Verdict::Unknown;
        if !findings
            .iter()
            .any(|finding| finding.is_failure() || is_paused(finding))
            && let Some(connector) = &self.connector
            && let Ok(targets) = connector.targets()
            && let Some(target) = targets.get(index)
        {
            let open = || Ok(target.connect_lazy()?.backend as _);
            findings.extend(boxed(split::check(key, open)).await);
        }
        findings
    }
}

async fn check_client(member: &Arc<dyn ForceRelease>, key: &LockKey) -> Vec<Finding> {
    let silent = |_| {
        let error = BackendError::transient(format!("no response within {TIMEOUT:?}"));
        vec![Finding::not_connected(&error)]
    };
    let findings = timeout(TIMEOUT, member.diagnose(key)).await;
    let mut findings = findings.unwrap_or_else(silent);
    if !findings.iter().any(Finding::is_failure) {
        findings.push(check_lock("lock", Arc::clone(member) as _, key).await);
    }
    if !findings.iter().any(Finding::is_failure)
        && let Err(error) = within(TTL, try_note(&**member, key)).await
    {
        let text = format!("locks work, but `once_per` cannot record a success: {error}");
        let advice = match error.kind() {
            BackendErrorKind::Permanent => {
                "give the user its permissions on all keys of the prefix"
            }
            BackendErrorKind::Conflict => "delete this value, or use another prefix",
            _ => "check the store's load and the network",
        };
        findings.push(Finding::new("jobs", Verdict::Warning, text, advice));
    }
    findings
}

/// A note is a lock under a helper key. It may be busy, because of another check.
async fn try_note(store: &dyn LockBackend, key: &LockKey) -> Result<(), BackendError> {
    let note = key
        .__helper("done1")
        .ok_or_else(|| BackendError::permanent("the prefix is too long"))?;
    let owner = Owner::fresh(Some(NAME)).map_err(|it| BackendError::transient(it.to_string()))?;
    store
        .try_acquire(AcquireRequest::new(&note, &owner, TTL))
        .await?;
    store.inspect(&note).await?;
    store.release(&note, &owner).await.map(drop)
}

async fn check_lock(topic: &'static str, backend: Arc<dyn LockBackend>, key: &LockKey) -> Finding {
    let can_renew = backend.capabilities().any_ttl;
    let locks = Locks::from_arc(backend).with_prefix(key.prefix());
    let tried = boxed(try_lock(&locks, can_renew)).await;
    // Finishes the requests to the slow members of a quorum. Any entry left expires.
    let _ = locks.shutdown().await;
    let (text, advice) = match tried {
        Ok(slowest) if slowest > USUAL_OP_TIMEOUT => {
            let text = format!("took and released {key}, but a step took {slowest:.1?}");
            return Finding::new(topic, Verdict::Warning, text, IS_SLOW);
        }
        Ok(_) => return Finding::passed(topic, format!("took and released {key}")),
        Err(error) if error.pause_left().is_some() => {
            let text = format!("cannot test {key} during the store's recovery pause");
            let advice = "run the check again after the pause";
            return Finding::new(topic, Verdict::Unknown, text, advice);
        }
        Err(error) => (error.to_string(), advice(topic, &error)),
    };
    Finding::new(topic, Verdict::Failed, text, advice)
}

/// Returns the time of the slowest step. `can_renew`: the store accepts a renewal with any
/// ttl, which `renew_for` needs.
async fn try_lock(locks: &Locks, can_renew: bool) -> Result<Duration, LockError> {
    let lock = locks.lock(NAME).with_ttl(TTL).with_label(NAME);
    let lock = lock
        .with_renewal(RenewalPolicy::per_ttl(10))
        .with_wait(TTL.saturating_mul(2));
    let (lock, mut slowest) = (lock.with_op_timeout(OP_TIMEOUT), Duration::ZERO);
    // Start with a single attempt, because `acquire` would retry errors and so hide them. It is
    // not timed, because a Redis that has just started delays its first grant.
    let guard = match lock.try_acquire().await {
        Err(LockError::Busy { .. }) => lock.acquire().await,
        attempt => attempt,
    }?;
    // On some stores, an automatic renewal takes another path than `renew_for`.
    let (granted, step) = (guard.deadline(), Duration::from_millis(50));
    while guard.deadline().saturating_duration_since(granted) < step {
        guard.check()?;
        sleep(step).await;
    }
    if can_renew {
        timed(&mut slowest, guard.renew_for(TTL)).await?;
    }
    timed(&mut slowest, guard.release()).await?;
    // A full Redis grants the first attempt of a client, and etcd reuses a lease for the second.
    match timed(&mut slowest, lock.try_acquire()).await {
        Err(error) if !error.is_busy() => Err(error),
        _ => Ok(slowest),
    }
}

async fn timed<T>(slowest: &mut Duration, step: impl Future<Output = T>) -> T {
    let start = Moment::now();
    let output = step.await;
    *slowest = start.elapsed().max(*slowest);
    output
}

const IS_SLOW: &str = "raise the operation timeout above its default of 2 s, with \
                       `with_op_timeout` or `fencelock run --op-timeout`";

const LOSES_LOCKS: &str =
    "check that the store keeps its data, and that the URL leads to one store";

fn advice(topic: &str, error: &LockError) -> &'static str {
    match error {
        LockError::TimedOut { .. } => "another client keeps this lock: release it by force",
        LockError::Conflict { .. } => "delete this value, or use another prefix",
        LockError::Lost {
            reason: LossReason::Unconfirmed,
            ..
        } => {
            "the store grants locks but confirms no renewal: check its log, and each proxy in \
             front of it"
        }
        LockError::Lost { .. } => LOSES_LOCKS,
        LockError::Late { .. } => "the store is slow: check its load and the network",
        LockError::Unknown { .. } => {
            "check the store's log, its load, its free space, its replicas and the network"
        }
        _ if topic == "quorum" => {
            "make sure that a majority of the stores is available, and list only independent \
             stores"
        }
        _ => {
            "check that the store accepts writes: that it is not a replica, is not full, and lets \
             this user write"
        }
    }
}

#[cfg(test)]
mod tests {
    use lock_testkit::{Effect, Op, Scripted};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_store_that_needs_a_longer_op_timeout_gets_a_warning() {
        let key = LockKey::new(NAME).unwrap();
        for (seconds, verdict) in [
            (1, Verdict::Passed),
            (3, Verdict::Warning),
            (6, Verdict::Failed),
        ] {
            let (store, delay) = (Scripted::honest(), Duration::from_secs(seconds));
            store.on(Op::Acquire).always(Effect::DelayAfter(delay));
            let finding = check_lock("lock", Arc::new(store), &key).await;
            assert_eq!(finding.verdict, verdict, "{finding:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_delays_only_its_first_grant_is_not_slow() {
        let store = Scripted::honest();
        let delay = Effect::DelayBefore(Duration::from_secs(3));
        store.on(Op::Acquire).next(delay);
        let finding = check_lock("lock", Arc::new(store), &LockKey::new(NAME).unwrap()).await;
        assert_eq!(finding.verdict, Verdict::Passed, "{finding:?}");
    }
}
