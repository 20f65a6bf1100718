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
//! - *Acquiring*: the [`QueueHead`] sends attempts, or waits for a wake-up. It publishes a
//!   *heartbeat*: the time by which its task will run again.
//! - *Held*: the head was granted the lock. If another task of this process calls `try_acquire`, it
//!   fails as busy without contacting the store. The queue may stay in this state briefly after a
//!   release, so that the lease can be handed off if a waiter arrives. This is called *lingering*
//!   (`lease/linger.rs`).
//! - *Offered*: the first waiter was woken to become the head. In a hand-off, it also gets the
//!   previous holder's lease, and sends no attempt.
//! - *Sharing* replaces *Acquiring* for read locks and semaphores. Several waiters act as heads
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
//! - A queue head that should have run again more than `OFFER_TIMEOUT` ago. Before each wait, a
//!   head announces when it will run again.
//! - A waiter that was woken to become the head, and has not done so within `OFFER_TIMEOUT`.
//! - A holder whose deadline has passed, or whose release gets no response in time.
//! - A head that gets no wake-ups and polls the store too slowly. A waiter replaces such a head
//!   once the head has slept for twice that waiter's longest retry delay.
//!
//! If a stalled task blocks the wait queue, the first waiter may replace it immediately. The other
//! waiters must wait before they do so, which gives the waiters ahead of them a chance to go first.
//! This delay is `OFFER_TIMEOUT` (250 ms) with one waiter ahead, and grows by another 250 ms each
//! time the number of waiters ahead doubles.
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
//! Some stores do not queue the waiters of different processes. With such a store, the queue head
//! delays its first attempt in two cases:
//!
//! - If this process has held the lock for a long time, the queue head waits a few milliseconds, so
//!   that other processes can get the lock. See `fairness/hold_streak.rs`.
//! - If a waiter of another process has asked to acquire the lock next, the queue head waits to let
//!   it go first. See `fairness/claim_check.rs`.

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

/// The longest interval at which a waiter checks whether a stalled task is blocking its wait queue.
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
    /// `position` is the role of queue head. If it is `Some`, the lease has that role again, and
    /// may be offered to the next waiter. If it is `None`, the lease must be released, because
    /// another task has become the queue head and is sending attempts.
    fn returned(self: &Arc<Self>, position: Option<HeadPosition<Self>>);

    /// Tells the holder's lease that a task of this process now waits for the lock. This is called
    /// only if the wait queue had no waiters before.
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

    /// Makes the caller the queue head for a single attempt. The caller must send the attempt now
    /// and finish it within `timeout`.
    ///
    /// If another task is already the head, and the store has not recently reported the lock as
    /// busy, the caller must ask the store itself. It then gets a [detached](QueueHead::detached)
    /// `QueueHead`, which allows one attempt without joining the wait queue or affecting its
    /// waiters.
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
                // The caller replaces a stalled waiter as the queue head. If a lease was being
                // handed off to that waiter, release the lease instead of using it. It is no longer
                // valid: if it were, this method would already have reported the lock as busy.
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

    /// Checks that no task of this process holds `key` exclusively, which would block a shared
    /// lock. This check is for a caller that makes a single attempt without waiting. The caller may
    /// send that attempt without becoming the queue head.
    ///
    /// # Errors
    ///
    /// - `Busy` if a task of this process holds the lock exclusively.
    /// - `Releasing` if such a task is about to release the lock or is releasing it, so the caller
    ///   should wait for that release. This error is returned only if the wait queue has no waiters
    ///   and the release is not overdue.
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

    /// Adds the caller to the wait queue of `key`. If there is no such queue, creates it with the
    /// caller as its head.
    ///
    /// A caller that becomes the head must send its first attempt immediately. `timeout` is the
    /// timeout of that attempt. If the head's task has not been polled again within `timeout` plus
    /// a short grace period, another waiter may replace it as the head.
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

    /// Whether the calling lease still holds the lock `key`, and no task of this process waits for
    /// it. `generation` identifies the lease: it is the number that the wait queue assigned to the
    /// lease's turn at the front.
    ///
    /// If the result is `true`, the next waiter to arrive notifies the lease through
    /// [`Holding::waiter_arrived`].
    pub(crate) fn is_held_without_waiters(&self, key: &LockKey, generation: u64) -> bool {
        let mut shard = self.shard(key);
        let queue = shard.current(key, generation);
        queue
            .is_some_and(|queue| matches!(queue.state, QueueState::Held(_)) && !queue.has_waiters())
    }

    /// Offers `lease` to the next waiter as a hand-off. Returns `None`, and changes nothing, in
    /// these cases:
    ///
    /// - The wait queue's head has changed since the caller saved `generation`, a number that
    ///   changes with each new head.
    /// - The queue has no waiter, or only waiters whose futures are not being polled.
    /// - `accepts` returns `false` for the next waiter.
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
        // Dropping a `QueueHead` that still has an offered lease tells that lease that its hand-off
        // has failed. Reuse that code by creating a `QueueHead` and dropping it immediately.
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

    /// Whether the queue head could hand off its lease to this waiter, assuming that the store
    /// grants the head's attempt. `options` and `owner` belong to that attempt.
    pub(crate) fn allow_handoff(&self, options: &ResolvedOptions, owner: &Owner) -> bool {
        let is_released = options.guard() == GuardPolicy::Release;
        is_released && self.handoff.is_enabled() && self.match_lease(options, owner)
    }

    /// Whether a lease has the ttl and the label that this waiter would request. A hand-off
    /// requires both to match, because the entry in the store keeps its ttl and label. Always
    /// `false` for a waiter for a read lock or a semaphore.
    pub(crate) fn match_lease(&self, options: &ResolvedOptions, owner: &Owner) -> bool {
        !self.is_shared() && self.ttl == options.ttl() && owner.has_label(self.label.as_deref())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]
mod tests;
