//! Several locks together: [`LockSet`] acquires all of them or none.

mod acquire;
mod guard;
mod watch;

use std::time::Duration;

use crate::api::calls::closure_calls;
use crate::api::lock::DistributedLock;
use crate::policy::{
    GuardPolicy, LocalHandoff, LockOptions, RenewalPolicy, RetryPolicy, option_setters,
};
use crate::types::error::LockError;
use acquire::SetAcquirer;
pub use guard::LockSetGuard;

/// Several locks that are acquired together: all of them or none. Created by
/// [`Locks::all`](crate::Locks::all), and cheap to clone.
///
/// The locks are acquired in the order of their keys. A caller that waits for a lock holds all
/// earlier ones and no later one. Because all callers use the same order, they cannot deadlock. A
/// name that occurs twice counts once.
///
/// Deadlocks are prevented only if a task acquires all its locks in one call. Do not acquire a set
/// while you hold another lock.
///
/// Free locks are requested in batches: first one, then 10, then 100 at a time. If a batch takes
/// between 3 ms and 100 ms, batches grow up to 1,000. So 1,000 locks take 4 to 12 batches, and the
/// CPU time grows about in proportion to the size. Sets are tested with 1,000 locks on Redis,
/// PostgreSQL and a quorum, and with 10,000 in memory.
///
/// [`run`](Self::run) and the other closure calls treat the set as one lock. They return the errors
/// of [`acquire`](Self::acquire) or [`try_acquire`](Self::try_acquire), and cancel the body if any
/// of the locks is lost.
///
/// A limit of [`RenewalPolicy::hold_at_most`] counts from the grant of each lock, so it includes
/// the wait for the others.
///
/// ```
/// # use lock_core::{LockError, Locks};
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// let (from, to) = (9, 3);
/// let both = locks.all([("account", from), ("account", to)]);
/// both.run(async |_guard| println!("moving money")).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct LockSet {
    /// In the order of their keys, without duplicates. Their own options have no effect.
    pub(crate) locks: Vec<DistributedLock>,
    options: LockOptions,
}

impl LockSet {
    pub(crate) fn new(mut locks: Vec<DistributedLock>, options: LockOptions) -> Self {
        locks.sort_by(|one, other| one.key().as_str().cmp(other.key().as_str()));
        locks.dedup_by(|one, other| one.key() == other.key());
        Self { locks, options }
    }

    /// Acquires all locks as a reader: see [`DistributedLock::shared`].
    #[must_use]
    pub fn shared(self) -> Self {
        self.map(DistributedLock::shared)
    }

    /// Treats each lock as a semaphore, and acquires one permit of each: see
    /// [`DistributedLock::permits`].
    #[must_use]
    pub fn permits(self, holders: u32) -> Self {
        self.map(|lock| lock.permits(holders))
    }

    option_setters!();

    pub(crate) fn map_options(mut self, change: impl FnOnce(LockOptions) -> LockOptions) -> Self {
        self.options = change(self.options);
        self
    }

    fn map(mut self, change: impl Fn(DistributedLock) -> DistributedLock) -> Self {
        self.locks = self.locks.into_iter().map(change).collect();
        self
    }

    /// Tries once to acquire each lock. If one of them is busy, the others are released in the
    /// background. Takes at most two operation timeouts for each batch, and one more for each batch
    /// whose locks must be renewed at the end.
    ///
    /// If two callers try the same set at the same time, one of them gets it. If their sets only
    /// overlap, both may find a lock busy.
    ///
    /// # Errors
    ///
    /// Those of [`DistributedLock::try_acquire`], for the first lock that was not taken, and
    /// [`LockError::Lost`] if a lock was lost before all others were taken.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, locks that it has taken are released in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.all(["seat:4", "seat:5"]).try_acquire().await {
    ///     Ok(_guard) => println!("both seats are ours"),
    ///     Err(LockError::Busy { key, .. }) => println!("{key} is taken"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_acquire(&self) -> Result<LockSetGuard, LockError> {
        self.take(false).await
    }

    /// Acquires all locks. The time limit and the retries of the [`RetryPolicy`] apply to the whole
    /// set. Once they are used up, the remaining locks get one attempt each, in batches, as in
    /// [`try_acquire`](Self::try_acquire).
    ///
    /// If a lock is lost while the call waits for another one, the call starts over after the
    /// policy's retry delay. That counts as a retry.
    ///
    /// # Errors
    ///
    /// - Those of [`DistributedLock::acquire`], for the first lock that was not taken.
    /// - [`LockError::Lost`] or [`LockError::Late`] if a lock was lost, or was about to expire,
    ///   before all others were taken, and no time or retry was left to start again.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, locks that it has taken are released in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let guard = locks.all(["orders", "stock"]).acquire().await?;
    /// guard.run(async { println!("exporting both tables") }).await?;
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    pub async fn acquire(&self) -> Result<LockSetGuard, LockError> {
        self.take(true).await
    }

    pub(crate) async fn take(&self, waits: bool) -> Result<LockSetGuard, LockError> {
        SetAcquirer::new(self, waits).acquire().await
    }

    closure_calls! {
        pub fn(&self) -> LockSetGuard { self }
        example(set, "let set = locks.all([\"orders\", \"stock\"]);")
    }
}
