//! The wait queues of one process: the tasks that want the same lock form a queue, and only its
//! head talks to the store.
//!
//! A queue reduces the number of requests, and serves its waiters in FIFO order. It does not
//! provide mutual exclusion: only the store's entry does.
//!
//! # Structure
//!
//! [`WaitQueues`] maps keys to queues. The map is split into *shards*, each with its own mutex. A
//! queue exists while it has a head, a holder or a waiter. Wakers, and the destructors of an
//! application's or a backend's values, never run while a shard is locked: see [`AfterUnlock`].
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
//! - *Acquiring*: the [`QueueHead`] sends attempts, or waits for the store to wake it. It publishes
//!   a *heartbeat*: the time by which its task will run again.
//! - *Held*: the head was granted the lock. In this process, a call that does not wait fails as
//!   busy, without a request. A released lease may *linger* in this state: it briefly keeps its
//!   entry, so that it can be handed off if a waiter arrives (`lease/linger.rs`).
//! - *Offered*: the first waiter was woken to become the head. If the previous holder hands its
//!   lease off, the waiter also gets that lease, and no request is sent.
//! - *Sharing* replaces *Acquiring* for readers and semaphore tasks: several of them act as heads
//!   concurrently, and each leaves the queue when it gets its grant. See `group.rs`.
//!
//! The *head position* is the permission to send attempts. A holder keeps the position until the
//! store has responded to its release. A waiter's *rank* is its sequence number in the order of
//! arrival.
//!
//! Each time the queue's head changes, the queue gets a new version number, its *generation*. A
//! head that remembers an older generation has been replaced, and its calls have no effect on the
//! queue.
//!
//! # Wake-ups
//!
//! When the head leaves the queue, it wakes the first waiter to become the new head. If that waiter
//! leaves instead, it wakes the next waiter. A shutdown wakes all waiters. The queue has no task or
//! timer of its own.
//!
//! # Futures that are not polled
//!
//! Dropping a waiter or a head removes it from the queue. But a future can also exist without being
//! polled, for example in a `select!` branch, or on a blocked runtime. Such a future must not block
//! the queue forever.
//!
//! To detect a stalled task, waiters check the queue periodically: the first waiter every
//! [`OFFER_TIMEOUT`], and the waiters further back at least every [`MAX_POLL_INTERVAL`]. A waiter
//! makes itself the head if it finds one of these tasks blocking the queue:
//!
//! - a head that has missed the time by which it promised to run again by more than
//!   `OFFER_TIMEOUT`;
//! - a waiter that was woken to become the head, and has not done so within `OFFER_TIMEOUT`;
//! - a holder whose deadline has passed, or whose release gets no response in time;
//! - a head that gets no wake-ups, and sleeps for more than twice the longest retry delay of the
//!   waiter that checks.
//!
//! The first waiter may replace a stalled task immediately. Every other waiter waits longer: one
//! more `OFFER_TIMEOUT` for each doubling of the number of waiters ahead of it. So the waiters that
//! are being polled keep their order.
//!
//! A waiter that was overtaken because it was not polled is marked as *skipped*. All other waiters
//! are *active*. A skipped waiter keeps its place in the queue, but until it is polled again, the
//! active waiters are preferred as the next head.
//!
//! # What the next head inherits
//!
//! If the next head wants an exclusive lock, it inherits the previous head's subscription to
//! wake-ups and its place in the store's queue (`StoreSession`). A process therefore has one
//! subscription per key.
//!
//! # Fairness to other processes
//!
//! If the store keeps no queue, a head sometimes waits before its first attempt:
//!
//! - for a few milliseconds, so that other processes can get the lock: see
//!   `fairness/hold_streak.rs`;
//! - while a waiter of another process has asked to acquire the lock next: see
//!   `fairness/claim_check.rs`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use crate::policy::{GuardPolicy, LocalHandoff, ResolvedOptions};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::mutex::lock;
use crate::telemetry::catch_panic;
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

mod after_unlock;
mod failure;
mod group;
mod head;
mod heartbeat;
mod shard;
mod snapshot;
mod state;
mod waiter;
mod waiter_list;

pub(crate) use after_unlock::AfterUnlock;
pub(crate) use failure::AttemptFailure;
pub(crate) use head::{HeadPosition, QueueHead};
use heartbeat::Heartbeat;
use shard::Shard;
use snapshot::Lateness;
use state::QueueState;
pub(crate) use waiter::{QueueCheck, QueuedWaiter};

/// The time within which a waiter must become the queue head after it was woken for that purpose.
/// After this time, its task is assumed not to be running, and another waiter may become the head
/// instead.
pub(crate) const OFFER_TIMEOUT: Duration = Duration::from_millis(250);

/// Every waiter checks the queue at least this often.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long `try_acquire` may reuse a busy response that the queue head has received. After that it
/// sends its own attempt, because the lock may have become free, or the store may have failed.
const MAX_BUSY_AGE: Duration = Duration::from_millis(100);

/// The number of mutexes over which the queues are spread. It must be a power of two.
const SHARDS: usize = 32;

/// A granted lock, as the wait queues see it.
pub(crate) trait Holding: Send + Sync + Sized + 'static {
    /// The holder's deadline. After it, waiters stop waiting for this holder to release the lock.
    fn deadline(&self) -> Deadline;

    /// Describes the holder for the errors that other callers get. Returns `None` if the lock is
    /// lost or released.
    fn describe(&self) -> Option<Holder>;

    /// Tells the lease that its hand-off failed, because the chosen waiter did not accept the
    /// lease.
    ///
    /// If `position` is `Some`, no other task has become the queue head, so the lease may be
    /// offered to the next waiter. If it is `None`, another task has become the head and is sending
    /// attempts, so the lease must be released.
    fn returned(self: &Arc<Self>, position: Option<HeadPosition<Self>>);

    /// Tells the holder that the first waiter has entered its queue.
    fn waiter_arrived(self: &Arc<Self>);
}

/// The wait queues for all locks of one backend instance, with one queue for each key that is in
/// use.
pub(crate) struct WaitQueues<H> {
    shards: [Mutex<Shard<H>>; SHARDS],
    /// Whether the store wakes waiters when a lock is released.
    has_wakeups: bool,
    /// Whether the store serves the waiters of all processes in order.
    in_order: AtomicBool,
}

impl<H: Holding> WaitQueues<H> {
    pub(crate) fn new(has_wakeups: bool, in_order: bool) -> Arc<Self> {
        Arc::new(Self {
            shards: std::array::from_fn(|_| Mutex::default()),
            has_wakeups,
            in_order: AtomicBool::new(in_order),
        })
    }

    fn shard(&self, key: &LockKey) -> MutexGuard<'_, Shard<H>> {
        let index = key.shard(SHARDS);
        let shard = self.shards.get(index).unwrap_or(&self.shards[0]);
        lock(shard)
    }

    /// Sets whether the store serves the waiters of all processes in FIFO order. This can change at
    /// run time, because a store that supports a queue may be unable to use it, for example if the
    /// client's account lacks a permission.
    pub(crate) fn set_order(&self, in_order: bool) {
        self.in_order.store(in_order, Ordering::Relaxed);
    }

    pub(crate) fn is_in_order(&self) -> bool {
        self.in_order.load(Ordering::Relaxed)
    }

    /// Makes the caller the queue head for a single attempt, which it must send now and finish
    /// within `timeout`. If another task is the head, and has no recent busy response, only the
    /// store can tell whether the lock is busy. In that case the caller gets a
    /// [detached](QueueHead::detached) `QueueHead`: it allows one attempt, but does not enter the
    /// queue or affect its waiters.
    ///
    /// # Errors
    ///
    /// Fails if the lock has a holder in this process, if a local waiter is about to get it, or if
    /// the store has just reported it as busy.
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
        let lateness = snapshot.lateness(now, None);
        if snapshot.is_held() && !has_waiters && matches!(lateness, Lateness::DueIn(_)) {
            return Err(EnterError::Releasing);
        }
        if let Lateness::Overdue(overdue) = lateness {
            let promotion = {
                let mut shard = self.shard(key);
                shard.overtake(key, snapshot.generation, overdue, None, heartbeat)
            };
            if let Some(mut promotion) = promotion {
                // The caller is replacing a stalled waiter, which may have been offered a lease by
                // hand-off. Release that lease. It must have expired, because this function has
                // already returned a busy error if the lease is valid.
                if let Some(lease) = promotion.lease.take() {
                    catch_panic(|| lease.returned(None));
                }
                return Ok(QueueHead::new(self, key, promotion.generation, promotion));
            }
        }
        match last_failure.map(|failure| *failure) {
            Some(busy @ AttemptFailure::Busy { at, .. }) if at.until(&now) <= MAX_BUSY_AGE => {
                Err(busy.into())
            }
            // Report the lock as busy: the previous holder or head is leaving, and a waiter of this
            // process is next in line.
            None if !snapshot.is_acquiring() => Err(AttemptFailure::busy(now).into()),
            Some(_) | None => Ok(QueueHead::detached(self, key)),
        }
    }

    /// Checks whether a single attempt for a shared lock can succeed now. The caller does not have
    /// to be the queue head to send such an attempt.
    ///
    /// # Errors
    ///
    /// Fails if a task of this process holds the lock exclusively. It also fails while the release
    /// of that exclusive lock is in flight, unless the release is overdue or other tasks are
    /// waiting in the queue.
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
        let is_in_time = matches!(snapshot.lateness(now, None), Lateness::DueIn(_));
        if snapshot.is_held() && !has_waiters && is_in_time {
            return Err(EnterError::Releasing);
        }
        Ok(())
    }

    /// Makes the caller the head if the lock has no queue yet, and a waiter otherwise. A head must
    /// send its first attempt now, and finish it within `timeout`.
    pub(crate) fn enter_or_enqueue(
        self: &Arc<Self>,
        key: &LockKey,
        now: Moment,
        timeout: Duration,
        requirements: HandoffRequirements,
    ) -> Entered<H> {
        let mut shard = self.shard(key);
        let is_member = requirements.is_shared();
        if let Some(generation) = shard.create(key, Heartbeat::attempt(now, timeout), is_member) {
            drop(shard);
            return Entered::Head(QueueHead::first(self, key, generation, is_member));
        }
        let rank = shard.next_generation();
        self.enqueue(shard, key, rank, timeout, requirements)
    }

    /// Puts a former queue head back into the queue. `rank` is its original sequence number in the
    /// order of arrival, so it regains its earlier place.
    pub(crate) fn reenter(
        self: &Arc<Self>,
        key: &LockKey,
        rank: u64,
        timeout: Duration,
        requirements: HandoffRequirements,
    ) -> Entered<H> {
        let shard = self.shard(key);
        if !shard.queues.contains_key(key) {
            drop(shard);
            return self.enter_or_enqueue(key, Moment::now(), timeout, requirements);
        }
        self.enqueue(shard, key, rank, timeout, requirements)
    }

    /// Adds a waiter to the queue of `key`, which must exist. If this is the first waiter, notifies
    /// the holder, but only after `shard` is unlocked. The notification locks the lease's mutex,
    /// which must never be locked while a queue's mutex is held.
    fn enqueue(
        self: &Arc<Self>,
        mut shard: MutexGuard<'_, Shard<H>>,
        key: &LockKey,
        rank: u64,
        timeout: Duration,
        requirements: HandoffRequirements,
    ) -> Entered<H> {
        let holder = shard.queues.get_mut(key).and_then(|queue| {
            let holder = queue.holder_without_waiters();
            queue.waiters.insert(rank, requirements);
            holder
        });
        drop(shard);
        let waiter = QueuedWaiter::new(self, key, rank, timeout);
        if let Some(holder) = holder {
            holder.waiter_arrived();
        }
        Entered::Waiter(waiter)
    }

    /// Whether a lease still holds the lock, and no waiter is in the lock's queue. `generation` is
    /// the queue's version number that the lease remembers. If the result is `true`, the next
    /// waiter to arrive calls [`Holding::waiter_arrived`].
    pub(crate) fn is_held_without_waiters(&self, key: &LockKey, generation: u64) -> bool {
        let mut shard = self.shard(key);
        let queue = shard.current(key, generation);
        queue
            .is_some_and(|queue| matches!(queue.state, QueueState::Held(_)) && !queue.has_waiters())
    }

    /// Offers `lease` to the next waiter as a hand-off. Returns `None`, and changes nothing, in
    /// these cases:
    ///
    /// - `generation`, the version of the queue that the lease remembers, is outdated.
    /// - The queue has no waiter, or only waiters that were skipped because they are not being
    ///   polled.
    /// - `accepts` rejects the next waiter's requirements.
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

    /// Cancels the hand-off of `lease` if no waiter has accepted the lease yet, and calls
    /// [`Holding::returned`]. Returns whether such a hand-off was pending.
    pub(crate) fn withdraw_offer(self: &Arc<Self>, key: &LockKey, lease: &Arc<H>) -> bool {
        let heartbeat = Heartbeat::attempt(Moment::now(), Duration::ZERO);
        let promotion = self.shard(key).withdraw_offer(key, lease, heartbeat);
        let Some(promotion) = promotion else {
            return false;
        };
        // The next statement drops a `QueueHead` that contains the offered lease. That drop tells
        // the lease that its hand-off has failed (`Holding::returned`).
        drop(QueueHead::new(self, key, promotion.generation, promotion));
        true
    }

    /// Marks the queues as closed for a shutdown, and wakes all waiters.
    pub(crate) fn close(&self) {
        for shard in &self.shards {
            let wakers: Vec<Waker> = {
                let mut shard = lock(shard);
                shard.is_closed = true;
                let queues = shard.queues.values_mut();
                queues.flat_map(|queue| queue.waiters.wakers()).collect()
            };
            for waker in wakers {
                catch_panic(|| waker.wake());
            }
        }
    }
}

/// What a caller has become by entering a wait queue: its head, or a waiter.
pub(crate) enum Entered<H: Holding> {
    Head(QueueHead<H>),
    Waiter(QueuedWaiter<H>),
}

/// The reason why a caller that tries only once, as in `try_acquire`, cannot send its attempt now.
pub(crate) enum EnterError {
    Busy(AttemptFailure),
    /// The queue has no waiter, but the previous holder's entry may still exist: its release is in
    /// flight, or its lease is being kept briefly for a possible hand-off.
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
    /// The maximum number of concurrent holders.
    pub(crate) at_most: u32,
    pub(crate) handoff: LocalHandoff,
}

impl HandoffRequirements {
    /// Whether the waiter is a reader or a semaphore task. Such a waiter gets no hand-off.
    fn is_shared(&self) -> bool {
        self.at_most != 1
    }

    /// Whether this waiter could later get a hand-off of the lease that the head is about to
    /// request, for `owner` and with `options`.
    pub(crate) fn allow_handoff(&self, options: &ResolvedOptions, owner: &Owner) -> bool {
        let is_released = options.guard() == GuardPolicy::Release;
        is_released && self.handoff.is_enabled() && self.match_lease(options, owner)
    }

    /// Whether a lease has the ttl and the label that this waiter would request. After the hand-off
    /// of any other lease, the store would show a wrong ttl or label.
    pub(crate) fn match_lease(&self, options: &ResolvedOptions, owner: &Owner) -> bool {
        !self.is_shared() && self.ttl == options.ttl() && owner.has_label(self.label.as_deref())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]
mod tests;
