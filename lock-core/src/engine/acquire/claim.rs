//! Claims prevent the starvation of waiters that the store does not queue. A *claim* is an extra
//! entry that a waiter creates in the store. It asks other processes to let that waiter acquire the
//! lock next.
//!
//! A process that acquires a lock in a loop can starve a high-latency waiter: after each release,
//! the process has the lock again before the waiter's attempt arrives. A store without a queue does
//! not tell that process about the waiter, so the waiter announces itself:
//!
//! 1. A waiter that sees the lock go to another caller creates a *claim*: an ordinary entry under a
//!    helper key of the lock. The waiter renews the claim as long as it sends attempts, and
//!    releases the claim when it stops waiting.
//! 2. A process that repeatedly acquires the lock reads the helper key periodically
//!    (`fairness/claim_check.rs`). If it finds a claim, it sends no attempt until that claim is
//!    gone.
//!
//! A claim only asks other processes to delay their attempts. Mutual exclusion does not depend on
//! claims.
//!
//! Redis, PostgreSQL, MySQL and etcd keep their own queue of waiters, which prevents starvation.
//! But a waiter joins that queue only if it receives wake-ups. A waiter that only polls still
//! relies on a claim, a helper entry that asks other processes to let it acquire the lock next.
//!
//! # How long a waiter waits
//!
//! Suppose that one other process acquires the lock in a loop, and that a round trip takes at most
//! 800 ms. The waiter then gets the lock within `4 s + 2 * hold time + 6 * round trip`. The hold
//! time is how long the other process holds the lock each time.
//!
//! A waiter can take longer to get the lock if the process that keeps acquiring it has a round-trip
//! time above 30 ms. That process then checks for claims less often: the interval grows with its
//! round-trip time, from 1 s to at most 10 s.
//!
//! A claim to get the lock next has a cost: the other processes hold back, so the lock stays unused
//! until the next attempt of the waiter that made the claim. This can take a second. If that waiter
//! has died, its claim expires within 3 s. Several waiters that want to make a claim get the lock
//! in no particular order.
//!
//! # When a claim does not help
//!
//! - A claim asks other processes to let a waiter acquire the lock next. It works only between
//!   callers of `acquire` on an exclusive lock. `try_acquire` and other libraries ignore claims.
//! - A caller delays its attempt for another waiter's claim only until its own timeout. A caller
//!   with a limited number of retries waits for only one retry delay.
//! - A process checks for claims only after it has held the lock twice, so a stream of short-lived
//!   processes can starve a waiter. This does not apply to a process that waits in the store's
//!   queue on MySQL or etcd, because these backends check for claims themselves.
//! - A waiter makes no claim if it gets no wake-ups and its retry delay can exceed one second.
//! - A waiter makes no claim if the lock's key, including the prefix, exceeds 495 bytes.
//! - A waiter makes a claim only after it has seen the holder change. To see a change, it needs the
//!   store to report an `id` or a fencing token in [`Holder`].
//! - A waiter makes a claim only after a busy response. On a record store with a round trip of
//!   300 ms, it can get none for about 30 s, and then waits longer than the bound above.

use std::num::NonZeroU32;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::Acquirer;
use crate::backend::{AcquireRequest, Attempt, Ownership, Renew, RenewRequest};
use crate::engine::client::{Budget, InFlightCall, Outcome, StoreClient};
use crate::engine::lease::{QueueHead, Schedule};
use crate::engine::release::cleanup::CleanupGuard;
use crate::policy::{MIN_DELAY, Timeouts};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::scale;
use crate::runtime::shield::Shield;
use crate::runtime::timer;
use crate::types::error::LockError;
use crate::types::fencing::FencingToken;
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// The ttl of a claim, the entry with which a waiter asks to get the lock next. A waiter that has
/// died or is frozen delays other processes for this long, as it would in a store's queue.
const TTL: Duration = Duration::from_secs(3);

/// The longest delay between two requests that create or renew a waiter's claim (the entry that
/// asks for the lock next). Each delay is a random 50 to 100 % of this value, regardless of the
/// waiter's latency. So waiters with low and high latency have a similar chance to create the next
/// claim.
const MAX_REQUEST_INTERVAL: Duration = Duration::from_millis(750);

/// The longest retry delay of a waiter that has a claim (an entry that asks for the lock next). The
/// claim is renewed only after an attempt, so it could expire during a much longer delay.
pub(super) const MAX_CLAIMANT_PAUSE: Duration = Duration::from_secs(1);

/// The longest delay between two checks of whether another waiter's claim still exists. A claim is
/// an entry that asks for the lock next.
const MAX_CHECK_PAUSE: Duration = Duration::from_millis(100);

/// Identifies a grant by the holder's id and its fencing token, so that a waiter can see that the
/// holder has changed. Some stores report only the id, or only the token.
type GrantId = (Option<NonZeroU32>, Option<FencingToken>);

fn grant_id(holder: &Holder) -> GrantId {
    (holder.id, holder.fencing)
}

/// Decides when a waiter creates and renews its *claim*: the entry that asks other processes to let
/// this waiter acquire the lock next. Dropping this value releases the claim.
#[derive(Default)]
pub(super) struct Claimant {
    /// Two values, which are set after the first busy response:
    ///
    /// - The ID of the last grant that the waiter saw, to detect that the holder has changed.
    /// - The earliest time for the next request that creates or renews the waiter's claim.
    seen: Option<(GrantId, Deadline)>,
    /// When the waiter last saw that the store has granted the lock to another caller.
    overtaken_at: Option<Moment>,
    /// The channel to the background task ([`ClaimTask`]) that asks other processes to let this
    /// waiter acquire the lock next. Each message lets that task send one request to the store.
    task: Option<watch::Sender<()>>,
}

impl Claimant {
    /// Records that an attempt found the lock held by `holder`. Returns whether the waiter was
    /// *overtaken*: the lock went to another caller during the wait.
    ///
    /// An overtaken waiter asks other processes to let it go next, with a helper entry called a
    /// *claim*. When the claim is due to be created or renewed, this method tells a background task
    /// to do so.
    pub(super) fn record_busy(&mut self, acquirer: &Acquirer<'_>, holder: &Holder) -> bool {
        let grant = grant_id(holder);
        let now = Moment::now();
        let later = || now.after(scale(MAX_REQUEST_INTERVAL, 1.0 - fastrand::f64() / 2.0));
        let (last, next_request) = self.seen.get_or_insert_with(|| (grant, later()));
        if std::mem::replace(last, grant) != grant {
            self.overtaken_at = Some(now);
        }
        // A waiter in a leader election releases its claim (its request to get the lock next) once
        // the leader has not changed for one ttl. A leader may hold the lock for months, and
        // renewing the claim would cost one write per second for all that time. Other waiters keep
        // their claims, because they could starve without them.
        let is_settled = |at: Moment| at.until(&now) >= acquirer.options.ttl();
        if acquirer.options.is_candidate() && self.overtaken_at.is_some_and(is_settled) {
            self.overtaken_at = None;
            self.task = None;
        }
        let is_overtaken = self.overtaken_at.is_some();
        if is_overtaken && next_request.left(&now).is_zero() {
            *next_request = later();
            match &self.task {
                Some(task) => task.send_replace(()),
                None => self.task = ClaimTask::start(acquirer),
            }
        }
        is_overtaken
    }
}

/// A background task that creates, renews and releases one waiter's *claim*. A claim is an entry
/// that asks other processes to let this waiter acquire the lock next. The task runs separately
/// from the waiter, so that its requests do not delay the waiter's attempts.
struct ClaimTask {
    call: InFlightCall,
    schedule: Arc<Schedule>,
    key: LockKey,
    timeouts: Timeouts,
}

impl ClaimTask {
    fn start(acquirer: &Acquirer<'_>) -> Option<watch::Sender<()>> {
        let task = Self {
            key: acquirer.key.__helper("next")?,
            call: InFlightCall::begin(Arc::clone(&acquirer.context.store))?,
            schedule: Arc::clone(&acquirer.schedule),
            timeouts: acquirer.resolved.timeouts(),
        };
        let (sender, mut waiter) = watch::channel(());
        acquirer.schedule.runtime().spawn(boxed(async move {
            task.claim(&mut waiter).await;
            while task.next_message(&mut waiter).await {
                task.claim(&mut waiter).await;
            }
        }));
        Some(sender)
    }

    fn store(&self) -> &Arc<StoreClient> {
        self.call.get()
    }

    /// Waits for the waiter's next signal to create or renew its *claim*. A claim is an entry that
    /// asks other processes to let this waiter acquire the lock next. Returns `false` if the waiter
    /// no longer needs a claim, or if a shutdown has begun.
    async fn next_message(&self, waiter: &mut watch::Receiver<()>) -> bool {
        let message = self.store().unless_closed(pin!(waiter.changed())).await;
        matches!(message, Some(Ok(())))
    }

    /// Tries once to create a claim: an entry that asks other processes to let this waiter acquire
    /// the lock next. If that succeeds, renews the claim each time the `waiter` channel signals.
    /// Returns when a renewal fails, the waiter stops waiting for the lock, or a shutdown begins.
    async fn claim(&self, waiter: &mut watch::Receiver<()>) {
        let Ok(owner) = Owner::fresh(None) else {
            return;
        };
        let store = self.store();
        let key = &self.key;
        let timeout = self.timeouts.usual;
        let releases = self.schedule.releases();
        let expiry = Moment::now().after(TTL);
        let cleanup =
            CleanupGuard::for_attempt(store, releases, key, &owner, self.timeouts, expiry);
        let request = AcquireRequest::new(key, &owner, TTL);
        let _release = match store.acquire(request, Budget::of(timeout)).await {
            Outcome::Answered(Attempt::Granted(_)) => cleanup.granted(),
            Outcome::Answered(Attempt::Busy(_)) | Outcome::NotApplied(_) => {
                return cleanup.cancel();
            }
            Outcome::Unknown(_) => return,
        };
        let renewal = RenewRequest::new(key, &owner, TTL, Renew::AtLeast);
        while self.next_message(waiter).await {
            let outcome = store.renew_one(renewal, Budget::of(timeout)).await;
            if !matches!(outcome, Outcome::Answered(Ownership::Held)) {
                return;
            }
        }
    }
}

impl Acquirer<'_> {
    /// Whether this process uses *claims*. A claim is an entry that a starving waiter writes to ask
    /// other processes to let it acquire the lock next. Claims are needed unless all waiters take
    /// turns through a FIFO queue in the store.
    pub(super) fn respects_claims(&self) -> bool {
        self.context.store.capabilities.unqueued_waiters || !self.context.queues.is_in_order()
    }

    /// Lets a waiter of another process go first if it has a *claim*: a request to get the lock
    /// next. Waits until that claim ends, but not beyond the caller's wait limit, which counts from
    /// `start`. If the caller has a limited number of retries, this method also waits no longer
    /// than one retry delay.
    pub(super) async fn yield_to_claim(
        &self,
        head: &mut QueueHead,
        start: Moment,
    ) -> Result<(), LockError> {
        let store = &self.context.store;
        let retry = self.options.retry();
        let delay = retry.longest_delay().filter(|_| retry.is_counted());
        let left = self.time_left(&start, &Moment::now());
        let limit = left.unwrap_or(Duration::MAX);
        let claim_ended = pin!(self.wait_for_end_of_claim(head));
        let claim_ended = pin!(store.unless_closed(claim_ended));
        timer::timeout(limit.min(delay.unwrap_or(limit)), claim_ended).await;
        store.check_open(self.key)
    }

    /// Polls until the current claim (another waiter's request to get the lock next) is released or
    /// expires. Does not wait for later claims, because a series of them would starve this process.
    async fn wait_for_end_of_claim(&self, head: &mut QueueHead) {
        let Some(key) = self.key.__helper("next") else {
            return head.reset_claim_timer(Duration::MAX);
        };
        let mut awaited = None;
        let mut pause = MIN_DELAY;
        loop {
            let sent = Moment::now();
            let timeout = self.resolved.op_timeout().saturating_add(pause);
            head.heartbeat(sent, timeout, false);
            // After a failed read, the caller sends its attempt, which reports the store's error.
            let claim = self.read_holder(&key).await.as_ref().map(grant_id);
            if claim.is_none_or(|claim| *awaited.get_or_insert(claim) != claim) {
                return head.reset_claim_timer(sent.elapsed());
            }
            timer::sleep(pause).await;
            pause = pause.saturating_mul(2).min(MAX_CHECK_PAUSE);
        }
    }

    /// Reads the holder of `key`. Returns `None` if there is no entry, or if the read fails.
    pub(super) async fn read_holder(&self, key: &LockKey) -> Option<Holder> {
        let store = Arc::clone(&self.context.store);
        let key = key.clone();
        // Read the entry without waiting for the limit on concurrent requests to the store, because
        // the read counts as part of an attempt.
        let timeouts = self.resolved.timeouts();
        let budget = store
            .admit_read(timeouts, timeouts.usual, Duration::ZERO)
            .await;
        let inspect = async move { store.inspect(&key, budget).await.into_result(&key).ok()? };
        Shield::new(self.schedule.runtime(), inspect).await
    }
}
