//! The state of one wait queue and its transitions. All code in this module runs while the queue's
//! mutex is locked.
//!
//! A state transition only changes data. It wakes no task itself, but returns the wakers to its
//! caller. `mod.rs` has the state diagram.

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
    /// Tracks how long this process has had the lock, so that it can pause to let other processes
    /// acquire it. This is `None` until the process first releases the lock in the store while the
    /// wait queue has waiters.
    streak: Option<Box<HoldStreak>>,
    /// The timer for the periodic check of whether a waiter of another process has asked to acquire
    /// the lock next. It is created on first use.
    pub(super) claim_timer: Option<ClaimTimer>,
}

pub(super) enum QueueState<H> {
    Acquiring(Heartbeat),
    Sharing(HeadGroup),
    Held(Weak<H>),
    Offered(Offer<H>),
}

/// An invitation to one waiter to become the queue head. `rank` identifies that waiter. In a
/// hand-off, the invitation includes the previous holder's lease.
pub(super) struct Offer<H> {
    pub(super) rank: u64,
    pub(super) since: Moment,
    pub(super) lease: Option<Arc<H>>,
}

/// The values that a task receives from the queue when it becomes the head.
pub(super) struct Promotion<H> {
    pub(super) generation: u64,
    /// Whether the task waits for a read lock or a semaphore. Several such tasks can be queue heads
    /// at the same time, so that they can send their attempts concurrently.
    pub(super) is_member: bool,
    /// The wakers that the new queue head must wake. They belong to other waiters for a read lock
    /// or a semaphore, which may send their attempts concurrently with the head.
    pub(super) joining: Vec<Waker>,
    pub(super) session: Option<Box<StoreSession>>,
    pub(super) lease: Option<Arc<H>>,
    /// Whether the new head replaces another waiter. That waiter was offered the head position
    /// first, but its task did not accept the offer in time.
    pub(super) took_over: bool,
    /// The new head must wait this long before its first attempt, so that other processes can get
    /// the lock.
    pub(super) pause: Duration,
    /// Wakers that are no longer needed. They must not be dropped while the queue's mutex is
    /// locked.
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

    /// Returns the holder's lease if the queue has no waiters. The caller must drop the lease only
    /// after it has unlocked the queue's mutex.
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

    /// Adds a waiter to the group of readers or semaphore tasks that send their attempts
    /// concurrently. `rank` identifies the waiter. Returns `None` if the wait queue has no such
    /// group, or if the waiter may not join it yet.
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

    /// Takes the wakers of the waiters that may now become additional queue heads. Only readers and
    /// semaphore tasks can be heads concurrently, so the result is empty unless the current heads
    /// are such tasks.
    pub(super) fn take_joining(&mut self) -> Vec<Waker> {
        let QueueState::Sharing(group) = &self.state else {
            return Vec::new();
        };
        let joining = self.waiters.joining(group.len());
        joining.filter_map(|waiter| waiter.waker.take()).collect()
    }

    /// Records that this process has released the lock at the store. If this process has had the
    /// lock for a long time, the next waiter must delay its first attempt in favour of other
    /// processes.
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

    /// Makes a task the head of the wait queue. `rank` identifies the task among the waiters, which
    /// are numbered in order of arrival. It is `None` for a task that was not waiting in the queue.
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
        // Readers and semaphore tasks can normally be queue heads together, and send their attempts
        // concurrently. But a task that was offered a hand-off becomes the only head. The offered
        // lease is exclusive, so a reader or semaphore task must pass it on or have it released.
        // Only a sole head can do that.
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

    /// Invites the next waiter to become the queue head, and returns that waiter's waker.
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

    /// Offers `lease` to the first waiter, and invites that waiter to become the queue head.
    /// `accepts` decides whether the lease meets the waiter's requirements, such as its ttl.
    /// Returns `None` and changes nothing if `accepts` returns `false`, or if the waiter is being
    /// skipped because its future is not polled.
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

/// Returns a multiplier for how long a waiter waits before it replaces a stalled queue head. The
/// multiplier grows with `ahead`, the number of waiters in front of this one, so that they get the
/// first chance to replace the head.
///
/// The factor is the bit length of `ahead`: 0 for no waiter, 1 for one waiter, 2 for two or three
/// waiters, and so on.
pub(super) fn doublings(ahead: usize) -> u32 {
    usize::BITS.saturating_sub(ahead.leading_zeros())
}
