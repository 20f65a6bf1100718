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
use crate::telemetry::MetricLabel;
use crate::types::error::BackendError;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// While a runtime shuts down, a failed release is retried only if its request took at least this
/// long. Such a request may only have been waiting for a connection to open. A request that failed
/// sooner was probably rejected.
const SLOW_FAILURE: Duration = Duration::from_millis(100);

/// A value that a background release keeps until its first request gets a response or fails.
pub(crate) trait UntilResponse: Send + Sync + 'static {
    /// `found` is the store's response, unless there was none, or an earlier release may have
    /// removed the entry.
    fn finish(self, found: Option<Ownership>);
}

impl UntilResponse for () {
    fn finish(self, _: Option<Ownership>) {}
}

/// A drop guard that spawns a background task to release an owner's entry, unless `cancel` was
/// called. The task runs on the runtime of the [`ReleaseLimiter`].
pub(crate) struct CleanupGuard<'a, K: UntilResponse = ()> {
    store: &'a Arc<StoreClient>,
    releases: &'a Arc<ReleaseLimiter>,
    key: &'a LockKey,
    owner: &'a Owner,
    timeouts: Timeouts,
    metric_label: MetricLabel,
    latest_expiry: Deadline,
    may_appear_later: bool,
    /// A value that is kept alive until the first release request gets a response or fails. For
    /// example, it can keep the next waiter of this process from sending an attempt before then.
    keep: Option<K>,
    is_repeated: bool,
    is_done: bool,
}

/// The background task that releases one owner's entry. A [`CleanupGuard`] spawns it when it is
/// dropped.
struct BackgroundRelease<K> {
    store: Arc<StoreClient>,
    releases: Arc<ReleaseLimiter>,
    key: LockKey,
    owner: Owner,
    timeouts: Timeouts,
    metric_label: MetricLabel,
    /// The latest time at which the entry expires if no release reaches the store.
    latest_expiry: Deadline,
    /// Whether the attempt that creates the entry may still be in transit. If so, one release is
    /// not enough, because the entry may appear after that release.
    may_appear_later: bool,
    /// For example, a guard that makes the waiters of this process wait until it is dropped.
    until_response: Option<K>,
    /// Dropped together with `until_response`.
    first_done: Option<oneshot::Sender<()>>,
    /// The response to the only release that can have removed the entry.
    found: Option<Ownership>,
    /// Whether another release of this entry was sent, which may have removed it.
    is_repeated: bool,
    /// How long the last request for this entry took.
    took: Duration,
    /// Makes a shutdown wait for this task while it is `Some`. In its last phase, the task repeats
    /// the release only as a precaution, in case a stalled attempt still creates the entry. This
    /// field is then `None`, so that a shutdown does not wait for that phase.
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
    /// Creates a `CleanupGuard` for an attempt that is about to be sent. Unless it is cancelled,
    /// dropping it releases any entry that the attempt creates.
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

impl<'a, K: UntilResponse> CleanupGuard<'a, K> {
    /// Creates the guard for an entry that exists, and may last until `latest_expiry`.
    ///
    /// `keep` is an optional value for the background release task to hold. It also determines how
    /// that task treats a missing entry:
    ///
    /// - If it is `Some`, its value is not dropped until the first background release gets a
    ///   response or fails.
    /// - If it is `None`, the caller is expected to send a release itself, which may remove the
    ///   entry first. So the background release does not report a missing entry as a lost lock.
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
            metric_label: MetricLabel::default(),
            latest_expiry,
            may_appear_later: false,
            is_repeated: keep.is_none(),
            keep,
            is_done: false,
        }
    }

    /// Counts the release under `label`.
    pub(crate) fn with_metric_label(mut self, label: MetricLabel) -> Self {
        self.metric_label = label;
        self
    }

    /// Records that the attempt was granted. The attempt is thus no longer in transit, so the
    /// cleanup need not handle the case that it reaches the store after the release.
    pub(crate) fn granted(mut self) -> Self {
        self.may_appear_later = false;
        self
    }

    /// Records that the same entry is also being released by another request. If that request
    /// arrives first, this release finds no entry, which then does not mean that the lock was lost.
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
            metric_label: self.metric_label,
            latest_expiry: self.latest_expiry,
            may_appear_later: self.may_appear_later,
            is_repeated: self.is_repeated,
            until_response: self.keep.take(),
            first_done,
            found: None,
            took,
            call: Some(self.store.owned_call()),
            error: None,
        };
        // Avoid boxing the task, because this is a hot path: it runs whenever the guard of an
        // uncontended lock is dropped.
        self.releases.spawner().spawn_unboxed(release);
    }
}

impl<K: UntilResponse> Drop for CleanupGuard<'_, K> {
    fn drop(&mut self) {
        self.spawn(None, Duration::ZERO);
    }
}

impl<K: UntilResponse> Job for BackgroundRelease<K> {
    type Output = ();

    async fn run(&mut self, delay: Option<EndDelay>) {
        if self.call.is_none() {
            // The runtime shut down, and this task was restarted on another thread. The task has
            // already finished the releases that a shutdown waits for. It was only sending extra
            // releases, in case a delayed attempt still creates its entry in the store. Stop here,
            // because those extra releases must not delay the exit of the process.
            return;
        }
        let was_slow = needs_permit(self.took, self.timeouts);
        let mut last = match delay {
            Some(_) => boxed(self.release_before_exit()).await,
            None => self.release().await,
        };
        if let Some(kept) = self.until_response.take() {
            kept.finish(self.found);
        }
        drop((self.first_done.take(), delay));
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
                .left_to_expire(&self.key, self.metric_label, self.error.as_ref());
        }
    }
}

impl<K: UntilResponse> BackgroundRelease<K> {
    /// Cleans up after an attempt that got no response, by sending repeated release requests. One
    /// release is not enough, because the attempt may reach the store later and create its entry
    /// then. `last` is the result of the first release, which the caller has already sent.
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
            // This task cleans up after an attempt that got no response. If the previous release
            // got none either, the store was stalled, and may now process requests out of order. So
            // finding no entry proves nothing yet: the attempt may be next. Release once more.
            if (before, last) == (ReleaseOutcome::Unknown, ReleaseOutcome::NotFound) {
                pause = self.timeouts.usual;
                continue;
            }
            pause = self.next_pause(pause);
            if last.is_answered() || pause.is_zero() {
                break;
            }
            if is_missing && !store.abandoned.contains(&self.owner) {
                return store.losses.left_to_expire(
                    &self.key,
                    self.metric_label,
                    self.error.as_ref(),
                );
            }
        }
        // The attempt got no response. If it was slow, or the store is slow now, its write may
        // still be stalled in the store. In that case, keep sending releases until one removes the
        // entry, or until the entry must have expired. A shutdown cancels these extra releases.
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

    /// Sleeps for `pause` before the release is retried. A shutdown shortens the sleep to at most
    /// one operation timeout. After a long outage, `pause` can be so long that the shutdown would
    /// otherwise time out before the retry is sent.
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
    /// one operation timeout, because a request that reaches the store late also makes the entry
    /// expire late.
    fn time_left(&self) -> Duration {
        let now = Moment::now();
        let past = self.latest_expiry.past(&now);
        let extra = self.timeouts.usual.saturating_sub(past);
        self.latest_expiry.left(&now).saturating_add(extra)
    }

    /// Like [`release`](Self::release), but for use while a runtime shuts down. The process may
    /// exit afterwards, so a failed request is retried immediately, for a limited time. A request
    /// that fails within 100 ms is not retried, because it was probably rejected.
    async fn release_before_exit(&mut self) -> ReleaseOutcome {
        let start = Moment::now();
        loop {
            // After a slow request, `release` waits for a permit from the semaphore that limits
            // concurrent requests. That wait could hang here, because tasks of the runtime that is
            // shutting down may hold all the permits. To skip the wait, pretend that the last
            // request took no time.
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
        // This release may be cleaning up after an attempt that got no response. If so, and if the
        // previous request (that attempt or an earlier release) was slow, the store may be
        // overloaded. In that case, first wait for a permit from the semaphore that limits
        // concurrent requests.
        if self.may_appear_later && needs_permit(self.took, self.timeouts) {
            // Limit the wait for a request permit, so that background tasks do not pile up here
            // during a long outage. A timeout counts as a failed release, which lets this task
            // check whether to give up. It gives up once its attempt has been evicted from
            // `AbandonedAttempts`, the bounded list of attempts that got no response.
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
        // Set before the request is sent, because this job starts again if its runtime ends.
        let is_repeated = std::mem::replace(&mut self.is_repeated, true);
        let release = pin!(self.store.release(&self.key, &self.owner, budget));
        let outcome = permit.run(timeout, release).await;
        self.took = start.elapsed();
        self.error = outcome.error().cloned();
        if let Outcome::Answered(found) = outcome {
            self.found = Some(found).filter(|found| *found == Ownership::Held || !is_repeated);
        }
        let release_outcome = match outcome {
            Outcome::Answered(Ownership::Held) => ReleaseOutcome::Gone,
            Outcome::Answered(_) => ReleaseOutcome::NotFound,
            Outcome::NotApplied(_) => ReleaseOutcome::NotApplied,
            Outcome::Unknown(_) => ReleaseOutcome::Unknown,
        };
        if !self.may_appear_later {
            let response = match outcome {
                // An earlier release may have removed the entry, so a missing entry does not mean
                // that the lock was lost.
                Outcome::Answered(_) if is_repeated => Ok(Ownership::Held),
                outcome => outcome.into_result(&self.key),
            };
            self.store
                .count_release(&self.key, self.metric_label, &response);
        }
        release_outcome
    }
}
