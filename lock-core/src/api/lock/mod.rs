//! A single lock: [`DistributedLock`], and the trait [`Lock`] for code that also accepts a mock.
//! `with.rs` runs code under a lock.

mod with;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::task::coop::consume_budget;

use crate::api::guard::LockGuard;
use crate::backend::UNLIMITED;
use crate::engine::acquire::Acquirer;
use crate::engine::client::{ReadBudget, ReadTimeout, StoreClient};
use crate::engine::lease::Context;
use crate::policy::{
    GuardPolicy, LocalHandoff, LockOptions, RenewalPolicy, ResolvedOptions, RetryPolicy, Timeouts,
    option_setters,
};
use crate::runtime::shield::Shield;
use crate::telemetry::cause::Keys;
use crate::types::error::LockError;
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::name::LockName;
pub use with::LockExt;

/// A lock, independent of its implementation. Code that takes a `dyn Lock` can be tested with a
/// mock. A [`LockProvider`](crate::LockProvider) creates such locks by name.
///
/// A `dyn Lock` also has [`run`](#method.run), [`try_run`](#method.try_run), [`with`](#method.with)
/// and [`try_with`](#method.try_with). They call only `acquire` or `try_acquire`, so a wrapper or a
/// mock needs nothing else for them. For a generic type or a mock, import [`LockExt`].
///
/// [`DistributedLock`] implements it for every backend. To support a new store, implement
/// [`LockBackend`](crate::LockBackend) instead.
///
/// To write a wrapper, add the crate `async-trait` to your dependencies:
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::sync::Arc;
/// use fencelock::{Holder, Lock, LockError, LockGuard, LockKey};
///
/// #[derive(Debug)]
/// struct Logged(Arc<dyn Lock>);
///
/// #[async_trait::async_trait]
/// impl Lock for Logged {
///     fn key(&self) -> &LockKey {
///         self.0.key()
///     }
///     async fn try_acquire(&self) -> Result<LockGuard, LockError> {
///         self.0.try_acquire().await.inspect_err(|error| eprintln!("{error}"))
///     }
///     async fn acquire(&self) -> Result<LockGuard, LockError> {
///         self.0.acquire().await.inspect_err(|error| eprintln!("{error}"))
///     }
///     async fn status(&self) -> Result<Option<Holder>, LockError> {
///         self.0.status().await
///     }
/// }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Lock: Debug + Send + Sync {
    /// The key of the lock.
    fn key(&self) -> &LockKey;

    /// See [`DistributedLock::try_acquire`].
    async fn try_acquire(&self) -> Result<LockGuard, LockError>;

    /// See [`DistributedLock::acquire`].
    async fn acquire(&self) -> Result<LockGuard, LockError>;

    /// See [`DistributedLock::status`].
    async fn status(&self) -> Result<Option<Holder>, LockError>;
}

/// A distributed mutex, read-write lock or semaphore: a key on a backend, with options. Created by
/// [`Locks::lock`](crate::Locks::lock), and cheap to clone.
///
/// Locks are not reentrant. A task that holds the lock and acquires it again waits for itself.
#[derive(Debug, Clone)]
#[doc(alias = "mutex")]
pub struct DistributedLock {
    pub(crate) context: Arc<Context>,
    pub(crate) key: LockKey,
    /// Why the key is invalid. Every use of the lock returns this error.
    key_error: Option<LockError>,
    options: LockOptions,
    /// The maximum number of concurrent holders, including this one.
    pub(crate) at_most: u32,
}

impl DistributedLock {
    pub(crate) fn new(
        context: &Arc<Context>,
        prefix: &str,
        name: &impl LockName,
        options: LockOptions,
    ) -> Self {
        let (key, key_error) = LockKey::checked(prefix, name);
        Self {
            context: Arc::clone(context),
            key,
            key_error,
            options,
            at_most: 1,
        }
    }

    /// Acquires a read-write lock as a reader. Any number of readers can hold it concurrently, but
    /// never together with a writer. A writer acquires the same lock without calling this method.
    ///
    /// If the store keeps a queue, a waiting writer is served before readers that arrive later. The
    /// writer enters that queue when the earlier waiters of its own process have been served. On a
    /// store without a queue, readers of other processes overtake the writer, and can starve it.
    ///
    /// A reader cannot be upgraded, because two readers that both tried would wait for each other.
    /// Release the lock first. Concurrent readers have the same fencing token.
    ///
    /// If a lock has several holders, [`status`](Self::status) and [`LockError::Busy`] describe the
    /// entry that lasts longest. [`Holder::others`] counts the other holders.
    ///
    /// A store without shared locks, such as a quorum, returns [`LockError::Unsupported`].
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let reader = locks.lock("report:7").shared().acquire().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    #[doc(alias = "rwlock")]
    pub fn shared(self) -> Self {
        self.permits(UNLIMITED)
    }

    /// Acquires one permit of a semaphore that has `holders` permits.
    ///
    /// The store keeps no configuration. If callers use different numbers, the smallest number
    /// among the current holders and the new caller applies. Fencing tokens do not order concurrent
    /// holders. They only order holders if the semaphore was completely free between their grants.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let one_of_five = locks.lock("export").permits(5).acquire().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    #[doc(alias = "semaphore")]
    pub fn permits(mut self, holders: u32) -> Self {
        self.at_most = holders;
        self
    }

    option_setters!();

    pub(crate) fn map_options(mut self, change: impl FnOnce(LockOptions) -> LockOptions) -> Self {
        self.options = change(self.options);
        self
    }

    /// The key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        &self.key
    }

    /// Tries once to acquire the lock. Takes at most two operation timeouts.
    ///
    /// If this process holds the lock or hands it to its next waiter, through the same
    /// [`Locks`](crate::Locks) or a clone, the result is "busy" without a round trip. The same
    /// applies if the store has returned "busy" to such a waiter within the last 100 ms. If the
    /// process has just dropped the guard, the attempt first waits for the release. Only the store
    /// knows the holders and waiters of [`shared`](Self::shared) locks.
    ///
    /// # Errors
    ///
    /// - [`LockError::Busy`] with the holder, if the lock has one.
    /// - [`LockError::Invalid`] and [`LockError::NoRuntime`], before anything is sent.
    /// - [`LockError::Late`], if the response took too long.
    /// - [`LockError::Backend`], [`LockError::Unknown`] and [`LockError::Conflict`], if the store
    ///   failed or rejected the request.
    /// - [`LockError::Backend`] with a [`pause_left`](LockError::pause_left), during the store's
    ///   recovery pause. If the pause ends within 2 s, the call waits for that instead.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a lock that it may have taken is released in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("import").try_acquire().await {
    ///     Ok(guard) => guard.run(import()).await?,
    ///     Err(LockError::Busy { holder, .. }) => println!("{holder} imports already"),
    ///     Err(error) => return Err(error),
    /// }
    /// # async fn import() {}
    /// # Ok(()) }
    /// ```
    pub async fn try_acquire(&self) -> Result<LockGuard, LockError> {
        Ok(LockGuard::new(self.acquirer()?.try_acquire().await?))
    }

    /// Acquires the lock. Waits and retries according to the [`RetryPolicy`]. Takes at most the
    /// wait time plus two operation timeouts.
    ///
    /// # Fairness
    ///
    /// Callers that wait with the same [`Locks`](crate::Locks) or its clones are served in FIFO
    /// order, and only the first of them contacts the store. For a [`shared`](Self::shared) lock,
    /// the first 32 callers contact the store. For a semaphore, the number of permits also limits
    /// how many do.
    ///
    /// If the store keeps a queue, it serves the processes in FIFO order too. Readers and semaphore
    /// users at the front are admitted together, as many as fit. A waiter can be overtaken after an
    /// outage of the store, or if its latency jumps by seconds, but not because of a steady high
    /// latency. A dead or frozen waiter delays the queue by 3 s, by 3.5 s on etcd, by 5 s on MySQL,
    /// and by up to 30 s at high latency.
    ///
    /// # Errors
    ///
    /// - [`LockError::TimedOut`] with the holder, if the lock still had one when the time limit or
    ///   the number of retries was reached.
    /// - [`LockError::Backend`] or [`LockError::Unknown`], if the store failed at that time.
    /// - Errors that a retry cannot fix are returned immediately: see
    ///   [`try_acquire`](Self::try_acquire) and [`LockError::is_retryable`]. If the store has
    ///   accepted this client before, a rejection such as a wrong password is retried within the
    ///   wait, for at most two minutes.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a lock that it may have taken is released in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let lock = locks.lock(("order", 7)).with_wait(std::time::Duration::from_secs(5));
    /// let guard = lock.acquire().await?;
    /// println!("fencing token {:?}", guard.fencing_token());
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    pub async fn acquire(&self) -> Result<LockGuard, LockError> {
        Ok(LockGuard::new(self.acquirer()?.acquire().await?))
    }

    /// Returns the holder of the lock; `None` if it is free. Takes at most one operation timeout.
    /// An `Ok` also shows that the store is reachable, so this call can serve as a health check.
    ///
    /// After a failover, the result can come from the old primary. The client switches to the new
    /// primary when the old one rejects a write, or when the sentinels name another one.
    ///
    /// # Errors
    ///
    /// [`LockError::Backend`] or [`LockError::Unknown`] if the store failed or did not respond,
    /// [`LockError::Conflict`] if the value at the key is not a lock.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("import").status().await? {
    ///     Some(holder) => println!("held by {holder}"),
    ///     None => println!("free"),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn status(&self) -> Result<Option<Holder>, LockError> {
        self.inspect(ReadTimeout::Usual, Duration::ZERO).await
    }

    /// [`status`](Self::status), with the arguments of [`admit_read`](Self::admit_read).
    pub(crate) async fn inspect(
        &self,
        timeout: ReadTimeout,
        time_to_spare: Duration,
    ) -> Result<Option<Holder>, LockError> {
        let (budget, runtime) = self.admit_read(timeout, time_to_spare).await?;
        let (store, key) = (Arc::clone(&self.context.store), self.key.clone());
        let call = async move { store.inspect(&key, budget).await.into_result(&key) };
        Shield::new(&runtime, call).await
    }

    /// The steps before a read: see [`StoreClient::admit_read`].
    pub(crate) async fn admit_read(
        &self,
        timeout: ReadTimeout,
        time_to_spare: Duration,
    ) -> Result<(ReadBudget, Handle), LockError> {
        self.check()?;
        let (store, timeouts) = (
            self.store(),
            ResolvedOptions::new(&self.options)?.timeouts(),
        );
        let timeout = match timeout {
            ReadTimeout::Usual => timeouts.usual,
            ReadTimeout::Adaptive => store.adaptive_timeout(timeouts),
        };
        store.check_open(&self.key)?;
        let schedule = self.context.schedule(&self.key)?;
        consume_budget().await;
        let budget = store.admit_read(timeouts, timeout, time_to_spare).await;
        store.check_open(&self.key)?;
        Ok((budget, schedule.runtime().clone()))
    }

    /// Returns the exclusive lock with the helper key `kind`. It inherits only the ttl and the
    /// timeout from this lock's options. `purpose` appears in the error if the key is too long.
    pub(crate) fn helper(&self, kind: &str, purpose: &str) -> Result<Self, LockError> {
        let too_long = || {
            let advice = format!("it leaves no room for {purpose}; use a shorter prefix and name");
            LockError::invalid("key", advice)
        };
        let own = ResolvedOptions::new(self.options())?;
        let mut options = LockOptions::default().with_ttl(own.ttl());
        let mut helper = self.clone();
        helper.key = self.key.__helper(kind).ok_or_else(too_long)?;
        // A helper can have a different ttl, and therefore different default timeouts.
        let Timeouts {
            usual, extended, ..
        } = own.timeouts();
        if usual == extended {
            options = options.with_op_timeout(usual);
        }
        Ok(helper.permits(1).with_options(options))
    }

    pub(crate) fn options(&self) -> &LockOptions {
        &self.options
    }

    /// How the log treats this lock's key in the text of an error.
    pub(crate) fn keys_in_logs(&self) -> Keys<'_> {
        Keys::of(&self.key, self.options.names_key())
    }

    /// Whether grants have fencing tokens.
    pub(crate) fn has_fencing(&self) -> bool {
        self.context.store.capabilities.fencing
    }

    /// Fails if the key is invalid.
    pub(crate) fn check(&self) -> Result<(), LockError> {
        self.key_error.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn acquirer(&self) -> Result<Acquirer<'_>, LockError> {
        self.acquirer_with(&self.options)
    }

    /// Creates an acquirer that uses `options` instead of the lock's own options.
    pub(crate) fn acquirer_with<'a>(
        &'a self,
        options: &'a LockOptions,
    ) -> Result<Acquirer<'a>, LockError> {
        self.check()?;
        Acquirer::new(&self.context, &self.key, options, self.at_most)
    }

    pub(crate) fn store(&self) -> &StoreClient {
        &self.context.store
    }
}

#[async_trait]
impl Lock for DistributedLock {
    fn key(&self) -> &LockKey {
        Self::key(self)
    }

    async fn try_acquire(&self) -> Result<LockGuard, LockError> {
        Self::try_acquire(self).await
    }

    async fn acquire(&self) -> Result<LockGuard, LockError> {
        Self::acquire(self).await
    }

    async fn status(&self) -> Result<Option<Holder>, LockError> {
        Self::status(self).await
    }
}

// Not for every `Arc<L>`: this trait would then hide the methods of `L` that have the same names.
#[async_trait]
impl Lock for Arc<dyn Lock + '_> {
    fn key(&self) -> &LockKey {
        (**self).key()
    }

    async fn try_acquire(&self) -> Result<LockGuard, LockError> {
        (**self).try_acquire().await
    }

    async fn acquire(&self) -> Result<LockGuard, LockError> {
        (**self).acquire().await
    }

    async fn status(&self) -> Result<Option<Holder>, LockError> {
        (**self).status().await
    }
}
