//! The state of one wait queue and its transitions. All of this runs while the queue's shard is
//! locked.
//!
//! A transition only changes data, and returns the tasks to wake. `mod.rs` has the diagram.

use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use super::group::HeadGroup;
use super::heartbeat::Heartbeat;
use super::waiter_list::Waiters;
use super::{AfterUnlock, AttemptFailure, HandoffRequirements, Holding};
use crate::engine::fairness::claim_check::ClaimTimer;
use crate::engine::fairness::hold_streak::HoldStreak;
use crate::engine::subscription::StoreSession;
use crate::runtime::clock::Moment;

pub(super) struct WaitQueue<H> {
    pub(super) generation: u64,
    pub(super) state: QueueState<H>,
    pub(super) waiters: Waiters,
    /// Why the head's last attempt failed. `None` before the first response, and after a grant.
    pub(super) last_failure: Option<Box<AttemptFailure>>,
    /// How long this process has had the lock. `None` until a holder releases the lock in the store
    /// while the queue has waiters.
    streak: Option<Box<HoldStreak>>,
    /// When to check for another process's claim. The timer is `None` until a queue head asks for
    /// the first time whether a check is due.
    pub(super) claim_timer: Option<ClaimTimer>,
}

pub(super) enum QueueState<H> {
    Acquiring(Heartbeat),
    Sharing(HeadGroup),
    Held(Weak<H>),
    Offered(Offer<H>),
}

/// An offer of the head position to the waiter with this `rank`. A hand-off includes a lease.
pub(super) struct Offer<H> {
    pub(super) rank: u64,
    pub(super) since: Moment,
    pub(super) lease: Option<Arc<H>>,
}

/// The values that a task receives from the queue when it becomes the head.
pub(super) struct Promotion<H> {
    pub(super) generation: u64,
    /// Whether the head is a member of a group that shares the head position.
    pub(super) is_member: bool,
    /// The wakers of further waiters that may join the group. The new head wakes them.
    pub(super) joining: Vec<Waker>,
    pub(super) session: Option<Box<StoreSession>>,
    pub(super) lease: Option<Arc<H>>,
    /// Whether the position was first offered to another waiter, which did not accept it.
    pub(super) took_over: bool,
    /// The new head must wait this long before its first attempt, so that other processes can get
    /// the lock.
    pub(super) pause: Duration,
    /// Wakers that are no longer needed. They must not be dropped while the shard is locked.
    pub(super) _wakers: (Option<Waker>, Option<Waker>),
}

impl<H: Holding> WaitQueue<H> {
    pub(super) fn new(generation: u64, state: QueueState<H>) -> Self {
        Self {
            generation,
            state,
            waiters: Waiters::default(),
            last_failure: None,
            streak: None,
            claim_timer: None,
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// The holder's lease, if the queue has no waiters. The returned lease must be dropped after
    /// the shard is unlocked.
    pub(super) fn holder_without_waiters(&self) -> Option<Arc<H>> {
        match &self.state {
            QueueState::Held(lease) if !self.has_waiters() => lease.upgrade(),
            _ => None,
        }
    }

    /// Records that the store has granted the lock to the head.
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
    pub(super) fn join(
        &mut self,
        rank: u64,
        heartbeat: impl FnOnce() -> Heartbeat,
    ) -> Option<Promotion<H>> {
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
    pub(super) fn take_joining(&mut self) -> Vec<Waker> {
        let QueueState::Sharing(group) = &self.state else {
            return Vec::new();
        };
        let joining = self.waiters.joining(group.len());
        joining.filter_map(|waiter| waiter.waker.take()).collect()
    }

    /// Records a release at the store, after which the next waiter may have to pause.
    pub(super) fn continue_streak(&mut self, now: Moment) {
        if let Some(next) = self.waiters.front() {
            let streak = &mut self.streak;
            let streak = streak.get_or_insert_with(|| Box::new(HoldStreak::new(now)));
            streak.released(next.requirements.handoff, now);
        }
    }

    /// Records that another process has the lock.
    pub(super) fn end_streak(&mut self, now: Moment) {
        if let Some(streak) = &mut self.streak {
            streak.interrupted(now);
        }
    }

    /// Makes the waiter at `rank` the head. If `rank` is `None`, the new head is a caller that was
    /// not in the queue.
    pub(super) fn promote(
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
        // A reader or semaphore task starts a head group. The exception is one that was offered an
        // exclusive lease: it cannot use the lease, and needs the head position to give it back.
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
    pub(super) fn offer_position(&mut self, generation: u64, now: Moment) -> Option<Waker> {
        let next = self.waiters.front()?;
        self.generation = generation;
        self.state = QueueState::Offered(Offer {
            rank: next.rank,
            since: now,
            lease: None,
        });
        next.waker.take()
    }

    /// Offers the head position and `lease` to the next waiter, if that waiter is active and
    /// `accepts` returns true for its requirements.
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

/// The number of binary digits of `ahead`: 0, 1, 2, 2, 3, 3, 3, 3, 4 for 0 to 8. A waiter with
/// `ahead` waiters before it waits that many offer timeouts before it takes an overdue position.
pub(super) fn doublings(ahead: usize) -> u32 {
    usize::BITS.saturating_sub(ahead.leading_zeros())
}
