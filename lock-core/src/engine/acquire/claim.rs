//! Claims: how a waiter gets its turn without a place in the store's queue.
//!
//! A process that releases a lock can reacquire it every time before the attempt of a high-latency
//! waiter arrives. A store without a queue does not tell that process about the waiter, so the
//! waiter announces itself:
//!
//! 1. A waiter that was overtaken creates a *claim*: an ordinary entry under a helper key of the
//!    lock. Its attempts keep the claim alive, and the end of its wait releases the claim.
//! 2. A process that repeatedly acquires the lock reads that key periodically
//!    (`fairness/claim_check.rs`). If it finds a claim, it sends no attempt until that claim is
//!    gone.
//!
//! A claim only delays attempts. Mutual exclusion does not depend on it.
//!
//! A waiter without wake-ups also makes claims on Redis, PostgreSQL, MySQL and etcd, because it is
//! outside their queues.
//!
//! # How long a waiter waits
//!
//! Suppose that one other process acquires the lock in a loop, and that a round trip takes at most
//! 800 ms. The waiter then gets the lock within 4 s, plus two holds of that process, plus six round
//! trips. Above a latency of 30 ms, that process checks for claims less often, but at least every
//! 10 s.
//!
//! The lock stays free until the waiter polls. So each claim can cost the others a second, and the
//! claim of a dead waiter 3 s. Several overtaken waiters are served in no particular order.
//!
//! # When a claim does not help
//!
//! - Both sides must call `acquire` on an exclusive lock. `try_acquire`, other libraries, and a
//!   caller that has reached its time limit ignore claims. A caller with limited retries yields for
//!   only one retry delay.
//! - Except in the queues of MySQL and etcd, a process checks for claims only after it has held the
//!   lock twice. So a stream of short-lived processes can starve the waiter.
//! - A waiter makes no claim if it polls less than once a second, or if its key and prefix together
//!   exceed 495 bytes. It also makes none if the store reports neither an `id` nor a fencing token
//!   in [`Holder`].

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

/// The ttl of a claim. A waiter that has died or is frozen delays other processes for this long, as
/// it would in a store's queue.
const TTL: Duration = Duration::from_secs(3);

/// A waiter waits for a random 50 to 100 % of this time between two requests for its claim. So the
/// request rate barely depends on latency, and all waiters have a similar chance to get the next
/// claim.
const MAX_REQUEST_INTERVAL: Duration = Duration::from_millis(750);

/// The longest delay between two attempts that keeps a claim alive.
pub(super) const MAX_CLAIMANT_PAUSE: Duration = Duration::from_secs(1);

/// The longest time between two checks while a process waits for a claim to end.
const MAX_CHECK_PAUSE: Duration = Duration::from_millis(100);

/// Identifies a grant, so that a waiter can see that the holder has changed. A store may report
/// only one of the two values.
type GrantId = (Option<NonZeroU32>, Option<FencingToken>);

fn grant_id(holder: &Holder) -> GrantId {
    (holder.id, holder.fencing)
}

/// The waiter's side of a claim. Dropping it releases the claim.
#[derive(Default)]
pub(super) struct Claimant {
    /// The grant in the waiter's last busy response, and the earliest time of the waiter's next
    /// request for its claim.
    seen: Option<(GrantId, Deadline)>,
    /// When the waiter last saw that the store has granted the lock to another caller.
    overtaken_at: Option<Moment>,
    /// Each message lets the [`ClaimTask`] send one request.
    task: Option<watch::Sender<()>>,
}

impl Claimant {
    /// Records that `holder` has the lock. If the waiter was overtaken, creates or renews its claim
    /// in the background periodically. Returns whether it was overtaken.
    pub(super) fn record_busy(&mut self, acquirer: &Acquirer<'_>, holder: &Holder) -> bool {
        let grant = grant_id(holder);
        let now = Moment::now();
        let later = || now.after(scale(MAX_REQUEST_INTERVAL, 1.0 - fastrand::f64() / 2.0));
        let (last, next_request) = self.seen.get_or_insert_with(|| (grant, later()));
        if std::mem::replace(last, grant) != grant {
            self.overtaken_at = Some(now);
        }
        // A candidate in an election drops its claim once the leader has not changed for a ttl: a
        // leader may stay for months, and a claim costs a write each second. Other waiters keep
        // their claims, or they could starve.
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

/// Sends the requests for one waiter's claim, so that they do not delay the waiter's attempts.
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

    /// Waits for the waiter's next message. Returns `false` if the wait has ended.
    async fn next_message(&self, waiter: &mut watch::Receiver<()>) -> bool {
        let message = self.store().unless_closed(pin!(waiter.changed())).await;
        matches!(message, Some(Ok(())))
    }

    /// Tries once to create the claim. Then renews it until a renewal fails or the wait ends.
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
    /// Whether this process makes claims and yields to the claims of others. It does so if some
    /// waiters may be outside the store's queue.
    pub(super) fn respects_claims(&self) -> bool {
        self.context.store.capabilities.unqueued_waiters || !self.context.queues.is_in_order()
    }

    /// Waits while a waiter of another process has a claim, at most for the rest of the wait that
    /// began at `start`. A caller with a limited number of retries waits for one retry delay at
    /// most.
    pub(super) async fn yield_to_claim(
        &self,
        head: &mut QueueHead,
        start: Moment,
    ) -> Result<(), LockError> {
        let store = &self.context.store;
        let retry = self.options.retry();
        let wait = retry.wait_limit().unwrap_or(Duration::MAX);
        let delay = retry.longest_delay().filter(|_| retry.is_counted());
        let limit = wait.saturating_sub(start.elapsed());
        let claim_ended = pin!(self.wait_for_end_of_claim(head));
        let claim_ended = pin!(store.unless_closed(claim_ended));
        timer::timeout(limit.min(delay.unwrap_or(limit)), claim_ended).await;
        store.check_open(self.key)
    }

    /// Waits for the end of the claim that exists now. Waiting for later claims too would starve
    /// this process.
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
            let claim = self.find_claim(&key).await.as_ref().map(grant_id);
            if claim.is_none_or(|claim| *awaited.get_or_insert(claim) != claim) {
                return head.reset_claim_timer(sent.elapsed());
            }
            timer::sleep(pause).await;
            pause = pause.saturating_mul(2).min(MAX_CHECK_PAUSE);
        }
    }

    /// Reads the claim under `key`. A failed request counts as no claim: the attempt that follows
    /// reports the store's error.
    async fn find_claim(&self, key: &LockKey) -> Option<Holder> {
        let store = Arc::clone(&self.context.store);
        let key = key.clone();
        // This read belongs to the attempt that follows, so it does not wait for a request permit.
        let timeouts = self.resolved.timeouts();
        let budget = store
            .admit_read(timeouts, timeouts.usual, Duration::ZERO)
            .await;
        let inspect = async move { store.inspect(&key, budget).await.into_result(&key).ok()? };
        Shield::new(self.schedule.runtime(), inspect).await
    }
}
