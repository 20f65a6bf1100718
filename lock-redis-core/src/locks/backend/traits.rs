//! The traits of lock-core. Each method leads to the module that has its code.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::Holder;
use lock_core::backend::force::{
    Finding, ForceCondition, ForceOutcome, ForceRelease, Forced, LockDetails,
};
use lock_core::backend::kit::{OPERATOR_TIMEOUT, boxed, within};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Capabilities, Holders, LockBackend, LockKey, Owner,
    Ownership, ReclaimRequest, RenewRequest, Role, Wakeups,
};

use super::Backend;
use crate::locks::force::Removal;

#[async_trait]
impl LockBackend for Backend {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let attempt = self.attempt(&request).await;
        if let Ok(Attempt::Granted(_)) = attempt {
            self.note_grant(request.key);
        }
        attempt
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        self.renew_all(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.release_entry(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.read_holder_unless_evicting(key).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.details(key).await
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_fencing(!self.is_native())
            .with_wakeups(self.wakeups.is_some())
            .with_hand_over(true)
            .with_any_ttl(!self.is_native())
            .with_survives_restart(self.survives_restart)
            .with_any_runtime(true)
            .with_order(self.is_ordered())
            .with_unqueued_waiters(true)
            .with_shared(self.has_clock())
            .with_counted(self.has_clock())
            .with_batched_reads(!self.is_native())
            .with_long_grants(!self.is_native())
            .with_role(!self.is_native())
            .with_recovery_pause(self.recovery_pause())
            .with_reclaim(self.recovery_pause().is_some() && self.has_clock())
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.wakeups.as_ref()?;
        Some(Arc::new(self.clone()))
    }

    fn address(&self) -> Option<String> {
        Some(self.deployment.to_string())
    }

    async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
        self.read_role(key).await
    }

    async fn reclaim<'a>(&self, request: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        self.reclaim_entry(request).await
    }

    fn add_holders(&self, holders: Holders) {
        self.watcher.add_holders(holders);
    }
}

#[async_trait]
impl ForceRelease for Backend {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        self.force(key).await
    }

    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        self.force_if(key, condition, Removal::Delete).await
    }

    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        self.force_if(key, condition, Removal::Revoke).await
    }

    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.read_details(key).await
    }

    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        self.diagnose_all(key).await
    }

    async fn pause_left(
        &self,
        prefix: &str,
        name: Option<&str>,
    ) -> Result<Option<Duration>, BackendError> {
        within(OPERATOR_TIMEOUT, boxed(self.read_pause(prefix, name))).await
    }

    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        self.find_locks(prefix, at_most).await
    }

    async fn list_jobs(&self, prefix: &str, at_most: usize) -> Result<Vec<LockKey>, BackendError> {
        self.find_jobs(prefix, at_most).await
    }
}
