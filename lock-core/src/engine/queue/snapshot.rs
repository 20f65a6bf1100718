//! A copy of a wait queue's state. A waiter uses the copy to learn who holds the lock, and whether
//! it may become the queue head.
//!
//! To prevent deadlocks, a lease's mutex must never be locked while a queue's mutex is held. So a
//! waiter copies the queue's state, unlocks the queue, and only then reads the holder's lease.
//! Before it replaces a stalled task, the waiter checks that the queue's head has not changed since
//! the copy was made.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::heartbeat::Heartbeat;
use super::state::{Offer, QueueState, WaitQueue, doublings};
use super::{Holding, MAX_POLL_INTERVAL, OFFER_TIMEOUT};
use crate::policy::MIN_DELAY;
use crate::runtime::clock::Moment;
use crate::types::holder::Holder;

/// A copy of a queue's state, to be examined after the queue's mutex is unlocked.
pub(super) struct QueueSnapshot<H> {
    pub(super) generation: u64,
    position: Position<H>,
    pub(super) waiters_ahead: usize,
    /// Whether the waiter that was chosen as the next queue head is known to be stalled: it missed
    /// an earlier turn, and its future has not been polled since. If so, another waiter may replace
    /// it immediately.
    pub(super) offered_to_skipped: bool,
}

/// The state at the front of a wait queue: the queue head is acquiring the lock, a task holds the
/// lock, or a waiter has been invited to become the head. `Acquiring` also covers a group of
/// readers or semaphore tasks that send their attempts concurrently.
enum Position<H> {
    Acquiring(Option<Heartbeat>),
    Held(Weak<H>),
    Offered(Offer<H>),
}

/// Whether the task at the front of the wait queue has stalled. For example, a queue head has
/// stalled if its task is not polled in time, and a holder has stalled if its deadline has passed.
#[derive(Clone, Copy)]
pub(super) enum Lateness {
    /// The task that holds the lock, or whose turn it is to acquire it, has stalled. The next
    /// waiter may take over as the queue head. The value is how late the stalled task is.
    Overdue(Duration),
    /// The task at the front of the wait queue is not late yet. It counts as stalled if it makes no
    /// progress within this time.
    DueIn(Duration),
}

impl<H> WaitQueue<H> {
    /// Returns a snapshot of the wait queue as one waiter sees it, including how many waiters are
    /// ahead of it. `rank` is that waiter's sequence number in the order of arrival. A caller that
    /// is not in the queue passes `None`, and all waiters then count as ahead of it.
    pub(super) fn snapshot(&self, rank: Option<u64>) -> QueueSnapshot<H> {
        let (position, offered_to_skipped) = match &self.state {
            QueueState::Acquiring(heartbeat) => (Position::Acquiring(Some(*heartbeat)), false),
            QueueState::Sharing(group) => (Position::Acquiring(group.heartbeat()), false),
            QueueState::Held(lease) => (Position::Held(Weak::clone(lease)), false),
            QueueState::Offered(offer) => {
                let copy = Offer {
                    rank: offer.rank,
                    since: offer.since,
                    lease: offer.lease.as_ref().map(Arc::clone),
                };
                let skipped = !self.waiters.is_active(offer.rank);
                (Position::Offered(copy), skipped)
            }
        };
        QueueSnapshot {
            generation: self.generation,
            position,
            waiters_ahead: self.waiters.count_before(rank.unwrap_or(u64::MAX)),
            offered_to_skipped,
        }
    }
}

impl<H: Holding> QueueSnapshot<H> {
    pub(super) fn is_held(&self) -> bool {
        matches!(self.position, Position::Held(_))
    }

    pub(super) fn is_acquiring(&self) -> bool {
        matches!(self.position, Position::Acquiring(_))
    }

    /// Returns whether the queue head or the holder has stalled, in which case a waiter may replace
    /// it. A task has stalled if it has missed the time by which it had to make progress. The
    /// result says how long ago that time passed, or how much time is left.
    ///
    /// `max_delay` is the longest retry delay of the waiter that makes this check. A queue head
    /// that gets no wake-ups also counts as stalled once it has slept for twice `max_delay`. This
    /// keeps a head that polls slowly from delaying a waiter that would poll faster.
    pub(super) fn lateness(&self, now: Moment, max_delay: Option<Duration>) -> Lateness {
        let (since, limit) = match &self.position {
            Position::Acquiring(None) => return Lateness::Overdue(Duration::MAX),
            Position::Acquiring(Some(heartbeat)) => {
                let limit = heartbeat.timeout.saturating_add(OFFER_TIMEOUT);
                let own = max_delay.filter(|_| heartbeat.polls_without_wakeups);
                let own = own.map_or(Duration::MAX, |delay| delay.saturating_mul(2));
                (heartbeat.since, limit.min(own))
            }
            Position::Offered(_) if self.offered_to_skipped => {
                return Lateness::Overdue(Duration::MAX);
            }
            Position::Offered(offer) => (offer.since, OFFER_TIMEOUT),
            Position::Held(lease) => {
                let Some(lease) = lease.upgrade() else {
                    return Lateness::Overdue(Duration::MAX);
                };
                let deadline = lease.deadline();
                let left = deadline.left(&now);
                return if left.is_zero() {
                    Lateness::Overdue(deadline.past(&now))
                } else {
                    Lateness::DueIn(left)
                };
            }
        };
        let elapsed = since.until(&now);
        match elapsed.checked_sub(limit) {
            Some(overdue) => Lateness::Overdue(overdue),
            None => Lateness::DueIn(limit.saturating_sub(elapsed)),
        }
    }

    /// Returns how long the waiter sleeps before it checks the wait queue again. Waiters further
    /// back check less often. `left` says how soon the task at the front of the queue will count as
    /// stalled.
    pub(super) fn next_check(&self, left: Duration) -> Duration {
        let factor = doublings(self.waiters_ahead).saturating_add(1);
        let interval = OFFER_TIMEOUT.saturating_mul(factor);
        left.clamp(MIN_DELAY, interval.min(MAX_POLL_INTERVAL))
    }

    /// Describes the holder if a task of this process has a valid lease, or is about to get a valid
    /// lease by hand-off.
    pub(super) fn local_holder(&self) -> Option<Holder> {
        match &self.position {
            Position::Acquiring(_) => None,
            Position::Held(lease) => lease.upgrade()?.describe(),
            Position::Offered(offer) => offer.lease.as_ref()?.describe(),
        }
    }
}
