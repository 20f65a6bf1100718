//! Background releases: of attempts with an unknown outcome, of dropped guards, and of releases
//! that failed.
//!
//! An entry without a guard blocks its lock until its ttl ends. So its release belongs to a task of
//! the library, which repeats it with pauses that double, for as long as the entry may exist:
//!
//! - The entry of a guard exists already, so the first answer ends the task.
//! - The entry of an attempt without an answer may be created at any later time. A release that
//!   finds nothing proves nothing, so a second one follows after a pause. If the attempt or the
//!   store was slow, the write may be stalled, and the task goes on until it has removed the entry.
//!
//! No release can harm another holder, because its owner is never used for another attempt.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::backend::Ownership;
use crate::engine::client::{Budget, InFlightCall, Outcome, StoreClient, needs_slot};
use crate::engine::release::limiter::ReleaseLimiter;
use crate::policy::{MAX_EXTENDED_TIMEOUT, Timeouts};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::spawner::{END_LIMIT, EndDelay, Job};
use crate::runtime::timer;
use crate::telemetry;
use crate::types::key::LockKey;
use crate::types::owner::Owner;
use crate::types::released::Released;

/// A release that fails sooner was refused. One that fails later may have waited for a connection
/// that is still being opened.
const SLOW_FAILURE: Duration = Duration::from_millis(100);

/// Releases an owner's entry in the background when it is dropped, unless it was cancelled. The
/// runtime is that of the limiter.
pub(crate) struct CleanupGuard<'a, K: Send + Sync + 'static = ()> {
    store: &'a Arc<StoreClient>,
    releases: &'a Arc<ReleaseLimiter>,
    key: &'a LockKey,
    owner: &'a Owner,
    timeouts: Timeouts,
    latest_expiry: Deadline,
    may_appear_later: bool,
    /// Dropped when the first release was answered or has timed out.
    keep: Option<K>,
    is_repeated: bool,
    is_done: bool,
}

/// The task of a [`CleanupGuard`].
struct BackgroundRelease<T> {
    store: Arc<StoreClient>,
    releases: Arc<ReleaseLimiter>,
    key: LockKey,
    owner: Owner,
    timeouts: Timeouts,
    /// The entry has ended by then on its own.
    latest_expiry: Deadline,
    /// The request that creates the entry may still be on its way, so one release is not enough.
    may_appear_later: bool,
    /// Dropped when the first release was answered or has timed out.
    until_response: Option<T>,
    /// Whether another release of this entry was sent, which may have removed it.
    is_repeated: bool,
    /// How long the last request for this entry has taken.
    took: Duration,
    /// Makes a shutdown wait. `None` once no entry is known to be left.
    call: Option<InFlightCall>,
}

/// How one background release has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReleaseOutcome {
    /// This release has removed the entry, or the entry's time is over.
    Gone,
    /// The store has no such entry now. An attempt that is still on its way may create it.
    NotFound,
    NotApplied,
    Unknown,
}

impl ReleaseOutcome {
    const fn is_answered(self) -> bool {
        matches!(self, Self::Gone | Self::NotFound)
    }
}

impl<'a> CleanupGuard<'a> {
    /// For an attempt that is about to be sent.
    pub(crate) fn for_attempt(
        store: &'a Arc<StoreClient>,
        releases: &'a Arc<ReleaseLimiter>,
        key: &'a LockKey,
        owner: &'a Owner,
        timeouts: Timeouts,
        latest_expiry: Deadline,
    ) -> Self {
        let mut guard = Self::for_entry(store, releases, key, owner, timeouts, latest_expiry, None);
        guard.may_appear_later = true;
        guard
    }
}

impl<'a, K: Send + Sync + 'static> CleanupGuard<'a, K> {
    /// For an entry that exists and may last until `latest_expiry`. `keep` is dropped after the
    /// first answer. It is `None` if another release is sent first.
    pub(crate) fn for_entry(
        store: &'a Arc<StoreClient>,
        releases: &'a Arc<ReleaseLimiter>,
        key: &'a LockKey,
        owner: &'a Owner,
        timeouts: Timeouts,
        latest_expiry: Deadline,
        keep: Option<K>,
    ) -> Self {
        Self {
            store,
            releases,
            key,
            owner,
            timeouts,
            latest_expiry,
            may_appear_later: false,
            is_repeated: keep.is_none(),
            keep,
            is_done: false,
        }
    }

    /// The attempt was granted, so the entry exists already.
    pub(crate) fn granted(mut self) -> Self {
        self.may_appear_later = false;
        self
    }

    /// Another release of the entry is sent too, and may remove it first.
    pub(crate) fn repeated(mut self) -> Self {
        self.is_repeated = true;
        self
    }

    /// There is nothing to release.
    pub(crate) fn cancel(mut self) {
        self.is_done = true;
    }

    /// Starts the release now, for an attempt that `took` this long. The receiver resolves, with a
    /// meaningless error, when the first release was answered or has timed out.
    pub(crate) fn start(mut self, took: Duration) -> oneshot::Receiver<()> {
        let (first_done, first) = oneshot::channel();
        self.spawn(Some(first_done), took);
        first
    }

    fn spawn(&mut self, first_done: Option<oneshot::Sender<()>>, took: Duration) {
        if std::mem::replace(&mut self.is_done, true) {
            return;
        }
        let release = BackgroundRelease {
            store: Arc::clone(self.store),
            releases: Arc::clone(self.releases),
            key: self.key.clone(),
            owner: self.owner.clone(),
            timeouts: self.timeouts,
            latest_expiry: self.latest_expiry,
            may_appear_later: self.may_appear_later,
            is_repeated: self.is_repeated,
            until_response: Some((first_done, self.keep.take())),
            took,
            call: Some(self.store.owned_call()),
        };
        self.releases.spawner().spawn(release);
    }
}

impl<K: Send + Sync + 'static> Drop for CleanupGuard<'_, K> {
    fn drop(&mut self) {
        self.spawn(None, Duration::ZERO);
    }
}

impl<T: Send + Sync + 'static> Job for BackgroundRelease<T> {
    type Output = ();

    async fn run(&mut self, delay: Option<EndDelay>) {
        if self.call.is_none() {
            // The runtime has ended during `watch_for_entry`, which does not delay the exit.
            return;
        }
        let was_slow = needs_slot(self.took, self.timeouts);
        let mut last = match delay {
            Some(_) => self.release_before_exit().await,
            None => self.release().await,
        };
        drop((self.until_response.take(), delay));
        self.is_repeated = true;
        if self.may_appear_later {
            self.watch_for_entry(last, was_slow).await;
            return;
        }
        let mut pause = self.timeouts.usual;
        while !last.is_answered() && !pause.is_zero() {
            self.pause(pause).await;
            last = self.release().await;
            pause = self.next_pause(pause);
        }
        if !last.is_answered() {
            self.store.losses.left_to_expire(&self.key);
        }
    }
}

impl<T> BackgroundRelease<T> {
    /// Repeats the release of an attempt without an answer. `last` is the end of the first release.
    async fn watch_for_entry(&mut self, mut last: ReleaseOutcome, was_slow: bool) {
        let store = Arc::clone(&self.store);
        let mut pause = self.timeouts.usual;
        let mut is_missing = last != ReleaseOutcome::Gone;
        if is_missing {
            store.abandoned.add(&self.key, &self.owner);
        }
        // A shutdown waits until the store has answered a release that was sent after a pause.
        loop {
            self.pause(pause).await;
            let before = std::mem::replace(&mut last, self.release().await);
            is_missing &= last != ReleaseOutcome::Gone;
            // A store that wakes from a stall can handle the release before the waiting attempt.
            if (before, last) == (ReleaseOutcome::Unknown, ReleaseOutcome::NotFound) {
                pause = self.timeouts.usual;
                continue;
            }
            pause = self.next_pause(pause);
            if last.is_answered() || pause.is_zero() {
                break;
            }
            if is_missing && !store.abandoned.contains(&self.owner) {
                return store.losses.left_to_expire(&self.key);
            }
        }
        self.call = None;
        is_missing &= was_slow || store.is_slow();
        let watch = async {
            while is_missing && pause < self.time_left() {
                timer::sleep(pause).await;
                is_missing = store.abandoned.contains(&self.owner)
                    && self.release().await != ReleaseOutcome::Gone;
                pause = pause.saturating_mul(2);
            }
        };
        store.unless_closed(pin!(watch)).await;
    }

    /// The pauses double up to half a minute, so that the lock is free soon after a long outage.
    fn next_pause(&self, pause: Duration) -> Duration {
        let longest = MAX_EXTENDED_TIMEOUT.saturating_mul(3);
        pause.saturating_mul(2).min(longest).min(self.time_left())
    }

    /// Waits before the next release. After a long outage the pauses are longer than a shutdown
    /// waits, so a shutdown cuts them to one operation timeout.
    async fn pause(&mut self, pause: Duration) {
        let start = Moment::now();
        let shortest = pause.min(self.timeouts.usual);
        if self
            .store
            .unless_closed(pin!(timer::sleep(pause)))
            .await
            .is_none()
        {
            timer::sleep(shortest.saturating_sub(start.elapsed())).await;
        }
    }

    /// How long there may be an entry: until its latest expiry, and for another operation timeout,
    /// within which a request without an answer may have been applied.
    fn time_left(&self) -> Duration {
        let now = Moment::now();
        let past = self.latest_expiry.past(&now);
        let extra = self.timeouts.usual.saturating_sub(past);
        self.latest_expiry.left(&now).saturating_add(extra)
    }

    /// As [`release`](Self::release), while the end of a runtime waits. The process may exit
    /// afterwards, so a release that fails slowly is sent again at once.
    async fn release_before_exit(&mut self) -> ReleaseOutcome {
        let start = Moment::now();
        loop {
            // The slots may be with tasks of the runtime that ends.
            self.took = Duration::ZERO;
            let outcome = self.release().await;
            let is_rejected = self.took < SLOW_FAILURE;
            if outcome.is_answered() || is_rejected || start.elapsed() >= END_LIMIT {
                return outcome;
            }
        }
    }

    async fn release(&mut self) -> ReleaseOutcome {
        let start = Moment::now();
        let mut request_permit = None;
        // An attempt may have failed because the store is full. Its release must not add to that.
        if self.may_appear_later && needs_slot(self.took, self.timeouts) {
            // The wait ends, so that the bound on abandoned attempts also bounds these tasks.
            let limit = self.timeouts.extended.saturating_mul(5);
            match timer::timeout(limit, pin!(self.store.request_permit(self.timeouts))).await {
                Some(granted) => request_permit = granted,
                None => return ReleaseOutcome::NotApplied,
            }
        }
        let permit = self.releases.permit().await;
        if (permit.was_delayed || request_permit.is_some()) && self.time_left().is_zero() {
            return ReleaseOutcome::Gone;
        }
        let timeout = self.store.adaptive_timeout(self.timeouts);
        let budget = Budget::of(timeout)
            .for_lock(self.timeouts)
            .with_permit(request_permit)
            .failing_fast();
        let release = pin!(self.store.release(&self.key, &self.owner, budget));
        let outcome = permit.run(timeout, release).await;
        self.took = start.elapsed();
        let release_outcome = match outcome {
            Outcome::Answered(Ownership::Held) => ReleaseOutcome::Gone,
            Outcome::Answered(_) => ReleaseOutcome::NotFound,
            Outcome::NotApplied(_) => ReleaseOutcome::NotApplied,
            Outcome::Unknown(_) => ReleaseOutcome::Unknown,
        };
        if !self.may_appear_later {
            let result = match outcome {
                // A repeated release that finds no entry of its own proves no loss.
                Outcome::Answered(_) if self.is_repeated => Ok(Released::Released),
                outcome => self.store.released(&self.key, outcome),
            };
            telemetry::released(&self.key, &result);
        }
        release_outcome
    }
}
