//! The wait queues of one process: the tasks that want the same lock form a queue, and only its
//! head talks to the store.
//!
//! A queue saves requests and keeps the order. It does not provide mutual exclusion: only the
//! store's entry does.
//!
//! # Structure
//!
//! [`WaitQueues`] maps keys to queues, in shards with a mutex each. A queue exists while it has a
//! head, a holder or a waiter. No waker and no destructor of a foreign value runs while a shard is
//! locked: see [`AfterUnlock`].
//!
//! # States
//!
//! ```text
//!                enter              granted                released, lost, expired
//! (no queue) ─────────▶ Acquiring ──────────▶ Held ───────────────────────────┐
//!                           ▲                   │ handed off                  ▼
//!                           │                   ▼                       any waiters?
//!                           └─── accepted ─── Offered ◀──────── yes ──────────┴─ no ─▶ (no queue)
//! ```
//!
//! - *Acquiring*: the [`QueueHead`] sends attempts, or waits for the store to wake it. It reports
//!   when it will be active again.
//! - *Held*: the head was granted the lock. Attempts of this process are answered "busy" without
//!   asking the store.
//! - *Offered*: the first waiter was woken to become the head. If the previous holder hands its
//!   lease off, the lease is part of the offer, and the store is not asked.
//! - *Sharing* replaces *Acquiring* for readers and semaphore tasks: several of them have the head
//!   position together, and give it up with their grants. See `group.rs`.
//!
//! Each transition increments the queue's *generation*. A head of an older generation has lost its
//! position, and its calls have no effect.
//!
//! # Wake-ups
//!
//! A head that leaves wakes the first waiter, and a waiter that leaves with an offer wakes the
//! next. A shutdown wakes all. Nothing here has a task or a timer of its own.
//!
//! # Waiters that do not run
//!
//! Dropping a waiter or a head removes it. But a task may also exist without being polled, for
//! example in a `select!` branch, or on a runtime that does not run. So waiters check the queue
//! regularly, the first every [`CLAIM_TIMEOUT`] and the last every [`MAX_POLL_INTERVAL`]. They take
//! over the position of
//!
//! - a head that is not active again by the announced time, plus the claim timeout;
//! - a waiter that does not accept an offer within the claim timeout;
//! - a holder after its deadline, or after the time limit for the answer to its release;
//! - a head that polls a store without wake-ups at intervals longer than twice those of the waiter.
//!
//! The first waiter may do so at once. The others wait one more claim timeout each time the number
//! of waiters ahead of them doubles, which keeps the order among the active ones. Skipped waiters
//! keep their places, but get no offer until they are polled again.
//!
//! # What the next head inherits
//!
//! The next exclusive head inherits the `StoreSession`, so that there is one subscription per key.
//! Now and then it must pause first, so that other processes get the lock: see `hold_streak.rs`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use crate::policy::{GuardPolicy, LocalHandoff, ResolvedOptions};
use crate::runtime::clock::{Deadline, Moment};
use crate::telemetry::catch_panic;
use crate::types::holder::Holder;
use crate::types::key::{KeyHash, LockKey};
use crate::types::owner::Owner;

mod after_unlock;
mod failure;
mod group;
mod head;
mod hold_streak;
mod snapshot;
mod state;
mod waiter;
mod waiter_list;

pub(crate) use after_unlock::AfterUnlock;
pub(crate) use failure::AttemptFailure;
pub(crate) use head::{HeadSlot, QueueHead};
use state::{Heartbeat, WaitQueue};
pub(crate) use waiter::QueuedWaiter;

/// How long an offer is reserved for one waiter before others may take it.
pub(crate) const CLAIM_TIMEOUT: Duration = Duration::from_millis(250);

/// Every waiter checks the queue at least this often.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A power of two.
const SHARDS: usize = 32;

/// A granted lock, as the wait queues see it.
pub(crate) trait Holding: Send + Sync + Sized + 'static {
    /// The time until which waiters wait for this holder.
    fn deadline(&self) -> Deadline;

    /// The holder as others see it; `None` if the lock is lost or released.
    fn describe(&self) -> Option<Holder>;

    /// The waiter that was offered this lease did not accept it.
    ///
    /// With `slot`, the lease may be offered to the next waiter. Without it, the position belongs
    /// to a new head already, and the lease must be released.
    fn returned(self: &Arc<Self>, slot: Option<HeadSlot<Self>>);
}

/// The wait queues of one backend instance.
pub(crate) struct WaitQueues<H> {
    shards: [Mutex<Shard<H>>; SHARDS],
    /// Whether this process must pause now and then so that others get a lock.
    yields: AtomicBool,
    closed: AtomicBool,
}

struct Shard<H> {
    queues: HashMap<LockKey, WaitQueue<H>, KeyHash>,
    last_generation: u64,
}

impl<H> Default for Shard<H> {
    fn default() -> Self {
        Self {
            queues: HashMap::default(),
            last_generation: 0,
        }
    }
}

impl<H: Holding> WaitQueues<H> {
    pub(crate) fn new(yields: bool) -> Arc<Self> {
        Arc::new(Self {
            shards: std::array::from_fn(|_| Mutex::default()),
            yields: AtomicBool::new(yields),
            closed: AtomicBool::new(false),
        })
    }

    fn shard(&self, key: &LockKey) -> MutexGuard<'_, Shard<H>> {
        let index = key.shard(SHARDS);
        let shard = self.shards.get(index).unwrap_or(&self.shards[0]);
        shard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets whether the store serves the waiters of all processes in order. A store that usually
    /// does may be unable to, for example without a permission.
    pub(crate) fn set_order(&self, in_order: bool) {
        self.yields.store(!in_order, Ordering::Relaxed);
    }

    /// Tries to become the head for a single attempt that is made now, within `timeout`. If another
    /// head has no answer from the store, the result is a head without a position: only the store
    /// can tell whether the lock is busy.
    ///
    /// # Errors
    ///
    /// The lock has a holder in this process, or others wait for it.
    pub(crate) fn try_enter(
        self: &Arc<Self>,
        key: &LockKey,
        now: Moment,
        timeout: Duration,
    ) -> Result<QueueHead<H>, EnterError> {
        let heartbeat = Heartbeat::attempt(now, timeout);
        let (snapshot, has_waiters, last_failure) = {
            let mut shard = self.shard(key);
            if let Some(generation) = shard.create(key, heartbeat, false) {
                return Ok(QueueHead::first(self, key, generation, false));
            }
            let Some(queue) = shard.queues.get(key) else {
                return Err(AttemptFailure::busy(now).into());
            };
            let last_failure = queue.last_failure.clone();
            (queue.snapshot(None), queue.has_waiters(), last_failure)
        };
        if let Some(holder) = snapshot.local_holder() {
            return Err(AttemptFailure::busy_here(holder, now).into());
        }
        let overdue = match snapshot.overdue(now, None) {
            Err(_) if snapshot.is_held() && !has_waiters => return Err(EnterError::Releasing),
            overdue => overdue,
        };
        if let Ok(overdue) = overdue {
            let promotion = {
                let mut shard = self.shard(key);
                shard.overtake(key, snapshot.generation, overdue, None, heartbeat)
            };
            if let Some(mut promotion) = promotion {
                // The deadline of this lease has passed, or there would be a holder.
                if let Some(lease) = promotion.lease.take() {
                    catch_panic(|| lease.returned(None));
                }
                return Ok(QueueHead::new(self, key, promotion.generation, promotion));
            }
        }
        match last_failure.map(|failure| *failure) {
            Some(busy @ AttemptFailure::Busy { .. }) => Err(busy.into()),
            // The lock passes to the next waiter.
            None if !snapshot.is_acquiring() => Err(AttemptFailure::busy(now).into()),
            Some(AttemptFailure::Error(_)) | None => Ok(QueueHead::detached(self, key)),
        }
    }

    /// Checks whether a single attempt that is made now for a shared lock makes sense. It does not
    /// need the position.
    ///
    /// # Errors
    ///
    /// This process has the lock alone, or its release is in flight.
    pub(crate) fn check_shared(&self, key: &LockKey, now: Moment) -> Result<(), EnterError> {
        let (snapshot, has_waiters) = {
            let shard = self.shard(key);
            let Some(queue) = shard.queues.get(key) else {
                return Ok(());
            };
            (queue.snapshot(None), queue.has_waiters())
        };
        if let Some(holder) = snapshot.local_holder() {
            return Err(AttemptFailure::busy_here(holder, now).into());
        }
        if snapshot.is_held() && !has_waiters && snapshot.overdue(now, None).is_err() {
            return Err(EnterError::Releasing);
        }
        Ok(())
    }

    /// Becomes the head if there is no queue yet, and a waiter otherwise. As the head, the caller
    /// must send its first attempt now, within `timeout`.
    pub(crate) fn enter_or_enqueue(
        self: &Arc<Self>,
        key: &LockKey,
        now: Moment,
        timeout: Duration,
        requirements: HandoffRequirements,
    ) -> Result<QueueHead<H>, QueuedWaiter<H>> {
        let mut shard = self.shard(key);
        let is_member = requirements.is_shared();
        if let Some(generation) = shard.create(key, Heartbeat::attempt(now, timeout), is_member) {
            drop(shard);
            return Ok(QueueHead::first(self, key, generation, is_member));
        }
        let rank = shard.next_generation();
        if let Some(queue) = shard.queues.get_mut(key) {
            queue.waiters.insert(rank, requirements);
        }
        drop(shard);
        Err(QueuedWaiter::new(self, key, rank, timeout))
    }

    /// Enters the queue again, at the earlier place `rank`.
    pub(crate) fn reenter(
        self: &Arc<Self>,
        key: &LockKey,
        rank: u64,
        timeout: Duration,
        requirements: HandoffRequirements,
    ) -> Result<QueueHead<H>, QueuedWaiter<H>> {
        let mut shard = self.shard(key);
        let Some(queue) = shard.queues.get_mut(key) else {
            drop(shard);
            return self.enter_or_enqueue(key, Moment::now(), timeout, requirements);
        };
        queue.waiters.insert(rank, requirements);
        drop(shard);
        Err(QueuedWaiter::new(self, key, rank, timeout))
    }

    /// Offers `lease`, which has the head position of this generation, to the next waiter. Returns
    /// `None` if no waiter is active, or the next one does not get it by `accepts`.
    pub(crate) fn offer(
        &self,
        key: &LockKey,
        generation: u64,
        lease: &Arc<H>,
        now: Moment,
        accepts: impl FnOnce(&HandoffRequirements) -> bool,
    ) -> Option<AfterUnlock<H>> {
        let mut shard = self.shard(key);
        let next = shard.next_generation();
        let queue = shard.current(key, generation)?;
        queue.offer_lease(next, lease, now, accepts)
    }

    /// Takes back an offer of `lease` that was not accepted. Returns whether there was one. The
    /// lease is told that it was returned.
    pub(crate) fn withdraw_offer(self: &Arc<Self>, key: &LockKey, lease: &Arc<H>) -> bool {
        let heartbeat = Heartbeat::attempt(Moment::now(), Duration::ZERO);
        let promotion = self.shard(key).withdraw_offer(key, lease, heartbeat);
        let Some(promotion) = promotion else {
            return false;
        };
        // Dropping a head with a lease returns the lease.
        drop(QueueHead::new(self, key, promotion.generation, promotion));
        true
    }

    /// Wakes all waiters, which then find the queues closed.
    pub(crate) fn close(&self) {
        // Before the wakers are taken: a waiter leaves its waker first and then reads this flag.
        self.closed.store(true, Ordering::SeqCst);
        for shard in &self.shards {
            let wakers: Vec<Waker> = {
                let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
                let queues = shard.queues.values_mut();
                queues.flat_map(|queue| queue.waiters.wakers()).collect()
            };
            for waker in wakers {
                catch_panic(|| waker.wake());
            }
        }
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }
}

/// Why a single attempt cannot be sent now.
pub(crate) enum EnterError {
    Busy(AttemptFailure),
    /// The holder's release is in flight, and nothing else waits for it.
    Releasing,
}

impl From<AttemptFailure> for EnterError {
    fn from(failure: AttemptFailure) -> Self {
        Self::Busy(failure)
    }
}

/// What a waiter requires of a lease that is handed off to it.
#[derive(Debug, Clone)]
pub(crate) struct HandoffRequirements {
    pub(crate) ttl: Duration,
    pub(crate) label: Option<Arc<str>>,
    /// How many may hold the lock at the same time.
    pub(crate) at_most: u32,
    pub(crate) handoff: LocalHandoff,
}

impl HandoffRequirements {
    /// Whether the waiter is a reader or a semaphore task. Such a waiter accepts no lease.
    fn is_shared(&self) -> bool {
        self.at_most != 1
    }

    /// Whether a lease of `owner` that is about to be requested with `options` can be handed off to
    /// this waiter later.
    pub(crate) fn allow_handoff(&self, options: &ResolvedOptions, owner: &Owner) -> bool {
        let is_released = options.guard() == GuardPolicy::Release;
        is_released && self.handoff.is_enabled() && self.match_lease(options, owner)
    }

    /// Whether the waiter would get a lease like this from the store. Otherwise others would see a
    /// wrong label or ttl.
    pub(crate) fn match_lease(&self, options: &ResolvedOptions, owner: &Owner) -> bool {
        !self.is_shared() && self.ttl == options.ttl() && owner.has_label(self.label.as_deref())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]
mod tests;
