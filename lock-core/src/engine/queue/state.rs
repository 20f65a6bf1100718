//! The state of one wait queue and its transitions. All of this runs while the queue's shard is
//! locked.

use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use super::group::HeadGroup;
use super::hold_streak::HoldStreak;
use super::waiter_list::Waiters;
use super::{AfterUnlock, AttemptFailure, CLAIM_TIMEOUT, HandoffRequirements, Holding, Shard};
use crate::engine::subscription::StoreSession;
use crate::runtime::clock::Moment;
use crate::types::key::LockKey;

pub(super) struct WaitQueue<H> {
    pub(super) generation: u64,
    pub(super) state: QueueState<H>,
    pub(super) waiters: Waiters,
    /// The store's last answer to the head.
    pub(super) last_failure: Option<Box<AttemptFailure>>,
    /// `None` until the first hand-over to a waiter.
    streak: Option<Box<HoldStreak>>,
}

pub(super) enum QueueState<H> {
    Acquiring(Heartbeat),
    Sharing(HeadGroup),
    Held(Weak<H>),
    Offered(Offer<H>),
}

/// The head position, offered to the waiter at place `rank`, perhaps with a lease.
pub(super) struct Offer<H> {
    pub(super) rank: u64,
    pub(super) since: Moment,
    pub(super) lease: Option<Arc<H>>,
}

/// A sign of life of the queue head: it will be active again within `timeout` from `since`.
#[derive(Clone, Copy)]
pub(super) struct Heartbeat {
    pub(super) since: Moment,
    pub(super) timeout: Duration,
    pub(super) polls_without_wakeups: bool,
}

impl Heartbeat {
    /// The head sends an attempt at `since`.
    pub(super) fn attempt(since: Moment, timeout: Duration) -> Self {
        Self {
            since,
            timeout,
            polls_without_wakeups: false,
        }
    }
}

/// The new head's share of the queue. The wakers are dropped after the queue is unlocked.
pub(super) struct Promotion<H> {
    pub(super) generation: u64,
    /// The head is a member of a group.
    pub(super) is_member: bool,
    /// The waiters that may join the group too.
    pub(super) joining: Vec<Waker>,
    pub(super) session: Option<Box<StoreSession>>,
    pub(super) lease: Option<Arc<H>>,
    /// The position was offered to another waiter, which did not accept it.
    pub(super) took_over: bool,
    /// The new head must wait this long before its first attempt, so that others get the lock.
    pub(super) pause: Duration,
    _wakers: (Option<Waker>, Option<Waker>),
}

impl<H: Holding> Shard<H> {
    pub(super) fn next_generation(&mut self) -> u64 {
        self.last_generation = self.last_generation.wrapping_add(1);
        self.last_generation
    }

    /// Creates the queue of `key` with a head, and returns the head's generation, which is also its
    /// rank. `None` if there is a queue already.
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
        vacant.insert(WaitQueue {
            generation,
            state: if is_member {
                QueueState::Sharing(HeadGroup::new(generation, heartbeat))
            } else {
                QueueState::Acquiring(heartbeat)
            },
            waiters: Waiters::default(),
            last_failure: None,
            streak: None,
        });
        Some(generation)
    }

    /// The queue of `key`, if it is still in this generation.
    pub(super) fn current(&mut self, key: &LockKey, generation: u64) -> Option<&mut WaitQueue<H>> {
        let queue = self.queues.get_mut(key);
        queue.filter(|queue| queue.generation == generation)
    }

    /// Removes the head, and offers its position to the next waiter. Without waiters the queue
    /// ends. `yields` says whether the next head must pause now and then.
    pub(super) fn leave_head(
        &mut self,
        key: &LockKey,
        generation: u64,
        session: Option<Box<StoreSession>>,
        yields: bool,
    ) -> AfterUnlock<H> {
        let next = self.next_generation();
        let Some(queue) = self.current(key, generation) else {
            return AfterUnlock::wake(None).with_session(session);
        };
        if queue.waiters.is_empty() {
            return AfterUnlock::drop_queue(self.queues.remove(key)).with_session(session);
        }
        // First, because it panics where tokio's clock is gone.
        let now = Moment::now();
        let replaced = queue.waiters.keep_session(session);
        let was_held = matches!(queue.state, QueueState::Held(_));
        if let Some(waiter) = queue.waiters.front().filter(|_| yields && was_held) {
            let handoff = waiter.requirements.handoff;
            let streak = queue
                .streak
                .get_or_insert_with(|| Box::new(HoldStreak::new(now)));
            streak.released(handoff, now);
        }
        AfterUnlock::wake(queue.offer_position(next, now)).with_session(replaced)
    }

    /// Removes the member `rank` from the group. The last member gives the head position up.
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

    /// Removes a waiter. If a lease was offered to it, it becomes the head, so that it can return
    /// the lease.
    pub(super) fn remove_waiter(
        &mut self,
        key: &LockKey,
        rank: u64,
    ) -> Result<AfterUnlock<H>, Promotion<H>> {
        let next = self.next_generation();
        let Some(queue) = self.queues.get_mut(key) else {
            return Ok(AfterUnlock::wake(None));
        };
        let offer = match &queue.state {
            QueueState::Offered(offer) if offer.rank == rank => {
                Some((offer.lease.is_some(), Moment::now()))
            }
            _ => None,
        };
        if let Some((true, now)) = offer {
            let heartbeat = Heartbeat::attempt(now, Duration::ZERO);
            return Err(queue.promote(next, Some(rank), heartbeat));
        }
        let removed = queue.waiters.remove(rank);
        let after = match (offer, queue.waiters.is_empty()) {
            (Some(_), true) => AfterUnlock::drop_queue(self.queues.remove(key)),
            (Some((_, now)), false) => AfterUnlock::wake(queue.offer_position(next, now)),
            (None, true) => AfterUnlock::wake(None).with_session(queue.waiters.take_session()),
            (None, false) => AfterUnlock::wake_joining(queue.take_joining()),
        };
        Ok(after.with_waker(removed.and_then(|waiter| waiter.waker)))
    }

    /// Makes the caller the head of a queue that was `overdue` by that time when it had this
    /// `generation`, unless waiters ahead of the caller may take the position first. A newcomer has
    /// no `rank`.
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
            // This waiter had its chance.
            let counts = offer.rank < before && queue.waiters.is_active(offer.rank);
            ahead = ahead.saturating_sub(usize::from(counts));
        }
        if overdue < CLAIM_TIMEOUT.saturating_mul(doublings(ahead)) {
            return None;
        }
        queue.waiters.skip_before(before);
        Some(queue.promote(next, rank, heartbeat))
    }

    /// Accepts the position if it is offered to `rank`, or joins the group that has it. Otherwise
    /// stores `waker` for the offer, and returns the previous one.
    pub(super) fn accept_offer(
        &mut self,
        key: &LockKey,
        rank: u64,
        heartbeat: impl FnOnce() -> Heartbeat,
        waker: Option<Waker>,
    ) -> Result<Promotion<H>, Option<Waker>> {
        let next = self.next_generation();
        let Some(queue) = self.queues.get_mut(key) else {
            return Err(waker);
        };
        if matches!(&queue.state, QueueState::Offered(offer) if offer.rank == rank) {
            let mut promotion = queue.promote(next, Some(rank), heartbeat());
            promotion._wakers.1 = waker;
            return Ok(promotion);
        }
        let Some(waiter) = queue.waiters.get_mut(rank) else {
            return Err(waker);
        };
        waiter.skipped = false;
        let replaced = waker.and_then(|waker| waiter.waker.replace(waker));
        match queue.join(rank, heartbeat) {
            Some(mut promotion) => {
                promotion._wakers.1 = replaced;
                Ok(promotion)
            }
            None => Err(replaced),
        }
    }

    /// Ends the offer of `lease`, and skips the waiter that did not accept it.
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

impl<H: Holding> WaitQueue<H> {
    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// The head was granted the lock.
    pub(super) fn hold(&mut self, lease: &Arc<H>) {
        self.state = QueueState::Held(Arc::downgrade(lease));
    }

    pub(super) fn set_heartbeat(&mut self, rank: u64, heartbeat: Heartbeat) {
        match &mut self.state {
            QueueState::Sharing(group) => group.insert(rank, heartbeat),
            state => *state = QueueState::Acquiring(heartbeat),
        }
    }

    /// Makes the waiter at `rank` a member of the group, if there is a group with room for it.
    fn join(&mut self, rank: u64, heartbeat: impl FnOnce() -> Heartbeat) -> Option<Promotion<H>> {
        let QueueState::Sharing(group) = &mut self.state else {
            return None;
        };
        let joining = self.waiters.joining(group.len());
        joining
            .map(|waiter| waiter.rank)
            .find(|found| *found == rank)?;
        group.insert(rank, heartbeat());
        let waiter = self.waiters.remove(rank);
        Some(Promotion {
            generation: self.generation,
            is_member: true,
            joining: Vec::new(),
            session: None,
            lease: None,
            took_over: false,
            pause: Duration::ZERO,
            _wakers: (waiter.and_then(|waiter| waiter.waker), None),
        })
    }

    /// Takes the wakers of the waiters that may join the group, if there is one.
    fn take_joining(&mut self) -> Vec<Waker> {
        let QueueState::Sharing(group) = &self.state else {
            return Vec::new();
        };
        let joining = self.waiters.joining(group.len());
        joining.filter_map(|waiter| waiter.waker.take()).collect()
    }

    /// Another process has the lock.
    pub(super) fn end_streak(&mut self, now: Moment) {
        if let Some(streak) = &mut self.streak {
            streak.interrupted(now);
        }
    }

    /// Makes the waiter at `rank`, or a newcomer, the head.
    fn promote(
        &mut self,
        generation: u64,
        rank: Option<u64>,
        heartbeat: Heartbeat,
    ) -> Promotion<H> {
        self.generation = generation;
        let before = std::mem::replace(&mut self.state, QueueState::Acquiring(heartbeat));
        let (lease, took_over) = match before {
            QueueState::Offered(offer) => (offer.lease, rank != Some(offer.rank)),
            _ => (None, false),
        };
        let waiter = rank.and_then(|rank| self.waiters.remove(rank));
        // A head that has found a lease is alone until it has returned that.
        let member = waiter
            .as_ref()
            .filter(|waiter| waiter.requirements.is_shared() && lease.is_none());
        if let Some(member) = member {
            self.state = QueueState::Sharing(HeadGroup::new(member.rank, heartbeat));
        }
        let pause = |streak: &mut Box<HoldStreak>| streak.take_pause(heartbeat.since);
        Promotion {
            generation,
            is_member: member.is_some(),
            joining: self.take_joining(),
            session: self.waiters.take_session(),
            lease,
            took_over,
            pause: self.streak.as_mut().map_or(Duration::ZERO, pause),
            _wakers: (waiter.and_then(|waiter| waiter.waker), None),
        }
    }

    /// Offers the head position to the next waiter, and returns its waker.
    fn offer_position(&mut self, generation: u64, now: Moment) -> Option<Waker> {
        let next = self.waiters.front()?;
        self.generation = generation;
        self.state = QueueState::Offered(Offer {
            rank: next.rank,
            since: now,
            lease: None,
        });
        next.waker.take()
    }

    /// Offers the head position with `lease` to the next waiter, if it is active and `accepts` its
    /// requirements.
    pub(super) fn offer_lease(
        &mut self,
        generation: u64,
        lease: &Arc<H>,
        now: Moment,
        accepts: impl FnOnce(&HandoffRequirements) -> bool,
    ) -> Option<AfterUnlock<H>> {
        let next = self.waiters.front()?;
        if next.skipped || !accepts(&next.requirements) {
            return None;
        }
        self.generation = generation;
        self.state = QueueState::Offered(Offer {
            rank: next.rank,
            since: now,
            lease: Some(Arc::clone(lease)),
        });
        Some(AfterUnlock::wake(next.waker.take()))
    }
}

/// How often the number of waiters ahead has doubled: 0, 1, 2, 2, 3, 3, 3, 3, 4 ...
pub(super) fn doublings(ahead: usize) -> u32 {
    usize::BITS.saturating_sub(ahead.leading_zeros())
}
