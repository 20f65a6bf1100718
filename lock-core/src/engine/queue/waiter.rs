//! A waiter in a queue. Its time limits are up to the retry loop.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use super::state::{Heartbeat, Promotion, QueueState};
use super::{AttemptFailure, CLAIM_TIMEOUT, Holding, QueueHead, WaitQueues};
use crate::runtime::clock::Moment;
use crate::telemetry::catch_panic;
use crate::types::key::LockKey;

/// A waiter in a queue. Dropping it removes it.
pub(crate) struct QueuedWaiter<H: Holding> {
    queues: Arc<WaitQueues<H>>,
    key: LockKey,
    rank: u64,
    /// The time limit of its first attempt as the head.
    timeout: Duration,
    is_queued: bool,
}

impl<H: Holding> QueuedWaiter<H> {
    pub(super) fn new(
        queues: &Arc<WaitQueues<H>>,
        key: &LockKey,
        rank: u64,
        timeout: Duration,
    ) -> Self {
        Self {
            queues: Arc::clone(queues),
            key: key.clone(),
            rank,
            timeout,
            is_queued: true,
        }
    }

    /// Becomes the head if the position is offered to this waiter, or is overdue. Otherwise returns
    /// when to check again at the latest. `max_delay` is the waiter's longest retry delay.
    pub(crate) fn check(
        &mut self,
        now: Moment,
        max_delay: Option<Duration>,
    ) -> Result<QueueHead<H>, Duration> {
        let heartbeat = Heartbeat::attempt(now, self.timeout);
        let (promotion, snapshot) = {
            let mut shard = self.queues.shard(&self.key);
            match shard.accept_offer(&self.key, self.rank, || heartbeat, None) {
                Ok(promotion) => (Some(promotion), None),
                Err(_) => {
                    let queue = shard.queues.get(&self.key);
                    (None, queue.map(|queue| queue.snapshot(Some(self.rank))))
                }
            }
        };
        if let Some(promotion) = promotion {
            return Ok(self.promoted(promotion));
        }
        let Some(snapshot) = snapshot else {
            return Err(CLAIM_TIMEOUT);
        };
        let overdue = match snapshot.overdue(now, max_delay) {
            Ok(overdue) => overdue,
            Err(left) => return Err(snapshot.next_check(left)),
        };
        let promotion = {
            let mut shard = self.queues.shard(&self.key);
            shard.overtake(
                &self.key,
                snapshot.generation,
                overdue,
                Some(self.rank),
                heartbeat,
            )
        };
        match promotion {
            Some(promotion) => Ok(self.promoted(promotion)),
            None => Err(snapshot.next_check(CLAIM_TIMEOUT)),
        }
    }

    /// Waits until the position is offered to this waiter. Returns `None` if the queues are closed.
    ///
    /// Dropping the future has no effect: the next call finds an offer that came meanwhile.
    pub(crate) async fn offered(&mut self) -> Option<QueueHead<H>> {
        poll_fn(|context| {
            let waker = Some(context.waker().clone());
            let heartbeat = || Heartbeat::attempt(Moment::now(), self.timeout);
            let promotion = {
                let mut shard = self.queues.shard(&self.key);
                shard.accept_offer(&self.key, self.rank, heartbeat, waker)
            };
            match promotion {
                Ok(promotion) => Poll::Ready(Some(self.promoted(promotion))),
                // After the waker was stored: a shutdown is either seen here or wakes the task.
                Err(_) if self.queues.is_closed() => Poll::Ready(None),
                Err(_) => Poll::Pending,
            }
        })
        .await
    }

    /// A head without a position, if only the bound of the group has kept this waiter from asking
    /// the store. The lock may have room for it.
    pub(crate) fn pass_group(&self) -> Option<QueueHead<H>> {
        let shard = self.queues.shard(&self.key);
        let queue = shard.queues.get(&self.key)?;
        let has_group = match &queue.state {
            QueueState::Sharing(_) => true,
            QueueState::Offered(offer) => offer.lease.is_none(),
            QueueState::Acquiring(_) | QueueState::Held(_) => false,
        };
        let may_pass =
            has_group && queue.last_failure.is_none() && queue.waiters.are_shared_up_to(self.rank);
        may_pass.then(|| QueueHead::detached(&self.queues, &self.key))
    }

    /// Why the lock is not free, as far as the queue knows.
    pub(crate) fn last_failure(&self) -> AttemptFailure {
        let now = Moment::now();
        let (snapshot, failure) = {
            let shard = self.queues.shard(&self.key);
            match shard.queues.get(&self.key) {
                Some(queue) => (
                    Some(queue.snapshot(Some(self.rank))),
                    queue.last_failure.clone(),
                ),
                None => (None, None),
            }
        };
        match (snapshot.and_then(|queue| queue.local_holder()), failure) {
            (Some(holder), _) => AttemptFailure::busy_here(holder, now),
            (None, Some(failure)) => *failure,
            (None, None) => AttemptFailure::busy(now),
        }
    }

    fn promoted(&mut self, promotion: Promotion<H>) -> QueueHead<H> {
        self.is_queued = false;
        QueueHead::new(&self.queues, &self.key, self.rank, promotion)
    }

    fn leave(&mut self) {
        let removed = {
            let mut shard = self.queues.shard(&self.key);
            shard.remove_waiter(&self.key, self.rank)
        };
        match removed {
            Ok(after) => after.run(),
            // Dropping the head returns the lease that was offered.
            Err(promotion) => drop(self.promoted(promotion)),
        }
    }
}

impl<H: Holding> Drop for QueuedWaiter<H> {
    fn drop(&mut self) {
        if self.is_queued {
            catch_panic(|| self.leave());
        }
    }
}
