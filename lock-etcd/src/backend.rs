//! The public type, and the traits of lock-core.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use lock_core::Holder;
use lock_core::backend::force::{
    Finding, ForceCondition, ForceOutcome, ForceRelease, Forced, LockDetails,
};
use lock_core::backend::kit::{OPERATOR_TIMEOUT, within};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Capabilities, LockBackend, LockKey, Owner, Ownership,
    RenewRequest, Wakeups,
};

use crate::diagnosis::diagnose;
use crate::locks::{Store, longest};

/// A lock backend on etcd. Clones share their connection.
///
/// The [`guide`](crate::guide) describes URLs, the permissions of the user, and how an etcd leader
/// election affects locks.
///
/// ```
/// # use lock_etcd::{EtcdBackend, lock_core::Locks};
/// # #[fixtures::example(etcd)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = Locks::new(EtcdBackend::connect("etcd://localhost:2379/locks/").await?);
/// let guard = locks.lock("report").acquire().await?;
/// guard.release().await?;
/// # Ok(()) }
/// ```
///
/// # Connection
///
/// A backend has one connection, to the first member that responds. It switches to another member
/// when the current member is down, is unresponsive or has no leader, and logs in again when its
/// login token has expired. The timeout of a login is 5 s at first, and grows each time a login
/// times out.
///
/// Attempts fail while the backend reaches [several clusters](crate::guide#urls), but it still
/// renews and releases its locks. If its own cluster stops responding, it moves to the other one,
/// as it must after a restore.
///
/// To detect a second cluster, the backend connects to each host that `etcdctl member list` does
/// not show, such as a proxy. If such a host does not respond, `connect` or a lazy backend's first
/// attempt waits half a second for it, and the backend checks it again every few seconds.
///
/// `etcd grpc-proxy` sends the keep-alives of etcd leases only twice a second. So if the client
/// connects through that proxy, a renewal or an attempt can take 0.5 s longer, and a contended lock
/// changes hands about twice a second.
///
/// # Requests
///
/// An operation, such as an attempt, sends its requests sequentially, and all of them must finish
/// within the operation timeout. Each request reads all holders of its lock.
///
/// | Operation | Requests | Writes |
/// |---|---:|---:|
/// | attempt that is granted | 3 | 2, or 1 with the lease of a recent release |
/// | attempt that is busy | 2 | 0 |
/// | renewal of up to 32 locks | 2, and between them 1 for each lock, concurrently | 0 |
/// | renewal after a long `extend` | 4 | 1 |
/// | `extend`, `renew_for`, `keep_for` | up to 6 | up to 3 |
/// | release | 1, or 2 if shared | 1, or 2 if shared |
///
/// A waiter enters the queue with one write. While it waits, it sends two or three small requests a
/// second, and writes nothing.
///
/// `extend` attaches the entry to a new etcd lease, which lasts for at least one whole ttl. After
/// etcd has elected a new leader, the next renewal of each lock also attaches its entry to a new
/// etcd lease, which takes two writes.
///
/// # Failures
///
/// - etcd revokes at most 1,000 leases a second. So freeing a dead holder's locks takes at least
///   one more second per 1,000 locks.
/// - A job of `once_per` has room for the records of six periods. The record of a period of up to
///   12 hours expires only with its lease. So if etcd elects a new leader in each of six such
///   periods in a row, the job fails with `LockError::Invalid` until a record has expired.
/// - If the database is full, holders lose their locks when etcd elects a new leader. Before etcd
///   3.4.20 and 3.5.7 they lose them even without an election. In neither case does a lock get two
///   holders at the same time.
/// - If another program keeps data below `<folder><lock>/`, attempts fail with
///   `LockError::Conflict`, and the data is not changed.
/// - Fencing tokens come from the cluster's revision, which a restore from a backup rolls back. So
///   tokens can repeat after a restore.
///
/// # `etcdctl lock` and the Go client
///
/// - `etcdctl lock` and etcd's Go client wait for all fencelock holders, readers included. For
///   fencelock, the lock is busy while either of these native clients holds it or waits for it.
/// - Native clients overtake fencelock's waiters. At high latency, a single native client that
///   locks in a loop can starve fencelock's waiters.
/// - A forced release removes the holder. Native clients that are waiting stay in their queue.
/// - Unlike fencelock, native clients do not attach their locks to a new etcd lease after a leader
///   election. So a former etcd leader that resumes after a freeze can revoke their locks.
/// - An etcd lock covers all keys below its path. So with `etcd://host/locks/`, the lock `a` is
///   busy while any lock in the folder `/locks/a/` is held. Such a nested lock can come from
///   `etcdctl lock /locks/a/b`, or from a fencelock client with `etcd://host/locks/a/`. The lock
///   `a` is also busy while a scheduled job stores the state of its runs in that folder. A forced
///   release of `a` removes neither the nested lock nor the job's state.
#[derive(Clone)]
pub struct EtcdBackend {
    pub(crate) store: Arc<Store>,
    pub(crate) wakeups: Option<Arc<dyn Wakeups>>,
}

impl EtcdBackend {
    /// Connects to a member of the cluster at `url`, as in `etcd://a:2379,b:2379/locks/`. The
    /// [builder](crate::EtcdBackendBuilder) lists the parts of a URL.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, etcd rejects the login, or no member with a leader responds within 5
    /// s.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops connecting, and has no other effect.
    ///
    /// ```
    /// # use lock_etcd::{EtcdBackend, lock_core::Locks};
    /// # #[fixtures::example(etcd)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = EtcdBackend::connect("etcd://a:2379,b:2379,c:2379/locks/").await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect().await
    }

    /// Like [`connect`](Self::connect), but connects at the first call. Use it for a service that
    /// may start before etcd.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or a certificate that it names cannot be read.
    ///
    /// ```
    /// # use lock_etcd::{EtcdBackend, lock_core::Locks};
    /// # #[fixtures::example(etcd)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = EtcdBackend::connect_lazy("etcd://localhost:2379/locks/")?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn connect_lazy(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect_lazy()
    }

    /// Makes waiters poll. They open no etcd watch, and do not join the FIFO queue that is kept in
    /// etcd.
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

    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        within(OPERATOR_TIMEOUT, self.store.revoke(key, condition)).await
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
