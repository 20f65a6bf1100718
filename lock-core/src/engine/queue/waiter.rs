//! A waiter in the wait queue of this process. This module does not limit how long it waits:
//! `engine/acquire/wait.rs` decides when the waiter gives up.
//!
//! A waiter sleeps until it is woken to become the queue head. It also checks the queue on a timer,
//! because the task ahead of it may never run again.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use super::heartbeat::Heartbeat;
use super::shard::{Acceptance, Removal};
use super::snapshot::Lateness;
use super::state::{Promotion, QueueState};
use super::{AttemptFailure, Holding, OFFER_TIMEOUT, QueueHead, WaitQueues};
use crate::runtime::clock::Moment;
use crate::telemetry::catch_panic;
use crate::types::key::LockKey;

/// A task's place in a wait queue. Dropping it removes the task from the queue.
pub(crate) struct QueuedWaiter<H: Holding> {
    queues: Arc<WaitQueues<H>>,
    key: LockKey,
    rank: u64,
    /// The timeout of the first attempt that this waiter sends after it becomes the queue head.
    timeout: Duration,
    is_queued: bool,
}

/// The result of [`QueuedWaiter::check`].
pub(crate) enum QueueCheck<H: Holding> {
    /// The waiter has become the head.
    Promoted(QueueHead<H>),
    /// The waiter is not the head yet, and must check the queue again within this time.
    CheckAgainIn(Duration),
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

    /// Makes this waiter the queue head if its turn has come, or if the current head has stalled.
    ///
    /// `max_delay` is this waiter's longest retry delay. If the current head gets no wake-ups and
    /// has slept for twice `max_delay`, it polls the store too slowly for this waiter, and also
    /// counts as stalled.
    pub(crate) fn check(&mut self, now: Moment, max_delay: Option<Duration>) -> QueueCheck<H> {
        let heartbeat = Heartbeat::attempt(now, self.timeout);
        let (promotion, snapshot) = {
            let mut shard = self.queues.shard(&self.key);
            match shard.accept_offer(&self.key, self.rank, || heartbeat, None) {
                Acceptance::Promoted(promotion) => (Some(promotion), None),
                Acceptance::StillWaiting { .. } => {
                    let queue = shard.queues.get(&self.key);
                    (None, queue.map(|queue| queue.snapshot(Some(self.rank))))
                }
            }
        };
        if let Some(promotion) = promotion {
            return QueueCheck::Promoted(self.promoted(promotion));
        }
        let Some(snapshot) = snapshot else {
            return QueueCheck::CheckAgainIn(OFFER_TIMEOUT);
        };
        let overdue = match snapshot.lateness(now, max_delay) {
            Lateness::Overdue(overdue) => overdue,
            Lateness::DueIn(left) => return QueueCheck::CheckAgainIn(snapshot.next_check(left)),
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
            Some(promotion) => QueueCheck::Promoted(self.promoted(promotion)),
            None => QueueCheck::CheckAgainIn(snapshot.next_check(OFFER_TIMEOUT)),
        }
    }

    /// Waits until this waiter becomes the queue head. Returns `None` if a shutdown has closed the
    /// queues.
    ///
    /// This method is cancel safe: if the waiter is chosen as the next head between two calls, the
    /// second call still makes it the head.
    pub(crate) async fn offered(&mut self) -> Option<QueueHead<H>> {
        poll_fn(|context| {
            let waker = Some(context.waker().clone());
            let heartbeat = || Heartbeat::attempt(Moment::now(), self.timeout);
            let (acceptance, is_closed) = {
                let mut shard = self.queues.shard(&self.key);
                let acceptance = shard.accept_offer(&self.key, self.rank, heartbeat, waker);
                (acceptance, shard.is_closed)
            };
            match acceptance {
                Acceptance::Promoted(promotion) => Poll::Ready(Some(self.promoted(promotion))),
                Acceptance::StillWaiting { .. } if is_closed => Poll::Ready(None),
                Acceptance::StillWaiting { .. } => Poll::Pending,
            }
        })
        .await
    }

    /// Lets a queued waiter for a shared lock or a semaphore send one last attempt before it gives
    /// up. The lock may have room for this waiter, because only a limited number of this process's
    /// waiters may send attempts concurrently. Returns `None` if anything but that limit blocks the
    /// waiter, such as an exclusive waiter ahead of it.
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

    /// Returns the failure that this waiter reports if it gives up now. If a task of this process
    /// holds the lock, the failure names that holder. Otherwise it is the failure of the queue
    /// head's last attempt, or a plain "busy" if no failure is recorded.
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
            Removal::Done(after) => after.run(),
            // The waiter was about to get a lease by hand-off. Dropping the `QueueHead` passes that
            // lease to the next waiter or releases it.
            Removal::MustReturnLease(promotion) => drop(self.promoted(promotion)),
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
