//! A `LockBackend` on a `RecordStore`.

mod cache;
mod clock;
mod doubt;
mod steps;
mod swap;
mod view;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use lock_core::Holder;
use lock_core::backend::force::{
    Finding, ForceCondition, ForceOutcome, ForceRelease, Forced, LockDetails,
};
use lock_core::backend::kit::RecordFacts;
use lock_core::backend::kit::{JobKeys, lock};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Capabilities, LockBackend, LockKey, Moment, Owner,
    Ownership, RenewRequest, Wakeups,
};

use crate::check::{self, CheckError};
use crate::format::Notes;
use crate::not_applied;
use crate::rules::{LockState, Now, Step};
use crate::store::RecordStore;
use cache::Cache;
use clock::{Span, StoreClock};
use steps::ReadySteps;
use swap::{Purpose, record_of};
use view::View;

const DEFAULT_MARGIN: Duration = Duration::from_secs(2);

/// Implements [`LockBackend`] on top of a [`RecordStore`], with fencing tokens, readers,
/// semaphores, hand-overs and [`ForceRelease`]. It keeps no queue of waiters.
///
/// The [crate documentation](crate) has an example.
///
#[doc = include_str!("backend.md")]
pub struct RecordBackend<S: RecordStore> {
    store: S,
    /// The tolerated clock skew. `None` if timestamps are not used to expire entries.
    margin: Option<Duration>,
    wall_clock: Box<dyn Fn() -> Duration + Send + Sync>,
    clock: StoreClock,
    ready: ReadySteps,
    views: Mutex<Cache<Arc<View<S::Version>>>>,
}

impl<S: RecordStore> RecordBackend<S> {
    /// Creates a client of the locks in `store`. It sends nothing yet.
    pub fn new(store: S) -> Self {
        Self {
            store,
            margin: Some(DEFAULT_MARGIN),
            wall_clock: Box::new(|| UNIX_EPOCH.elapsed().unwrap_or_default()),
            clock: StoreClock::default(),
            ready: ReadySteps::new(),
            views: Mutex::new(Cache::new()),
        }
    }

    /// Sets the *margin*: the tolerated clock skew between the store's servers. Default: 2 s.
    ///
    /// If the clocks of the servers differ by more than the margin, a lock can have two holders.
    #[must_use]
    pub const fn with_margin(mut self, margin: Duration) -> Self {
        self.margin = Some(margin);
        self
    }

    /// Ignores the store's timestamps. Use this option for a store whose clock may jump.
    ///
    /// This client then treats an entry as expired only after it has watched the entry for a whole
    /// ttl and seen no renewal. So a caller must wait to get a lock that was never released, for
    /// example because its holder died or called `keep_for`. A single attempt does not get such a
    /// lock. `once_per` fails with `LockError::Invalid`, because a new process would take the old
    /// notes of a job for current ones.
    #[must_use]
    pub const fn without_stamps(mut self) -> Self {
        self.margin = None;
        self
    }

    /// Replaces the wall clock, for tests in virtual time. `now` returns the time since 1970.
    #[must_use]
    pub fn with_wall_clock(mut self, now: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        self.wall_clock = Box::new(now);
        self
    }

    /// Returns the record store on which this backend keeps its locks.
    pub const fn store(&self) -> &S {
        &self.store
    }

    /// Returns a mutable reference to the store, to change its settings.
    pub const fn store_mut(&mut self) -> &mut S {
        &mut self.store
    }

    /// Reads the store's clock in advance, so that the first attempt needs fewer requests.
    ///
    /// # Errors
    ///
    /// Returns the store's error if the request that reads its clock fails.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future is safe, because this method reads and writes no record.
    pub async fn sample_clock(&self) -> Result<(), BackendError> {
        self.clock.refresh(&self.store, None).await
    }

    /// Checks that the store meets the contract of [`RecordStore`]: the store must reject a write
    /// that creates an existing record, a write with an old version, and a write with a version for
    /// a missing record. It must also accept only one of several concurrent writes with the same
    /// version, and timestamp each write.
    ///
    /// The check leaves up to two records of free locks in the store. Their keys are `prefix`
    /// followed by a random name. On a store with a clock, the check takes a little longer than the
    /// tolerated clock skew (see `with_margin`) plus twice the clock's resolution. It cannot prove
    /// that the store's compare-and-swap is atomic.
    ///
    /// # Errors
    ///
    /// Returns the first rule of the contract that the store breaks, or the store's error if a
    /// request fails.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future affects no lock, because the check touches only the test records that it
    /// creates.
    pub async fn check(&self, prefix: &str) -> Result<(), CheckError> {
        check::run(&self.store, prefix, self.margin).await
    }

    /// Runs [`check`](Self::check), and also tests concurrent creation of a record, keys that
    /// differ only slightly, a long record and the clock's resolution. Call it only in a store's
    /// tests, because it leaves about ten records of free locks in the store.
    ///
    /// # Errors
    ///
    /// Returns the first rule of the contract that the store breaks, or the store's error if a
    /// request fails.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future affects no lock, because the check touches only the test records that it
    /// creates.
    pub async fn check_extended(&self, prefix: &str) -> Result<(), CheckError> {
        self.check(prefix).await?;
        check::run_extended(&self.store, prefix, self.margin).await
    }

    /// Runs all checks of the store's contract. In addition to
    /// [`check_extended`](Self::check_extended), it verifies that the store keeps a record after
    /// its lock has expired, and that the store's timestamps do not lag behind its clock. These two
    /// checks take 3 s, and a later version may add more. The `backend_tests!` macro of
    /// `lock-testkit` calls this method.
    ///
    /// # Errors
    ///
    /// Returns the first rule of the contract that the store breaks, or the store's error if a
    /// request fails. See [`CheckError::usual_cause`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future affects no lock, because the check touches only the test records that it
    /// creates.
    pub async fn check_contract(&self, prefix: &str) -> Result<(), CheckError> {
        self.check_extended(prefix).await?;
        check::over_time::run(&self.store, prefix, self.margin).await
    }

    /// Runs [`check_contract`](Self::check_contract). If the check fails, returns a message with
    /// the error and a hint about what usually causes it. The result is text because the caller,
    /// the macro `backend_tests!`, is in a crate that does not know this crate's types.
    #[doc(hidden)]
    pub async fn __contract_violation(&self) -> Option<String> {
        let error = self.check_contract("").await.err()?;
        Some(format!(
            "the contract of `RecordStore` is broken: {error}.\nUsual cause: {}.",
            error.usual_cause()
        ))
    }

    /// Describes this backend for the macro `backend_tests!`, which gets `None` from any other.
    #[doc(hidden)]
    pub async fn __record_facts(&self) -> Result<Option<RecordFacts>, BackendError> {
        let clock = self.store.now().await?.zip(self.margin);
        let lateness =
            clock.map(|(now, margin)| now.resolution.saturating_mul(2).saturating_add(margin));
        Ok(Some(RecordFacts { lateness }))
    }

    fn state(&self, view: &View<S::Version>, moment: Moment) -> LockState<Notes> {
        view.state(moment, self.earliest(view, moment))
    }

    /// A lower bound of the clocks of all the store's servers at `moment`.
    fn earliest(&self, view: &View<S::Version>, moment: Moment) -> Option<Duration> {
        let store_time = self.clock.at(moment).zip(self.margin);
        let earliest = store_time.map(|(time, margin)| time.earliest.saturating_sub(margin));
        earliest.max(*lock(&view.judged_at))
    }

    /// Fencing tokens are based on the store's clock. Its bounds are too coarse to guarantee a
    /// greater token than that of a record that was just deleted. So a new record uses the wall
    /// clock, clamped to those bounds.
    fn now(&self, is_new_record: bool) -> Now {
        let wall = (self.wall_clock)();
        let token_floor = match self.clock.at(Moment::now()) {
            Some(time) if is_new_record => wall.min(time.latest).max(time.earliest),
            Some(time) => time.earliest,
            None if is_new_record => wall,
            None => Duration::ZERO,
        };
        Now { wall, token_floor }
    }
}

impl<S: RecordStore> fmt::Debug for RecordBackend<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordBackend")
            .field("store", &self.store)
            .field("margin", &self.margin)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl<S: RecordStore> LockBackend for RecordBackend<S> {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.attempt(request).await
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        self.renew_by_key(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.remove(key, owner.clone()).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let step = |state: &mut LockState<_>, _| Ok(Step::unchanged(state.holder()));
        self.run(key, Purpose::Inspection, step).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.details(key).await
    }

    fn capabilities(&self) -> Capabilities {
        let of_store = self.store.capabilities();
        Capabilities::new()
            .with_fencing(true)
            .with_hand_over(true)
            .with_any_ttl(true)
            .with_shared(true)
            .with_counted(true)
            .with_wakeups(self.store.wakeups().is_some())
            .with_survives_restart(of_store.survives_restart)
            .with_any_runtime(of_store.any_runtime)
            .with_one_machine(of_store.one_machine)
            .with_pause(of_store.pause)
            .with_watched_expiry(self.margin.is_none())
            .with_merged_renewals(of_store.merged_renewals)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.store.wakeups()
    }

    fn address(&self) -> Option<String> {
        self.store.address()
    }
}

#[async_trait]
impl<S: RecordStore> ForceRelease for RecordBackend<S> {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        self.run(key, Purpose::Force, LockState::force).await
    }

    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let step = |state: &mut LockState<_>, now| state.force_if(condition, now);
        self.run(key, Purpose::Force, step).await
    }

    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let step = |state: &mut LockState<_>, _| state.revoke(condition);
        self.run(key, Purpose::Force, step).await
    }

    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let step =
            |state: &mut LockState<_>, now: Now| Ok(Step::unchanged(state.details(now.wall)));
        let mut details = self.run(key, Purpose::Inspection, step).await?;
        // A record has no queue.
        details.waiters = None;
        Ok(details)
    }

    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        self.store.diagnose(key).await
    }

    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        let asked = Moment::now();
        let all = self.store.list(prefix).await.map_err(not_applied)?;
        let span = Span::since(asked);
        if self.margin.is_some() {
            // If the store's clock was set back, an older sample would make new entries look old.
            self.clock.refresh(&self.store, Some(span.answered)).await?;
        }
        let held = all.iter().filter_map(|stored| {
            let record = record_of(stored).ok()?;
            let key = LockKey::new(record.key.as_str()).ok();
            let key = key.filter(|key| key.as_str().starts_with(prefix))?;
            let previous = lock(&self.views).get(&key).cloned();
            let view = View::new(record, None, span, previous.as_deref(), &[]);
            Some((key, self.state(&view, asked).holder()?))
        });
        let mut held: Vec<_> = held.collect();
        held.sort_by(|(one, _), (other, _)| one.as_str().cmp(other.as_str()));
        held.truncate(at_most);
        Ok(held)
    }

    async fn list_jobs(&self, prefix: &str, at_most: usize) -> Result<Vec<LockKey>, BackendError> {
        let all = self.store.list(prefix).await.map_err(not_applied)?;
        let mut jobs = JobKeys::new(prefix, at_most);
        jobs.extend(
            all.iter()
                .filter_map(|stored| Some(record_of(stored).ok()?.key)),
        );
        Ok(jobs.finish())
    }
}
