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
    /// How long this process has had the lock. `None` until a holder releases the lock in the store
    /// while the queue has waiters.
    streak: Option<Box<HoldStreak>>,
    /// When to check whether a waiter of another process has asked to acquire the lock next. The
    /// timer is `None` until a queue head first asks whether such a check is due.
    pub(super) claim_timer: Option<ClaimTimer>,
}

pub(super) enum QueueState<H> {
    Acquiring(Heartbeat),
    Sharing(HeadGroup),
    Held(Weak<H>),
    Offered(Offer<H>),
}

/// An invitation to the waiter with the arrival number `rank` to become the queue head. In a
/// hand-off, the invitation includes the previous holder's lease.
pub(super) struct Offer<H> {
    pub(super) rank: u64,
    pub(super) since: Moment,
    pub(super) lease: Option<Arc<H>>,
}

/// The values that a task receives from the queue when it becomes the head.
pub(super) struct Promotion<H> {
    pub(super) generation: u64,
    /// Whether the new head is one of a group of readers or semaphore tasks that send their
    /// attempts concurrently.
    pub(super) is_member: bool,
    /// The wakers of further readers or semaphore tasks that may send their attempts concurrently
    /// with the new head. The new head wakes them.
    pub(super) joining: Vec<Waker>,
    pub(super) session: Option<Box<StoreSession>>,
    pub(super) lease: Option<Arc<H>>,
    /// Whether the task becomes the head in place of another waiter, which was chosen as the next
    /// head but did not respond in time.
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

    /// Adds the waiter with the arrival number `rank` to the group of readers or semaphore tasks
    /// that act as queue heads. Returns `None` if there is no such group, or if the waiter may not
    /// join it yet.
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

    /// Takes the wakers of the waiters that may join the readers or semaphore tasks that act as
    /// queue heads. The result is empty if the queue has no such heads.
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

    /// Makes the waiter with the arrival number `rank` the queue head. If `rank` is `None`, the new
    /// head is a caller that was not in the queue.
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
        // A reader or semaphore task normally starts a group of queue heads, so that similar
        // waiters can send their attempts concurrently with it. The exception is a task that is
        // offered an exclusive lease. It cannot use that lease, and must pass it on or have it
        // released. Only a single head can do that, so the task starts no group.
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

    /// Invites the next waiter to become the queue head and to take over `lease`. Does nothing if
    /// that waiter was skipped because it is not being polled, or if `accepts` rejects its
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

/// Returns the number of binary digits of `ahead`, for example 0 for 0, 1 for 1, 2 for 2 or 3, and
/// 3 for 4 to 7. A waiter that has `ahead` waiters before it waits this multiple of `OFFER_TIMEOUT`
/// before it replaces a stalled queue head.
pub(super) fn doublings(ahead: usize) -> u32 {
    usize::BITS.saturating_sub(ahead.leading_zeros())
}
