//! The traits of lock-core, for [`PostgresBackend`].

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::Holder;
use lock_core::backend::force::{
    Finding, ForceCondition, ForceOutcome, ForceRelease, Forced, LockDetails, Verdict,
};
use lock_core::backend::kit::{OPERATOR_TIMEOUT, boxed, within};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, Capabilities, Holders, LockBackend,
    LockKey, Owner, Ownership, Place, ReclaimRequest, RenewRequest, Role, WaitKind, Wakeup,
    Wakeups,
};

use crate::backend::PostgresBackend;
use crate::listener::Listener;
use crate::locks::{Queueing, Store, read_place};

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for PostgresBackend {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let queueing = match &self.listener {
            None => Queueing::Ignores,
            Some(listener) => match listener.is_listening() {
                None => Queueing::Expects(listener.channel()),
                Some(false) if request.wait_kind == WaitKind::Candidate => Queueing::Ignores,
                Some(false) => Queueing::Polls(listener.channel()),
                Some(true) => Queueing::Uses(listener.channel(), listener.presence()),
            },
        };
        let on_position = |place, ahead| {
            if let (Some(listener), WaitKind::Candidate) = (&self.listener, request.wait_kind) {
                listener.note_standby(request.key, place, ahead);
            }
        };
        let attempt = self.store.attempt(&request, queueing, &on_position).await?;
        if matches!(attempt, Attempt::Granted(_)) {
            self.store.database.note_use(request.key, request.ttl);
        }
        Ok(attempt)
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        if renewals.is_empty() {
            return Vec::new();
        }
        let failed = |failure| vec![Err(BackendError::from(failure)); renewals.len()];
        self.store.renew(renewals).await.unwrap_or_else(failed)
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.store.release(key, owner, self.wakes).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.store.inspect(key).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let details = self.details(key).await?;
        // Only a migrated table has a queue, and several holders.
        if details.waiters.is_none() {
            let what = "listing all holders until the lock table is migrated";
            let error = BackendError::new(BackendErrorKind::Unsupported, what);
            return Err(error.with_advice("run `fencelock init`"));
        }
        Ok(details)
    }

    /// Shared locks, semaphores and the order of waiters need a migrated table. They are always
    /// declared, because the migration can come while the process runs.
    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_fencing(true)
            .with_recovery_pause(self.store.database.recovery.setting.capability())
            .with_merged_renewals(true)
            .with_batched_reads(true)
            .with_long_grants(true)
            .with_wakeups(self.listener.is_some())
            .with_order(self.listener.is_some())
            .with_unqueued_waiters(true)
            .with_shared(true)
            .with_counted(true)
            .with_hand_over(true)
            .with_any_ttl(true)
            .with_survives_restart(self.survives_restart)
            .with_any_runtime(true)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        Some(Arc::new(Waiters {
            listener: self.listener.clone()?,
            store: Arc::clone(&self.store),
        }))
    }

    /// Without the database: two databases of one server fail together.
    fn address(&self) -> Option<String> {
        Some(self.store.database.connections.server.to_string())
    }

    async fn role(&self, _: &LockKey) -> Result<Role, BackendError> {
        Ok(Role::default())
    }

    async fn idle(&self) {}

    async fn reclaim<'a>(&self, _: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        Ok(Ownership::Absent)
    }

    fn add_holders(&self, holders: Holders) {
        self.store.database.recovery.watcher.add_holders(holders);
    }
}

struct Waiters {
    listener: Listener,
    store: Arc<Store>,
}

impl std::fmt::Debug for Waiters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.listener.fmt(f)
    }
}

#[async_trait]
impl Wakeups for Waiters {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        self.listener
            .subscribe(key, place.and_then(read_place))
            .await
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        match read_place(place) {
            Some(place) => self.store.leave(key, place).await,
            None => Ok(()),
        }
    }
}

#[async_trait]
impl ForceRelease for PostgresBackend {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        within(OPERATOR_TIMEOUT, boxed(self.store.force(key, self.wakes))).await
    }

    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        within(
            OPERATOR_TIMEOUT,
            boxed(self.store.force_if(key, condition, self.wakes)),
        )
        .await
    }

    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        within(OPERATOR_TIMEOUT, boxed(self.store.revoke(key, condition))).await
    }

    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        within(OPERATOR_TIMEOUT, boxed(self.store.details(key))).await
    }

    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        let mut findings = boxed(self.store.database.diagnose()).await;
        if let Some(listener) = self.listener.as_ref().filter(|it| it.has_own_url())
            && !findings.iter().any(Finding::is_failure)
            && let Err(error) = within(OPERATOR_TIMEOUT, boxed(listener.subscribe(key, None))).await
        {
            let advice = "point the wake-up URL to the database that stores the locks";
            findings.push(Finding::new("wakeups", Verdict::Warning, error, advice));
        }
        findings
    }

    async fn end_blocker(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        within(OPERATOR_TIMEOUT, boxed(self.store.end_blockers(key))).await
    }

    /// All locks have one marker.
    async fn pause_left(
        &self,
        _prefix: &str,
        _name: Option<&str>,
    ) -> Result<Option<Duration>, BackendError> {
        within(OPERATOR_TIMEOUT, boxed(self.store.database.pause_left())).await
    }

    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        within(OPERATOR_TIMEOUT, boxed(self.store.list(prefix, at_most))).await
    }

    async fn list_jobs(&self, prefix: &str, at_most: usize) -> Result<Vec<LockKey>, BackendError> {
        within(
            OPERATOR_TIMEOUT,
            boxed(self.store.list_jobs(prefix, at_most)),
        )
        .await
    }
}
