//! The public type, and the traits of lock-core.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use lock_core::backend::force::{Finding, ForceCondition, ForceOutcome, LockDetails};
use lock_core::backend::kit::{OPERATOR_TIMEOUT, within};
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, ForceRelease, Forced, Holder, LockBackend,
    LockKey, Owner, Ownership, RenewRequest, Wakeups,
};

use crate::diagnosis::diagnose;
use crate::locks::{Store, longest};

/// A lock backend on etcd. Clones share their connection.
///
/// The [`guide`](crate::guide) describes URLs, the permissions of the user, and what a new leader
/// of etcd does to a lock.
///
/// ```
/// # use lock_etcd::{EtcdBackend, lock_core::Locks};
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = Locks::new(EtcdBackend::connect("etcd://localhost:2379/locks/").await?);
/// let guard = locks.lock("report").acquire().await?;
/// guard.release().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct EtcdBackend {
    pub(crate) store: Arc<Store>,
    pub(crate) wakeups: Option<Arc<dyn Wakeups>>,
}

impl EtcdBackend {
    /// Connects to a member of the cluster at `url`, as in `etcd://a:2379,b:2379/locks/`. The
    /// [guide](crate::guide#urls) lists the parts of a URL.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, etcd refuses the user, or no member with a leader answers within 5 s.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost but the connection.
    ///
    /// ```
    /// # use lock_etcd::{EtcdBackend, lock_core::Locks};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = EtcdBackend::connect("etcd://a:2379,b:2379,c:2379/locks/").await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect().await
    }

    /// Like [`connect`](Self::connect), but connects at the first call. For a service that starts
    /// before etcd.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or a certificate that it names cannot be read.
    ///
    /// ```
    /// # use lock_etcd::{EtcdBackend, lock_core::Locks};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = EtcdBackend::connect_lazy("etcd://localhost:2379/locks/")?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn connect_lazy(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect_lazy()
    }

    /// Waiters poll. They use no watch, and get no place in the FIFO queue.
    #[must_use]
    pub fn without_wakeups(mut self) -> Self {
        self.wakeups = None;
        self
    }
}

#[async_trait]
impl LockBackend for EtcdBackend {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.store.attempt(request, self.wakeups.is_some()).await
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        self.store.renew(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.store.release(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.store.inspect(key).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.details(key).await
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_fencing(true)
            .with_wakeups(self.wakeups.is_some())
            .with_order(self.wakeups.is_some())
            .with_hand_over(true)
            .with_any_ttl(true)
            .with_survives_restart(true)
            .with_any_runtime(true)
            .with_shared(true)
            .with_counted(true)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.wakeups.clone()
    }

    fn address(&self) -> Option<String> {
        Some(self.store.client.connector().to_string())
    }
}

#[async_trait]
impl ForceRelease for EtcdBackend {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        let ForceOutcome::Released(forced) =
            self.force_release_if(key, &ForceCondition::new()).await?
        else {
            return Ok(None);
        };
        Ok(longest(forced.holders).map(|holder| Forced::new(holder, forced.fencing)))
    }

    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        within(OPERATOR_TIMEOUT, self.store.force(key, condition)).await
    }

    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        within(OPERATOR_TIMEOUT, self.store.details(key)).await
    }

    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        diagnose(&self.store, key).await
    }

    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        within(OPERATOR_TIMEOUT, self.store.list(prefix, at_most)).await
    }

    async fn list_jobs(&self, prefix: &str, at_most: usize) -> Result<Vec<LockKey>, BackendError> {
        within(OPERATOR_TIMEOUT, self.store.list_jobs(prefix, at_most)).await
    }
}

impl fmt::Debug for EtcdBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdBackend")
            .field("members", &self.store.client.connector().to_string())
            .field("folder", &self.store.folder.0)
            .finish_non_exhaustive()
    }
}
