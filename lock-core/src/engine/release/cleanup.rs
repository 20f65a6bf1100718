//! Releases entries in the background: after an attempt with an unknown outcome, after a guard was
//! dropped, and after a release failed.
//!
//! An entry without a guard blocks its lock until it expires. So a background task releases it, and
//! retries with exponential backoff for as long as the entry may exist. There are two cases:
//!
//! - The entry belonged to a guard. The task ends as soon as the store responds to a release.
//! - The attempt got no response, so the store may still create the entry after the first release.
//!   The task therefore releases again after a delay. If the attempt or the store was slow, the
//!   task keeps releasing until it has removed the entry or the ttl has passed.
//!
//! A background release cannot harm another holder, because it removes only the entry of its own
//! owner, and an owner is never reused for another attempt.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::backend::Ownership;
use crate::engine::client::{Budget, InFlightCall, Outcome, StoreClient, needs_permit};
use crate::engine::release::limiter::ReleaseLimiter;
use crate::policy::{MAX_EXTENDED_TIMEOUT, Timeouts};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::spawner::{END_LIMIT, EndDelay, Job};
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::BackendError;
use crate::types::key::LockKey;
use crate::types::owner::Owner;
use crate::types::released::Released;

/// Decides whether a failed release is retried while its runtime shuts down. A release that fails
/// faster than this was probably rejected, and is not retried. A release that fails more slowly is
/// retried, because it may only have been waiting for a connection to open.
const SLOW_FAILURE: Duration = Duration::from_millis(100);

/// A drop guard that spawns a background task to release an owner's entry, unless `cancel` was
/// called. The task runs on the runtime of the [`ReleaseLimiter`].
pub(crate) struct CleanupGuard<'a, K: Send + Sync + 'static = ()> {
    store: &'a Arc<StoreClient>,
    releases: &'a Arc<ReleaseLimiter>,
    key: &'a LockKey,
    owner: &'a Owner,
    timeouts: Timeouts,
    latest_expiry: Deadline,
    may_appear_later: bool,
    /// Any value that must not be dropped until the first release request gets a response or fails,
    /// such as a guard that blocks the lock's wait queue.
    keep: Option<K>,
    is_repeated: bool,
    is_done: bool,
}

/// The background task that releases one owner's entry. A [`CleanupGuard`] spawns it when it is
/// dropped.
struct BackgroundRelease<T> {
    store: Arc<StoreClient>,
    releases: Arc<ReleaseLimiter>,
    key: LockKey,
    owner: Owner,
    timeouts: Timeouts,
    /// The latest time at which the entry expires if no release reaches the store.
    latest_expiry: Deadline,
    /// Whether the attempt that creates the entry may still be in transit. If so, one release is
    /// not enough, because the entry may appear after that release.
    may_appear_later: bool,
    /// Any value that must not be dropped until the first release request gets a response or fails,
    /// such as a guard that blocks the lock's wait queue.
    until_response: Option<T>,
    /// Whether another release of this entry was sent, which may have removed it.
    is_repeated: bool,
    /// How long the last request for this entry took.
    took: Duration,
    /// Makes a shutdown wait for this task. It is set to `None` when the task only keeps releasing
    /// as a precaution, in case a stalled attempt still creates the entry. A shutdown does not wait
    /// for those releases.
    call: Option<InFlightCall>,
    /// Why the last release has failed, for the log.
    error: Option<BackendError>,
}

/// The result of one release request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReleaseOutcome {
    /// This release has removed the entry, or the entry has expired.
    Gone,
    /// The store has no such entry now. An attempt that is still in transit may create it.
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
    /// Creates the guard for an attempt that is about to be sent.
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
    /// Creates the guard for an entry that exists, and may last until `latest_expiry`.
    ///
    /// `keep` has two effects:
    ///
    /// - With `Some`, the value stays alive until the first background release gets a response or
    ///   fails.
    /// - `None` means that the caller sends a release of its own before it drops the guard. That
    ///   release may remove the entry first, so the background release does not report a missing
    ///   entry as a lost lock.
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

    /// Records that the attempt was granted. The attempt can then no longer create the entry after
    /// it was released, so the cleanup does not need to watch for that.
    pub(crate) fn granted(mut self) -> Self {
        self.may_appear_later = false;
        self
    }

    /// Records that another release of the same entry is being sent, and may remove it first.
    pub(crate) fn repeated(mut self) -> Self {
        self.is_repeated = true;
        self
    }

    /// Disarms the guard, because there is nothing to release.
    pub(crate) fn cancel(mut self) {
        self.is_done = true;
    }

    /// Starts a background task that releases the entry of an attempt with an unknown outcome.
    /// `took` is how long that attempt took.
    ///
    /// The task may send several release requests. The returned receiver resolves when the first
    /// one gets a response or fails. The receiver always yields an error, because the task signals
    /// by dropping the sender.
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
            error: None,
        };
        // Avoid boxing the task, because this is a hot path: it runs whenever the guard of an
        // uncontended lock is dropped.
        self.releases.spawner().spawn_unboxed(release);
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
            // The runtime shut down, and this task was restarted on another thread. The task has
            // already sent its required releases, and was only watching for an entry that a stalled
            // attempt might still create. That precaution must not delay the exit of the process,
            // so stop here.
            return;
        }
        let was_slow = needs_permit(self.took, self.timeouts);
        let mut last = match delay {
            Some(_) => boxed(self.release_before_exit()).await,
            None => self.release().await,
        };
        drop((self.until_response.take(), delay));
        self.is_repeated = true;
        if self.may_appear_later {
            boxed(self.watch_for_entry(last, was_slow)).await;
            return;
        }
        let mut pause = self.timeouts.usual;
        while !last.is_answered() && !pause.is_zero() {
            boxed(self.pause(pause)).await;
            last = self.release().await;
            pause = self.next_pause(pause);
        }
        if !last.is_answered() {
            self.store
                .losses
                .left_to_expire(&self.key, self.error.as_ref());
        }
    }
}

impl<T: Send + Sync> BackgroundRelease<T> {
    /// Keeps sending releases after an attempt that got no response. The attempt may still reach
    /// the store, and create its entry after a release has found nothing to remove. The caller has
    /// already sent one release, and `last` is its result.
    async fn watch_for_entry(&mut self, mut last: ReleaseOutcome, was_slow: bool) {
        let store = Arc::clone(&self.store);
        let mut pause = self.timeouts.usual;
        let mut is_missing = last != ReleaseOutcome::Gone;
        if is_missing {
            store.abandoned.add(&self.key, &self.owner);
        }
        // First phase: retry the release with backoff, until the store responds to a retry. A
        // shutdown waits for this phase.
        loop {
            boxed(self.pause(pause)).await;
            let before = std::mem::replace(&mut last, self.release().await);
            is_missing &= last != ReleaseOutcome::Gone;
            // Send one more release if this one found no entry and the previous one had an unknown
            // outcome. The store may be recovering from a stall, and may process requests out of
            // order. So the attempt that got no response could still create its entry.
            if (before, last) == (ReleaseOutcome::Unknown, ReleaseOutcome::NotFound) {
                pause = self.timeouts.usual;
                continue;
            }
            pause = self.next_pause(pause);
            if last.is_answered() || pause.is_zero() {
                break;
            }
            if is_missing && !store.abandoned.contains(&self.owner) {
                return store.losses.left_to_expire(&self.key, self.error.as_ref());
            }
        }
        // Second phase, only if the attempt or the store was slow: the attempt's write may still be
        // stalled in the store. So keep sending releases until one removes the entry, or until the
        // entry must have expired. A shutdown cancels this phase.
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
        store.unless_closed(boxed(watch)).await;
    }

    /// Returns the delay before the next retry: twice `pause`, but at most 30 s, and no longer than
    /// the entry may still exist. So a long outage causes few requests, and the lock is still freed
    /// soon after the outage ends.
    fn next_pause(&self, pause: Duration) -> Duration {
        let longest = MAX_EXTENDED_TIMEOUT.saturating_mul(3);
        pause.saturating_mul(2).min(longest).min(self.time_left())
    }

    /// Sleeps for `pause` before the release is retried. During a shutdown, sleeps for at most one
    /// operation timeout, so that the retry is sent before the shutdown times out. Without this
    /// limit, the backoff after a long outage would be too long for that.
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

    /// Returns how much longer the entry may exist in the store. The result includes a margin of
    /// one operation timeout, because the store may have applied the request that set the expiry
    /// late.
    fn time_left(&self) -> Duration {
        let now = Moment::now();
        let past = self.latest_expiry.past(&now);
        let extra = self.timeouts.usual.saturating_sub(past);
        self.latest_expiry.left(&now).saturating_add(extra)
    }

    /// Like [`release`](Self::release), for a runtime that is shutting down and waits for the
    /// result. The process may exit afterwards, so a release that fails slowly is retried
    /// immediately.
    async fn release_before_exit(&mut self) -> ReleaseOutcome {
        let start = Moment::now();
        loop {
            // Reset the duration of the last request, so that `release` does not wait for the
            // semaphore that limits concurrent requests. It waits only after a slow request. That
            // wait could hang here, because tasks of the runtime that is shutting down may hold all
            // the permits.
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
        // If an attempt got no response and the last request for its entry was slow, the store may
        // be overloaded. So before sending the release, wait until the client's limit on concurrent
        // requests allows it.
        if self.may_appear_later && needs_permit(self.took, self.timeouts) {
            // Limit the wait for the semaphore, so that background tasks do not pile up here during
            // a long outage. A timeout counts as a failed release. After a failed release, this
            // task exits if its attempt has been evicted from the bounded list of attempts that got
            // no response (`AbandonedAttempts`).
            let limit = self.timeouts.extended.saturating_mul(5);
            match timer::timeout(limit, boxed(self.store.request_permit(self.timeouts))).await {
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
        self.error = outcome.error().cloned();
        let release_outcome = match outcome {
            Outcome::Answered(Ownership::Held) => ReleaseOutcome::Gone,
            Outcome::Answered(_) => ReleaseOutcome::NotFound,
            Outcome::NotApplied(_) => ReleaseOutcome::NotApplied,
            Outcome::Unknown(_) => ReleaseOutcome::Unknown,
        };
        if !self.may_appear_later {
            let result = match outcome {
                // An earlier release may have removed the entry, so a missing entry does not mean
                // that the lock was lost.
                Outcome::Answered(_) if self.is_repeated => Ok(Released::Released),
                outcome => self.store.released(&self.key, outcome),
            };
            telemetry::released(&self.key, &result);
        }
        release_outcome
    }
}
