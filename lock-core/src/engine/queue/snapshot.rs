//! What a waiter learns from its queue: the holder, and whether it may become the head.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::state::{Heartbeat, Offer, QueueState, WaitQueue, doublings};
use super::{CLAIM_TIMEOUT, Holding, MAX_POLL_INTERVAL};
use crate::policy::MIN_DELAY;
use crate::runtime::clock::Moment;
use crate::types::holder::Holder;

/// A copy of a queue's state, to be examined without the mutex, because a holder may be asked.
pub(super) struct QueueSnapshot<H> {
    pub(super) generation: u64,
    position: Position<H>,
    pub(super) waiters_ahead: usize,
    /// The position is offered to a waiter that was skipped before.
    pub(super) offered_to_skipped: bool,
}

/// The head position. A group counts as one head.
enum Position<H> {
    Acquiring(Option<Heartbeat>),
    Held(Weak<H>),
    Offered(Offer<H>),
}

impl<H> WaitQueue<H> {
    /// What the waiter with this rank finds. A newcomer has none.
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

    /// How long the head position has been overdue: the first waiter may take it. As an error, the
    /// time until it is. `max_delay` is the longest retry delay of the caller.
    pub(super) fn overdue(
        &self,
        now: Moment,
        max_delay: Option<Duration>,
    ) -> Result<Duration, Duration> {
        let (since, limit) = match &self.position {
            Position::Acquiring(None) => return Ok(Duration::MAX),
            Position::Acquiring(Some(heartbeat)) => {
                let limit = heartbeat.timeout.saturating_add(CLAIM_TIMEOUT);
                let own = max_delay.filter(|_| heartbeat.polls_without_wakeups);
                let own = own.map_or(Duration::MAX, |delay| delay.saturating_mul(2));
                (heartbeat.since, limit.min(own))
            }
            Position::Offered(_) if self.offered_to_skipped => return Ok(Duration::MAX),
            Position::Offered(offer) => (offer.since, CLAIM_TIMEOUT),
            Position::Held(lease) => {
                let Some(lease) = lease.upgrade() else {
                    return Ok(Duration::MAX);
                };
                let deadline = lease.deadline();
                let left = deadline.left(&now);
                return if left.is_zero() {
                    Ok(deadline.past(&now))
                } else {
                    Err(left)
                };
            }
        };
        let elapsed = since.until(&now);
        elapsed
            .checked_sub(limit)
            .ok_or_else(|| limit.saturating_sub(elapsed))
    }

    /// When the waiter must check the queue again, if the position is overdue in `left`.
    pub(super) fn next_check(&self, left: Duration) -> Duration {
        let factor = doublings(self.waiters_ahead).saturating_add(1);
        let interval = CLAIM_TIMEOUT.saturating_mul(factor);
        left.clamp(MIN_DELAY, interval.min(MAX_POLL_INTERVAL))
    }

    /// The holder, if it is a valid guard of this process, or one that is about to be created.
    pub(super) fn local_holder(&self) -> Option<Holder> {
        match &self.position {
            Position::Acquiring(_) => None,
            Position::Held(lease) => lease.upgrade()?.describe(),
            Position::Offered(offer) => offer.lease.as_ref()?.describe(),
        }
    }
}
