//! The public type: a client of an in-memory store, with methods for tests.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::force::{ForceCondition, ForceOutcome, ForceRelease, Forced, LockDetails};
use lock_core::backend::kit::JobKeys;
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Capabilities, Holders, LockBackend, LockKey, Owner,
    Ownership, ReclaimRequest, RenewRequest, Role, Wakeups,
};
use lock_core::{Holder, LockError};

use crate::network::{Fault, Network};
use crate::store::Store;

/// A client of a store in the memory of this process.
///
/// | To get | Call |
/// |---|---|
/// | a new, empty store | [`new`](Self::new) |
/// | another client of the same store, as another process would have it | [`client`](Self::client) |
/// | the same client again | `clone` |
///
/// No method spawns a task or blocks. A call waits only if a test simulates a
/// [`partition`](Self::partition) or [latency](Self::with_latency). Only simulated latency needs a
/// tokio runtime.
///
/// Fencing tokens grow as long as the store lives, and start again with a new store. If the
/// protected resource outlives the process, use a backend whose tokens survive a restart.
///
/// An expired entry is deleted when its key is used again, or when a later grant scans for expired
/// entries. A scan runs when the number of entries has doubled since the last scan. So the store
/// keeps at most about twice as many entries as the largest number of locks that were held at the
/// same time.
///
/// Methods with a `key: &str` are for tests. They need the whole key, prefix included.
///
/// ```
/// # use lock_memory::{MemoryBackend, lock_core::Locks};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let backend = MemoryBackend::new();
/// let (first, second) = (Locks::new(backend.client()), Locks::new(backend.client()));
/// let guard = first.lock("report").acquire().await?;
/// assert!(second.lock("report").try_acquire().await.is_err_and(|error| error.is_busy()));
/// # Ok(()) }
/// ```
#[derive(Clone, Default)]
pub struct MemoryBackend {
    pub(crate) store: Arc<Store>,
    pub(crate) network: Arc<Network>,
}

impl MemoryBackend {
    /// Creates a new, empty store.
    ///
    /// ```
    /// # use lock_memory::{MemoryBackend, lock_core::Locks};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let locks = Locks::new(MemoryBackend::new());
    /// let guard = locks.lock("report").acquire().await?;
    /// assert!(guard.is_held());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates another client of the same store. Faults that a test injects into this client, such
    /// as a [`partition`](Self::partition), do not affect the new client.
    #[must_use]
    pub fn client(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            network: Arc::default(),
        }
        .with_latency(self.network.latency())
    }

    /// Makes each request take `round_trip` on tokio's clock: half before the store applies it, and
    /// half after. Without latency no call yields, which hides the races of a real store.
    ///
    /// The latency applies to this client and its clones, and to each client that you create from
    /// them later with [`client`](Self::client).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_memory::{MemoryBackend, lock_core::*};
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() {
    /// let backend = MemoryBackend::new().with_latency(Duration::from_millis(2));
    /// let pay = async || Locks::new(backend.client()).lock("order:7").try_run(async |_| ()).await;
    /// let (first, second) = tokio::join!(pay(), pay());
    /// assert!(first.is_ok() != second.is_ok(), "one of them finds the lock busy");
    /// # }
    /// ```
    #[must_use]
    pub fn with_latency(self, round_trip: Duration) -> Self {
        self.network.set_latency(round_trip);
        self
    }

    /// The number of locks that are held. A lock with several holders counts once.
    #[must_use]
    pub fn len(&self) -> usize {
        self.store.len()
    }

    /// Whether no lock is held. Assert this at the end of a test to see that all locks were
    /// released.
    ///
    /// Dropping a guard releases its lock in the background, so await `release` or sleep briefly
    /// first. The entries that record the runs and the history of a job with `once_per` count as
    /// locks, for up to 62 days.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Deletes the entry of `key` with all its holders, as an operator might, and wakes waiters.
    /// Returns whether there was an entry.
    ///
    /// `key` is the whole key, including the prefix.
    ///
    /// A holder notices the loss at its next renewal. So a test must keep the holder working until
    /// that renewal, or shorten the ttl to make it happen sooner.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_memory::{MemoryBackend, lock_core::*};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let backend = MemoryBackend::new();
    /// # let (key, owner) = (LockKey::new("order:7")?, Owner::fresh(None)?);
    /// # let ttl = Duration::from_secs(30);
    /// backend.try_acquire(AcquireRequest::new(&key, &owner, ttl)).await?;
    /// assert!(backend.evict("order:7"));
    ///
    /// let renewal = RenewRequest::new(&key, &owner, ttl, Renew::AtLeast);
    /// assert!(matches!(backend.renew(&[renewal]).await[..], [Ok(Ownership::Absent)]));
    /// # Ok(())
    /// # }
    /// ```
    pub fn evict(&self, key: &str) -> bool {
        LockKey::new(key).is_ok_and(|key| {
            let was_held = self.store.remove(&key);
            self.store.wake(&key);
            was_held
        })
    }

    /// Deletes the entry of `key` as if the ttl of all its holders had expired. Waiters are not
    /// woken, because no store does that when an entry expires. Returns whether there was an entry.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_memory::{MemoryBackend, lock_core::*};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let backend = MemoryBackend::new();
    /// # let (key, owner) = (LockKey::new("order:7")?, Owner::fresh(None)?);
    /// backend.try_acquire(AcquireRequest::new(&key, &owner, Duration::from_secs(30))).await?;
    /// assert!(backend.expire("order:7"));
    /// assert_eq!(backend.release(&key, &owner).await?, Ownership::Absent);
    /// # Ok(())
    /// # }
    /// ```
    pub fn expire(&self, key: &str) -> bool {
        LockKey::new(key).is_ok_and(|key| self.store.remove(&key))
    }

    /// Gives `key` exclusively to a new owner with this label, for `ttl` from now. Earlier holders
    /// notice the loss at their next renewal.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_memory::{MemoryBackend, lock_core::*};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let backend = MemoryBackend::new();
    /// # let (key, owner) = (LockKey::new("order:7")?, Owner::fresh(None)?);
    /// # let ttl = Duration::from_secs(30);
    /// backend.try_acquire(AcquireRequest::new(&key, &owner, ttl)).await?;
    /// backend.steal("order:7", "thief", ttl)?;
    ///
    /// let renewal = RenewRequest::new(&key, &owner, ttl, Renew::AtLeast);
    /// assert!(matches!(backend.renew(&[renewal]).await[..], [Ok(Ownership::Taken)]));
    /// let holder = backend.inspect(&key).await?.unwrap_or_default();
    /// assert_eq!(holder.label.as_deref(), Some("thief"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if the key or the label is invalid, and [`LockError::Entropy`] if the
    /// operating system's random source fails.
    pub fn steal(&self, key: &str, label: &str, ttl: Duration) -> Result<(), LockError> {
        let (key, thief) = (LockKey::new(key)?, Owner::fresh(Some(label))?);
        self.store.steal(&key, thief, ttl);
        Ok(())
    }

    /// Makes the next request of this client fail with `error`, without applying it.
    ///
    /// A request is an attempt, a batch of renewals, a release or an inspection. Failures are
    /// queued: calling this method twice makes the next two requests fail.
    ///
    /// ```
    /// # use lock_memory::{MemoryBackend, lock_core::*};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), LockError> {
    /// let backend = MemoryBackend::new();
    /// let lock = Locks::new(backend.clone()).lock("order:7");
    ///
    /// backend.fail_next(BackendError::permanent("access denied"));
    /// assert!(matches!(lock.acquire().await, Err(LockError::Backend { .. })));
    /// assert!(lock.acquire().await.is_ok());
    /// # Ok(())
    /// # }
    /// ```
    pub fn fail_next(&self, error: BackendError) {
        self.network.add(Fault::Fail(error));
    }

    /// Makes every request of this client fail with `error`, without applying it, until
    /// [`heal`](Self::heal) is called. Wake-ups still arrive.
    ///
    /// This simulates a store that is down. To simulate one that does not respond, use
    /// [`partition`](Self::partition).
    ///
    /// ```
    /// # use lock_memory::{MemoryBackend, lock_core::*};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), LockError> {
    /// let backend = MemoryBackend::new();
    /// let lock = Locks::new(backend.clone()).lock("order:7");
    ///
    /// backend.fail_until_healed(BackendError::transient("connection refused"));
    /// let error = lock.try_acquire().await.unwrap_err();
    /// assert!(matches!(error, LockError::Backend { transient: true, .. }));
    /// backend.heal();
    /// assert!(lock.try_acquire().await.is_ok());
    /// # Ok(())
    /// # }
    /// ```
    pub fn fail_until_healed(&self, error: BackendError) {
        self.network.refuse(Some(error));
    }

    /// Loses the reply to the next request of this client. The store applies the request, but the
    /// client gets the error [`Unknown`](lock_core::BackendErrorKind::Unknown). Several calls
    /// affect several requests, as with [`fail_next`](Self::fail_next).
    ///
    /// ```
    /// # use lock_memory::{MemoryBackend, lock_core::*};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), LockError> {
    /// let backend = MemoryBackend::new();
    /// let guard = Locks::new(backend.clone()).lock("order:7").acquire().await?;
    ///
    /// backend.lose_next_reply();
    /// assert!(matches!(guard.release().await, Err(LockError::Unknown { .. })));
    /// assert!(backend.is_empty(), "it was released all the same");
    /// # Ok(())
    /// # }
    /// ```
    pub fn lose_next_reply(&self) {
        self.network.add(Fault::LoseReply);
    }

    /// Disconnects this client from the store until [`heal`](Self::heal) is called. Requests are
    /// not applied and get no response, so they time out. No wake-up arrives. Methods that tests
    /// use to change the store directly, such as `evict`, still work.
    ///
    /// See the example of the crate `lock-memory`.
    pub fn partition(&self) {
        self.network.cut(true);
    }

    /// Ends a [`partition`](Self::partition) and [failures](Self::fail_until_healed). New requests
    /// get a response, and delayed wake-ups arrive.
    pub fn heal(&self) {
        self.network.refuse(None);
        self.network.cut(false);
    }
}

impl fmt::Debug for MemoryBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryBackend")
            .field("len", &self.len())
            .finish_non_exhaustive()
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for MemoryBackend {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.network
            .call(|| self.store.try_acquire(&request))
            .await?
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let renew_all = || {
            renewals
                .iter()
                .map(|renewal| Ok(self.store.renew(renewal)))
                .collect()
        };
        match self.network.call(renew_all).await {
            Ok(answers) => answers,
            Err(error) => renewals.iter().map(|_| Err(error.clone())).collect(),
        }
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.network.call(|| self.store.release(key, owner)).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.network.call(|| self.store.inspect(key)).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.details(key).await
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_fencing(true)
            .with_wakeups(true)
            .with_order(true)
            .with_hand_over(true)
            .with_any_ttl(true)
            .with_any_runtime(true)
            .with_shared(true)
            .with_counted(true)
            .with_batched_reads(true)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        Some(Arc::new(self.clone()))
    }

    fn address(&self) -> Option<String> {
        Some(format!("memory at {:p}", Arc::as_ptr(&self.store)))
    }

    async fn role(&self, _: &LockKey) -> Result<Role, BackendError> {
        Ok(Role::default())
    }

    async fn idle(&self) {}

    async fn reclaim<'a>(&self, _: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        Ok(Ownership::Absent)
    }

    fn add_holders(&self, _: Holders) {}
}

#[async_trait]
impl ForceRelease for MemoryBackend {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        self.network
            .call(|| self.store.force_release(key))
            .await
            .flatten()
    }

    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let force = || self.store.force_release_if(key, condition);
        self.network.call(force).await?
    }

    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        self.network
            .call(|| self.store.revoke(key, condition))
            .await
    }

    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.network.call(|| self.store.details(key)).await
    }

    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        self.network.call(|| self.store.list(prefix, at_most)).await
    }

    async fn list_jobs(&self, prefix: &str, at_most: usize) -> Result<Vec<LockKey>, BackendError> {
        let entries = self.list(prefix, usize::MAX).await?;
        let mut jobs = JobKeys::new(prefix, at_most);
        jobs.extend(entries.iter().map(|(key, _)| key.as_str()));
        Ok(jobs.finish())
    }
}
