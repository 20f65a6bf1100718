//! The head of a wait queue: the task of this process that talks to the store about a key. Several
//! readers or semaphore tasks can be heads of the same queue concurrently.
//!
//! A `QueueHead` is an RAII guard. If the caller's future is dropped at any point, the next waiter
//! becomes the head. That waiter also gets the subscription to wake-ups, and any handed-off lease
//! that the caller has not accepted.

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

/// The permission for one task to send attempts for a lock. Dropping it lets the next waiter become
/// the queue head.
pub(crate) struct QueueHead<H: Holding> {
    position: HeadPosition<H>,
    /// The task's sequence number in the order of arrival. If the task has to wait again, it
    /// returns to the place in the queue that this number gives it.
    pub(crate) rank: u64,
    pub(crate) session: Option<Box<StoreSession>>,
    /// The lease that the previous holder handed off. If the `QueueHead` is dropped while this
    /// field is set, the lease is offered to the next waiter or released.
    pub(crate) lease: Option<Arc<H>>,
    /// Whether this task became the head in place of another waiter, which was chosen as the next
    /// head but did not respond in time.
    pub(crate) took_over: bool,
    /// The time to wait before the first attempt, so that other processes get the lock.
    pub(crate) pause: Duration,
    /// Whether this head created the queue, and has not sent an attempt yet.
    is_new: bool,
    /// Whether this task is a reader or waits for a semaphore. Several such tasks can be heads of
    /// the same wait queue, so that they send their attempts concurrently.
    is_member: bool,
}

/// The permission to be the head of a wait queue. After a grant, the lease keeps this permission,
/// so that no local waiter sends attempts while the lock is held. Dropping this value lets the next
/// waiter become the head.
pub(crate) struct HeadPosition<H: Holding> {
    queues: Arc<WaitQueues<H>>,
    key: LockKey,
    /// The version number that the queue had when this task became its head. The queue gets a new
    /// version number with each new head, so a mismatch means that this head was replaced. The
    /// field is zero if this value no longer represents the head, or if it never belonged to a
    /// queue.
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
            // A new queue head inherits the previous head's subscription to wake-ups and its place
            // in the store's queue. That place is for an exclusive lock, so drop both if the new
            // head waits for a read lock or a semaphore permit.
            session: promotion.session.filter(|_| !promotion.is_member),
            lease: promotion.lease,
            took_over: promotion.took_over,
            pause: promotion.pause,
            is_new: false,
            is_member: promotion.is_member,
        }
    }

    /// Creates the head of a queue that was just created for `key`.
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

    /// Creates a `QueueHead` for a caller that sends a single attempt without joining the lock's
    /// wait queue. The attempt does not affect the waiters in that queue.
    pub(crate) fn detached(queues: &Arc<WaitQueues<H>>, key: &LockKey) -> Self {
        Self::first(queues, key, 0, false)
    }

    /// Promises the waiters that the head's task runs again within `timeout`, so that they do not
    /// replace it as stalled. Returns `false` if another task has already replaced this head.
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

    /// Whether the head must check, before its first attempt, if a waiter of another process has
    /// asked to acquire the lock next. See `engine/acquire/claim.rs`.
    pub(crate) fn is_claim_check_due(&self, now: Moment) -> bool {
        let position = &self.position;
        if self.is_member {
            return false;
        }
        position
            .shard()
            .is_claim_check_due(&position.key, position.generation, now)
    }

    /// Schedules the next check for whether a waiter of another process has asked to acquire the
    /// lock next. `round_trip` is how long the last check took.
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

    /// Calls `predicate` with the next waiter's requirements for a hand-off, such as its ttl and
    /// label, and returns the result. Returns `false` if the wait queue has no next waiter, or if
    /// the caller waits for a read lock or a semaphore as part of a group of queue heads.
    ///
    /// As an optimisation, the first call returns `false` without locking the queue's mutex if this
    /// head created the wait queue. A new queue is unlikely to have a waiter yet.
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

    /// Turns the head back into an ordinary waiter, at the place in the queue that its original
    /// arrival gives it.
    pub(crate) fn requeue(
        self,
        timeout: Duration,
        requirements: HandoffRequirements,
    ) -> Entered<H> {
        let position = &self.position;
        // Rejoin the wait queue before `self` is dropped. Dropping it promotes the first waiter to
        // queue head, and this task must already be in the queue in case it is the first waiter.
        position
            .queues
            .reenter(&position.key, self.rank, timeout, requirements)
    }

    /// Passes this head's wake-up subscription and its place in the store's queue to the next
    /// waiter of this process. Drops both if there is no such waiter.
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

    /// Records in the wait queue that `lease` now holds the lock.
    ///
    /// The holder of an exclusive lock stays at the front of the wait queue until it releases the
    /// lock. This method then returns a number that identifies the holder's turn at the front. The
    /// lease needs that number to [let the next waiter proceed](HeadPosition::restore). The holder
    /// of a read lock or a semaphore leaves the queue instead, and the method returns zero.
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

    /// Records that the store has granted a read lock or a semaphore permit. After consecutive
    /// grants, more waiters may send attempts concurrently. Also clears the wait queue's record of
    /// the last failed attempt, which the grant has made outdated.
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

    /// Removes this task from the group of queue heads, and gives up its place in the store's
    /// queue. Such a group exists for a read lock or a semaphore, where several waiters may send
    /// attempts concurrently.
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

    /// Rebuilds the `HeadPosition` of a lease from the `generation` that the lease has saved. The
    /// generation identifies one queue head: it changes whenever the wait queue gets a new head.
    /// Returns `None` if `generation` is zero, which means that the lease is not keeping other
    /// waiters from becoming the head.
    pub(crate) fn restore(
        queues: &Arc<WaitQueues<H>>,
        key: &LockKey,
        generation: u64,
    ) -> Option<Self> {
        (generation != 0).then(|| Self::new(queues, key, generation))
    }

    /// Converts this `HeadPosition` into a plain number, which a lease stores to save memory. The
    /// next waiter does not become the queue head, as it would on drop. `restore` converts the
    /// number back.
    ///
    /// The number is the wait queue's *generation*, which changes whenever the queue gets a new
    /// head.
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

    /// Stops being the queue head, and passes `session` (the subscription and the place in the
    /// store's queue) to the next head.
    fn leave(&mut self, session: Option<Box<StoreSession>>) {
        let generation = std::mem::take(&mut self.generation);
        if generation == 0 {
            return;
        }
        catch_panic(|| {
            // The next head may pause briefly so that other processes can get the lock. The pause
            // helps only if the store sends wake-ups, because a process that polls would miss the
            // short time in which the lock is free.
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
