//! A *shard*: a set of wait queues behind one mutex. Its methods create and remove queues. They
//! also give a queue a new version number, its *generation*, whenever the queue's head changes.
//!
//! Keys are spread over shards, so that tasks with different locks rarely contend for the same
//! mutex. The counter for the queues' version numbers belongs to the shard, so that a new queue for
//! a key never reuses a number of an earlier queue. With a reused number, a stale head of the
//! earlier queue could be mistaken for the head of the new queue.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::group::HeadGroup;
use super::heartbeat::Heartbeat;
use super::state::{Promotion, QueueState, WaitQueue, doublings};
use super::{AfterUnlock, Holding, OFFER_TIMEOUT};
use crate::engine::fairness::claim_check::StoppedTimers;
use crate::engine::subscription::StoreSession;
use crate::runtime::clock::Moment;
use crate::types::key::{KeyHash, LockKey};

pub(super) struct Shard<H> {
    pub(super) queues: HashMap<LockKey, WaitQueue<H>, KeyHash>,
    /// Whether a shutdown has begun. A waiter reads this flag and stores its waker in the same
    /// critical section, so the waiter either sees the shutdown or is woken by it.
    pub(super) is_closed: bool,
    last_generation: u64,
    stopped_timers: StoppedTimers,
}

impl<H> Default for Shard<H> {
    fn default() -> Self {
        Self {
            queues: HashMap::default(),
            is_closed: false,
            last_generation: 0,
            stopped_timers: StoppedTimers::default(),
        }
    }
}

/// What the caller must still do after it has removed a waiter from a queue.
pub(super) enum Removal<H> {
    Done(AfterUnlock<H>),
    /// The waiter left while a lease was being handed off to it, so the caller must pass that lease
    /// on to the next waiter or have it released. Only a queue head can do that, so the departing
    /// waiter has been made the head.
    MustReturnLease(Promotion<H>),
}

/// Whether a waiter became the queue head or must keep waiting.
pub(super) enum Acceptance<H> {
    Promoted(Promotion<H>),
    /// The waiter stays in the wait queue. The variant carries a waker that is no longer needed, so
    /// that the caller can drop it after unlocking the queue's mutex.
    StillWaiting {
        _waker: Option<Waker>,
    },
}

impl<H: Holding> Shard<H> {
    pub(super) fn next_generation(&mut self) -> u64 {
        self.last_generation = self.last_generation.wrapping_add(1);
        self.last_generation
    }

    /// Creates the wait queue of `key` with the caller as its head, or returns `None` if the key
    /// already has one. The returned number has two uses. It is the queue's initial version, which
    /// changes whenever the head is replaced. It is also the caller's sequence number, by which
    /// waiters are sorted in order of arrival.
    pub(super) fn create(
        &mut self,
        key: &LockKey,
        heartbeat: Heartbeat,
        is_member: bool,
    ) -> Option<u64> {
        let generation = self.next_generation();
        let Entry::Vacant(vacant) = self.queues.entry(key.clone()) else {
            return None;
        };
        let state = if is_member {
            QueueState::Sharing(HeadGroup::new(generation, heartbeat))
        } else {
            QueueState::Acquiring(heartbeat)
        };
        vacant.insert(WaitQueue::new(generation, state));
        Some(generation)
    }

    /// Returns the queue of `key` if its version number is still `generation`, which means that its
    /// head has not changed.
    pub(super) fn current(&mut self, key: &LockKey, generation: u64) -> Option<&mut WaitQueue<H>> {
        let queue = self.queues.get_mut(key);
        queue.filter(|queue| queue.generation == generation)
    }

    /// Lets the next waiter become the queue head, because the current head or holder is done. If
    /// there are no waiters, removes the wait queue. If `may_pause` is set and this process has had
    /// the lock for a long time, the next head delays its first attempt so that other processes can
    /// get the lock.
    pub(super) fn leave_head(
        &mut self,
        key: &LockKey,
        generation: u64,
        session: Option<Box<StoreSession>>,
        may_pause: bool,
    ) -> AfterUnlock<H> {
        let next = self.next_generation();
        let Some(queue) = self.current(key, generation) else {
            return AfterUnlock::wake(None).with_session(session);
        };
        let was_held = matches!(queue.state, QueueState::Held(_));
        if let Some(timer) = queue.claim_timer.as_mut().filter(|_| was_held) {
            timer.count_release();
        }
        if queue.waiters.is_empty() {
            if let Some(timer) = queue.claim_timer {
                self.stopped_timers.stop(key, timer, Moment::now());
            }
            return AfterUnlock::drop_queue(self.queues.remove(key)).with_session(session);
        }
        let now = Moment::now();
        let replaced = queue.waiters.keep_session(session);
        if may_pause && was_held {
            queue.continue_streak(now);
        }
        AfterUnlock::wake(queue.offer_position(next, now)).with_session(replaced)
    }

    /// Whether it is time for the queue head to check for a *claim*: another process's request to
    /// get the lock next. A timer schedules these checks, and this method starts it if necessary.
    ///
    /// `generation` identifies the caller's turn as the queue head. If that turn is over, returns
    /// `false`.
    pub(super) fn is_claim_check_due(
        &mut self,
        key: &LockKey,
        generation: u64,
        now: Moment,
    ) -> bool {
        let queue = self.queues.get_mut(key);
        queue.is_some_and(|queue| {
            let start = || self.stopped_timers.start(key, now);
            queue.generation == generation
                && queue.claim_timer.get_or_insert_with(start).is_due(now)
        })
    }

    /// Removes one queue head, identified by its arrival number `rank`. The wait queue of a read
    /// lock or a semaphore can have a group of several heads. When the last head leaves, the next
    /// waiter may become the head.
    pub(super) fn leave_group(
        &mut self,
        key: &LockKey,
        generation: u64,
        rank: u64,
    ) -> AfterUnlock<H> {
        if let Some(queue) = self.current(key, generation)
            && let QueueState::Sharing(group) = &mut queue.state
            && group.len() > 1
        {
            group.remove(rank);
            return AfterUnlock::wake_joining(queue.take_joining());
        }
        self.leave_head(key, generation, None, false)
    }

    /// Removes the waiter identified by `rank` from the wait queue. If that waiter was chosen as
    /// the next queue head, the next waiter is chosen instead.
    pub(super) fn remove_waiter(&mut self, key: &LockKey, rank: u64) -> Removal<H> {
        let next = self.next_generation();
        let Some(queue) = self.queues.get_mut(key) else {
            return Removal::Done(AfterUnlock::wake(None));
        };
        let offer = match &queue.state {
            QueueState::Offered(offer) if offer.rank == rank => {
                Some((offer.lease.is_some(), Moment::now()))
            }
            _ => None,
        };
        if let Some((true, now)) = offer {
            let heartbeat = Heartbeat::attempt(now, Duration::ZERO);
            return Removal::MustReturnLease(queue.promote(next, Some(rank), heartbeat));
        }
        let removed = queue.waiters.remove(rank);
        let after = match (offer, queue.waiters.is_empty()) {
            (Some(_), true) => AfterUnlock::drop_queue(self.queues.remove(key)),
            (Some((_, now)), false) => AfterUnlock::wake(queue.offer_position(next, now)),
            (None, true) => AfterUnlock::wake(None).with_session(queue.waiters.take_session()),
            (None, false) => AfterUnlock::wake_joining(queue.take_joining()),
        };
        Removal::Done(after.with_waker(removed.and_then(|waiter| waiter.waker)))
    }

    /// Makes the caller the head of the wait queue, in place of a stalled task.
    ///
    /// - `generation` identifies the queue head at the time when the caller noticed the stall. The
    ///   number changes whenever the wait queue gets a new head.
    /// - `overdue` is how long the task has been stalled.
    /// - `rank` is the sequence number that the caller got when it joined the wait queue, or `None`
    ///   if the caller is not in the queue.
    ///
    /// Returns `None` if the queue head has changed since the caller noticed the stall, or if the
    /// caller must wait longer before it may take over. The more waiters are ahead of the caller,
    /// the longer it must wait, so that those waiters get the first chance.
    pub(super) fn overtake(
        &mut self,
        key: &LockKey,
        generation: u64,
        overdue: Duration,
        rank: Option<u64>,
        heartbeat: Heartbeat,
    ) -> Option<Promotion<H>> {
        let next = self.next_generation();
        let queue = self.current(key, generation)?;
        let before = rank.unwrap_or(u64::MAX);
        let mut ahead = queue.waiters.active_before(before);
        if let QueueState::Offered(offer) = &queue.state {
            // A waiter was invited to become the queue head, but has stalled, and the caller wants
            // to replace it. The caller first gives the waiters ahead of it time to do so. Do not
            // count the stalled waiter among them.
            let counts = offer.rank < before && queue.waiters.is_active(offer.rank);
            ahead = ahead.saturating_sub(usize::from(counts));
        }
        if overdue < OFFER_TIMEOUT.saturating_mul(doublings(ahead)) {
            return None;
        }
        queue.waiters.skip_before(before);
        Some(queue.promote(next, rank, heartbeat))
    }

    /// `rank` identifies a waiter by its sequence number in the order of arrival. This method makes
    /// that waiter a queue head in either of two cases:
    ///
    /// - The waiter was chosen as the next head of the wait queue.
    /// - The waiter may join the current heads. The wait queue of a read lock or a semaphore can
    ///   have several heads, which send their attempts concurrently.
    ///
    /// If the waiter must keep waiting, this stores `waker` to wake it later.
    pub(super) fn accept_offer(
        &mut self,
        key: &LockKey,
        rank: u64,
        heartbeat: impl FnOnce() -> Heartbeat,
        waker: Option<Waker>,
    ) -> Acceptance<H> {
        let next = self.next_generation();
        let Some(queue) = self.queues.get_mut(key) else {
            return Acceptance::StillWaiting { _waker: waker };
        };
        if matches!(&queue.state, QueueState::Offered(offer) if offer.rank == rank) {
            let mut promotion = queue.promote(next, Some(rank), heartbeat());
            promotion._wakers.1 = waker;
            return Acceptance::Promoted(promotion);
        }
        let Some(waiter) = queue.waiters.get_mut(rank) else {
            return Acceptance::StillWaiting { _waker: waker };
        };
        waiter.skipped = false;
        let replaced = waker.and_then(|waker| waiter.waker.replace(waker));
        match queue.join(rank, heartbeat) {
            Some(mut promotion) => {
                promotion._wakers.1 = replaced;
                Acceptance::Promoted(promotion)
            }
            None => Acceptance::StillWaiting { _waker: replaced },
        }
    }

    /// Cancels the hand-off of `lease`, which the chosen waiter has not accepted. That waiter stays
    /// in the wait queue, but the other waiters take priority over it until its future is polled
    /// again.
    pub(super) fn withdraw_offer(
        &mut self,
        key: &LockKey,
        lease: &Arc<H>,
        heartbeat: Heartbeat,
    ) -> Option<Promotion<H>> {
        let next = self.next_generation();
        let queue = self.queues.get_mut(key)?;
        let QueueState::Offered(offer) = &queue.state else {
            return None;
        };
        let offered = offer.lease.as_ref()?;
        if !Arc::ptr_eq(offered, lease) {
            return None;
        }
        if let Some(waiter) = queue.waiters.get_mut(offer.rank) {
            waiter.skipped = true;
        }
        Some(queue.promote(next, None, heartbeat))
    }
}
