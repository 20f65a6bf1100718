//! Background releases: of attempts with an unknown outcome, of dropped guards, and of releases
//! that failed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::backend::Ownership;
use crate::engine::client::{Budget, InFlightCall, Outcome, StoreClient};
use crate::engine::release::limiter::ReleaseLimiter;
use crate::policy::Timeouts;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::spawner::{END_LIMIT, EndDelay, Job};
use crate::runtime::timer;
use crate::telemetry;
use crate::types::key::LockKey;
use crate::types::owner::Owner;
use crate::types::released::Released;

/// With more requests in flight than this, a release is not retried after two failures. The entry
/// then ends with its ttl.
const MAX_CALLS: usize = 1024;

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
    until_answered: Option<T>,
    /// Whether another release of this entry was sent, which may have removed it.
    is_repeated: bool,
    /// Makes a shutdown wait. `None` once no entry is known to be left.
    call: Option<InFlightCall>,
}

/// How one background release has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// The entry is removed, or has ended on its own.
    Gone,
    /// The store has no such entry.
    NotFound,
    NotApplied,
    Unknown,
}

impl Ending {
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
            keep,
            is_done: false,
        }
    }

    /// The attempt was granted, so the entry exists already.
    pub(crate) fn granted(mut self) -> Self {
        self.may_appear_later = false;
        self
    }

    /// There is nothing to release.
    pub(crate) fn cancel(mut self) {
        self.is_done = true;
    }

    /// Starts the release now. The receiver resolves, with a meaningless error, when the first
    /// release was answered or has timed out.
    pub(crate) fn start(mut self) -> oneshot::Receiver<()> {
        let (first_done, first) = oneshot::channel();
        self.spawn(Some(first_done));
        first
    }

    fn spawn(&mut self, first_done: Option<oneshot::Sender<()>>) {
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
            is_repeated: self.keep.is_none(),
            until_answered: Some((first_done, self.keep.take())),
            call: Some(self.store.owned_call()),
        };
        self.releases.spawner().spawn(release);
    }
}

impl<K: Send + Sync + 'static> Drop for CleanupGuard<'_, K> {
    fn drop(&mut self) {
        self.spawn(None);
    }
}

impl<T: Send + Sync + 'static> Job for BackgroundRelease<T> {
    type Output = ();

    async fn run(&mut self, delay: Option<EndDelay>) {
        if self.call.is_none() {
            // The runtime has ended during `watch_for_entry`, which does not delay the exit.
            return;
        }
        let mut last = match delay {
            Some(_) => self.release_before_exit().await,
            None => self.release().await,
        };
        drop((self.until_answered.take(), delay));
        self.is_repeated = true;
        if last.is_answered() && !self.may_appear_later {
            return;
        }
        let mut is_missing = self.may_appear_later && last != Ending::Gone;
        if is_missing {
            self.store.abandoned.add(&self.key, &self.owner);
        }
        let mut pause = self.timeouts.usual;
        loop {
            timer::sleep(pause).await;
            let before = std::mem::replace(&mut last, self.release().await);
            is_missing &= last != Ending::Gone;
            // A store that wakes from a stall can handle the release before the waiting attempt.
            if self.may_appear_later && (before, last) == (Ending::Unknown, Ending::NotFound) {
                pause = self.timeouts.usual;
                continue;
            }
            let left = self.time_left();
            if last.is_answered() || left.is_zero() {
                break;
            }
            if self.store.calls() > MAX_CALLS {
                self.store.losses.left_to_expire(&self.key);
                return;
            }
            pause = pause.saturating_mul(2).min(left);
        }
        self.call = None;
        if is_missing && self.store.is_slow() {
            self.store
                .unless_closed(pin!(self.watch_for_entry(pause)))
                .await;
        }
    }
}

impl<T> BackgroundRelease<T> {
    /// Repeats the release of an attempt that may be stalled, with pauses that double.
    async fn watch_for_entry(&self, mut pause: Duration) {
        loop {
            pause = pause.saturating_mul(2);
            if pause >= self.time_left() {
                return;
            }
            timer::sleep(pause).await;
            if !self.store.abandoned.contains(&self.owner) || self.release().await == Ending::Gone {
                return;
            }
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
    async fn release_before_exit(&self) -> Ending {
        let start = Moment::now();
        loop {
            let sent = Moment::now();
            let outcome = self.release().await;
            let is_refused = sent.elapsed() < SLOW_FAILURE;
            if outcome.is_answered() || is_refused || start.elapsed() >= END_LIMIT {
                return outcome;
            }
        }
    }

    async fn release(&self) -> Ending {
        let permit = self.releases.permit().await;
        if permit.was_delayed && self.time_left().is_zero() {
            return Ending::Gone;
        }
        let timeout = self.store.adaptive_timeout(self.timeouts);
        let release = pin!(
            self.store
                .release(&self.key, &self.owner, Budget::of(timeout))
        );
        let outcome = permit.run(timeout, release).await;
        let ending = match outcome {
            Outcome::Answered(Ownership::Held) => Ending::Gone,
            Outcome::Answered(_) => Ending::NotFound,
            Outcome::NotApplied(_) => Ending::NotApplied,
            Outcome::Unknown(_) => Ending::Unknown,
        };
        if !self.may_appear_later {
            let result = match outcome {
                // A repeated release that finds no entry of its own proves no loss.
                Outcome::Answered(_) if self.is_repeated => Ok(Released::Released),
                outcome => self.store.released(&self.key, outcome),
            };
            telemetry::released(&self.key, &result);
        }
        ending
    }
}
