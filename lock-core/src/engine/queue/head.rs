//! The head of a wait queue: the task of the process that talks to the store about a key, alone or
//! as a member of a group.
//!
//! The position is an RAII guard. If the caller's future is dropped at any point, the position
//! passes to the next waiter, together with the subscription and any lease that the caller has not
//! accepted.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use super::heartbeat::Heartbeat;
use super::shard::Shard;
use super::state::Promotion;
use super::{AfterUnlock, AttemptFailure, Entered, HandoffRequirements, Holding, WaitQueues};
use crate::engine::subscription::StoreSession;
use crate::runtime::clock::Moment;
use crate::telemetry::catch_panic;
use crate::types::key::LockKey;

/// The permission for one task to send attempts for a lock. Dropping it offers the head position to
/// the next waiter.
pub(crate) struct QueueHead<H: Holding> {
    position: HeadPosition<H>,
    /// The rank with which the task returns to the queue if it has to wait again.
    pub(crate) rank: u64,
    pub(crate) session: Option<Box<StoreSession>>,
    /// The lease that the previous holder handed off. If the head is dropped with it, the lease is
    /// offered to the next waiter or released.
    pub(crate) lease: Option<Arc<H>>,
    /// Whether the position was first offered to another waiter, which did not accept it.
    pub(crate) took_over: bool,
    /// The time to wait before the first attempt, so that other processes get the lock.
    pub(crate) pause: Duration,
    /// Whether this head created the queue, and has not sent an attempt yet.
    is_new: bool,
    /// Whether this head is a member of a group that shares the position.
    is_member: bool,
}

/// The head position of a queue. A lease keeps it while it is held. Dropping it offers the position
/// to the next waiter.
pub(crate) struct HeadPosition<H: Holding> {
    queues: Arc<WaitQueues<H>>,
    key: LockKey,
    /// The queue's generation when the position was taken. It is zero after the position was given
    /// away, and for a detached head, which belongs to no queue.
    generation: u64,
}

impl<H: Holding> QueueHead<H> {
    pub(super) fn new(
        queues: &Arc<WaitQueues<H>>,
        key: &LockKey,
        rank: u64,
        promotion: Promotion<H>,
    ) -> Self {
        AfterUnlock::<H>::wake_joining(promotion.joining).run();
        Self {
            position: HeadPosition::new(queues, key, promotion.generation),
            rank,
            // The session's place in the store's queue was requested for an exclusive lock, so a
            // reader or semaphore task cannot use it.
            session: promotion.session.filter(|_| !promotion.is_member),
            lease: promotion.lease,
            took_over: promotion.took_over,
            pause: promotion.pause,
            is_new: false,
            is_member: promotion.is_member,
        }
    }

    /// The head of a new queue.
    pub(super) fn first(
        queues: &Arc<WaitQueues<H>>,
        key: &LockKey,
        generation: u64,
        is_member: bool,
    ) -> Self {
        Self {
            position: HeadPosition::new(queues, key, generation),
            rank: generation,
            session: None,
            lease: None,
            took_over: false,
            pause: Duration::ZERO,
            is_new: true,
            is_member,
        }
    }

    /// A head that belongs to no queue. It sends a single attempt, which does not affect the
    /// waiters.
    pub(crate) fn detached(queues: &Arc<WaitQueues<H>>, key: &LockKey) -> Self {
        Self::first(queues, key, 0, false)
    }

    /// Promises the waiters that the head runs again within `timeout`. Returns `false` if another
    /// waiter has taken the position.
    pub(crate) fn heartbeat(
        &self,
        now: Moment,
        timeout: Duration,
        polls_without_wakeups: bool,
    ) -> bool {
        let mut shard = self.position.shard();
        let position = &self.position;
        let Some(queue) = shard.current(&position.key, position.generation) else {
            return position.generation == 0;
        };
        queue.set_heartbeat(
            self.rank,
            Heartbeat {
                since: now,
                timeout,
                polls_without_wakeups,
            },
        );
        true
    }

    /// Whether the head must check, before its first attempt, if a waiter of another process has a
    /// claim on the lock: see `engine/acquire/claim.rs`.
    pub(crate) fn is_claim_check_due(&self, now: Moment) -> bool {
        let position = &self.position;
        if self.is_member {
            return false;
        }
        position
            .shard()
            .is_claim_check_due(&position.key, position.generation, now)
    }

    /// Schedules the next check for a claim, after a check that took `round_trip`.
    pub(crate) fn reset_claim_timer(&self, round_trip: Duration) {
        let now = Moment::now();
        let position = &self.position;
        let mut shard = position.shard();
        let queue = shard.current(&position.key, position.generation);
        if let Some(timer) = queue.and_then(|queue| queue.claim_timer.as_mut()) {
            timer.reset(now, round_trip);
        }
    }

    /// Records why the head's attempt failed. A waiter that gives up reports this failure.
    pub(crate) fn publish(&self, failure: AttemptFailure) {
        let busy_at = match &failure {
            AttemptFailure::Busy { at, .. } => Some(*at),
            AttemptFailure::Error(_) => None,
        };
        let failure = Some(Box::new(failure));
        let mut shard = self.position.shard();
        let position = &self.position;
        let replaced = match shard.current(&position.key, position.generation) {
            Some(queue) => {
                if let Some(at) = busy_at {
                    queue.end_streak(at);
                }
                queue.waiters.record_attempt(false);
                std::mem::replace(&mut queue.last_failure, failure)
            }
            None => failure,
        };
        drop(shard);
        drop(replaced);
    }

    /// Whether the queue has a next waiter whose requirements satisfy `predicate`. The first call
    /// on the head of a new queue assumes that there is no waiter, which saves locking the shard.
    pub(crate) fn next_waiter_satisfies(
        &mut self,
        predicate: impl FnOnce(&HandoffRequirements) -> bool,
    ) -> bool {
        if std::mem::take(&mut self.is_new) || self.is_member {
            return false;
        }
        let mut shard = self.position.shard();
        let position = &self.position;
        shard
            .current(&position.key, position.generation)
            .and_then(|queue| queue.waiters.front())
            .is_some_and(|next| predicate(&next.requirements))
    }

    /// Gives up the head position, and puts the task back into the queue at its earlier rank.
    pub(crate) fn requeue(
        self,
        timeout: Duration,
        requirements: HandoffRequirements,
    ) -> Entered<H> {
        let position = &self.position;
        // `self` is dropped after this call, which offers the position to the first waiter.
        position
            .queues
            .reenter(&position.key, self.rank, timeout, requirements)
    }

    /// Passes the subscription and the place in the store's queue to the next waiter, or drops them
    /// if there is no waiter.
    fn leave_session(&mut self) {
        let Some(session) = self.session.take() else {
            return;
        };
        let mut shard = self.position.shard();
        let position = &self.position;
        let queue = shard.current(&position.key, position.generation);
        let replaced = match queue.filter(|queue| queue.has_waiters()) {
            Some(queue) => queue.waiters.keep_session(Some(session)),
            None => Some(session),
        };
        drop(shard);
        drop(replaced);
    }

    /// Makes `lease` the holder of the queue after a grant. Returns the generation, with which the
    /// lease can [restore](HeadPosition::restore) the head position. A member of a group leaves the
    /// queue instead, and gets zero.
    pub(crate) fn attach_lease(mut self, lease: &Arc<H>) -> u64 {
        if self.is_member {
            self.publish_grant();
            return 0;
        }
        let mut session = self.session.take();
        let mut shard = self.position.shard();
        let position = &self.position;
        let failure = shard
            .current(&position.key, position.generation)
            .and_then(|queue| {
                queue.hold(lease);
                if queue.has_waiters() {
                    session = queue.waiters.keep_session(session.take());
                }
                queue.last_failure.take()
            });
        drop(shard);
        drop((failure, session));
        std::mem::take(&mut self.position.generation)
    }

    /// Records a grant to a member of the group: the group may grow, and the last failure is
    /// outdated.
    fn publish_grant(&self) {
        let mut shard = self.position.shard();
        let position = &self.position;
        let failure = shard
            .current(&position.key, position.generation)
            .and_then(|queue| {
                queue.waiters.record_attempt(true);
                queue.last_failure.take()
            });
        drop(shard);
        drop(failure);
    }

    /// Gives up the place in the store's queue, and leaves the group.
    fn leave_group(&mut self) {
        let generation = std::mem::take(&mut self.position.generation);
        catch_panic(|| self.session = None);
        catch_panic(|| {
            let mut shard = self.position.shard();
            let key = &self.position.key;
            let after = shard.leave_group(key, generation, self.rank);
            drop(shard);
            after.run();
        });
    }
}

impl<H: Holding> Drop for QueueHead<H> {
    fn drop(&mut self) {
        if self.is_member {
            return self.leave_group();
        }
        let Some(lease) = self.lease.take() else {
            let session = self.session.take();
            return self.position.leave(session);
        };
        catch_panic(|| {
            self.leave_session();
            lease.returned(Some(self.position.take()));
        });
    }
}

impl<H: Holding> HeadPosition<H> {
    fn new(queues: &Arc<WaitQueues<H>>, key: &LockKey, generation: u64) -> Self {
        Self {
            queues: Arc::clone(queues),
            key: key.clone(),
            generation,
        }
    }

    /// Rebuilds the handle to the head of a wait queue from the number that `into_generation`
    /// returned. Returns `None` for zero, which means that the lease does not occupy the head.
    pub(crate) fn restore(
        queues: &Arc<WaitQueues<H>>,
        key: &LockKey,
        generation: u64,
    ) -> Option<Self> {
        (generation != 0).then(|| Self::new(queues, key, generation))
    }

    /// Converts the position into its generation, without giving it up. A lease stores only this
    /// number, because it has the key and the queues already.
    pub(crate) fn into_generation(mut self) -> u64 {
        std::mem::take(&mut self.generation)
    }

    fn take(&mut self) -> Self {
        Self::new(
            &self.queues,
            &self.key,
            std::mem::take(&mut self.generation),
        )
    }

    fn shard(&self) -> MutexGuard<'_, Shard<H>> {
        self.queues.shard(&self.key)
    }

    /// Gives up the position, and passes `session` to the next head.
    fn leave(&mut self, session: Option<Box<StoreSession>>) {
        let generation = std::mem::take(&mut self.generation);
        if generation == 0 {
            return;
        }
        catch_panic(|| {
            // The next head may pause briefly so that other processes can get the lock. That helps
            // only if the store sends wake-ups, because otherwise they would not notice a short
            // pause.
            let may_pause = self.queues.has_wakeups && !self.queues.is_in_order();
            let after = {
                let mut shard = self.shard();
                shard.leave_head(&self.key, generation, session, may_pause)
            };
            after.run();
        });
    }
}

impl<H: Holding> Drop for HeadPosition<H> {
    fn drop(&mut self) {
        self.leave(None);
    }
}
