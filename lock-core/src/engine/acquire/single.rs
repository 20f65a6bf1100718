//! Acquisition with a single attempt, as in `try_acquire`. The caller does not wait for a holder,
//! but it does wait for a release of the lock that its own process has in flight. Without that
//! wait, a `try_acquire` right after dropping a guard would find the lock busy.

use std::pin::pin;
use std::time::Duration;

use super::attempt::Purpose;
use super::{Acquirer, Handoff};
use crate::engine::lease::{Entered, NewLease, QueueHead};
use crate::engine::queue::{AttemptFailure, EnterError};
use crate::policy::LocalHandoff;
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::types::error::{BackendError, LockError};

/// The result of entering the wait queue, for a caller that sends only one attempt.
pub(super) enum Admission {
    /// The caller is the queue head, and may send its attempt. The `Moment` is the start time of
    /// the attempt. If the lock is granted, the holder's deadline is computed from it.
    Attempt(QueueHead, Moment),
    /// The caller needs no attempt, because the previous holder in this process has handed off its
    /// lease.
    Accepted(NewLease),
}

impl Acquirer<'_> {
    pub(super) async fn attempt_once(
        &self,
        purpose: Purpose,
        start: Moment,
    ) -> Result<NewLease, LockError> {
        let failure = match self.enter_and_attempt(purpose, start).await {
            Ok(lease) => return Ok(lease),
            Err(failure) if failure.pause_left().is_some() => failure,
            Err(failure) => return Err(failure.into_error(self.key)),
        };
        let result = boxed(self.try_during_pause(failure)).await;
        result.map_err(|failure| failure.into_error(self.key))
    }

    pub(super) async fn enter_and_attempt(
        &self,
        purpose: Purpose,
        start: Moment,
    ) -> Result<NewLease, AttemptFailure> {
        let (head, now) = match self.enter_once(start).await? {
            Admission::Attempt(head, now) => (head, now),
            Admission::Accepted(lease) => return Ok(lease),
        };
        let result = self.attempt(Some(head), purpose, now).await;
        result.map_err(|failed| failed.failure)
    }

    /// Prepares a caller that tries only once to acquire the lock. If this process is still
    /// releasing the lock, the caller first waits for that release, for at most one operation
    /// timeout.
    ///
    /// Returns either the permission to send one attempt to the store, or a lease that makes the
    /// attempt unnecessary. The caller can get a lease if the previous holder in this process has
    /// kept it for a hand-off (`with_linger`).
    pub(super) async fn enter_once(&self, start: Moment) -> Result<Admission, AttemptFailure> {
        let mut now = start;
        let timeout = self.resolved.op_timeout();
        let queues = &self.context.queues;
        let releases = &self.context.store.pending_releases;
        // Box the futures of the rare cases, so that the future stays small for the uncontended
        // case.
        if releases.is_pending(self.key) {
            boxed(releases.answered(self.key, timeout)).await;
            now = Moment::now();
        }
        let entered = if self.is_shared() {
            queues
                .check_shared(self.key, now)
                .map(|()| QueueHead::detached(queues, self.key))
        } else {
            queues.try_enter(self.key, now, timeout)
        };
        match entered {
            Ok(head) => Ok(Admission::Attempt(head, now)),
            Err(EnterError::Busy(failure)) => Err(failure),
            Err(EnterError::Releasing) => {
                let left = timeout.saturating_sub(start.until(&now));
                boxed(self.enter_after_release(now, left)).await
            }
        }
    }

    /// Waits at most `limit` for another task of this process to finish releasing the lock.
    ///
    /// With `with_linger`, the previous holder postpones its release to allow a hand-off. Such a
    /// postponed release does not keep the caller waiting. The caller takes over the lease if it
    /// has also enabled `with_linger` and can use that lease. Otherwise the lease is released
    /// immediately.
    async fn enter_after_release(
        &self,
        start: Moment,
        limit: Duration,
    ) -> Result<Admission, AttemptFailure> {
        let queues = &self.context.queues;
        let timeout = self.resolved.op_timeout();
        let mut requirements = self.requirements();
        if self.linger().is_zero() {
            // A caller that tries only once gets a hand-off only if it has opted in with
            // `with_linger`. The reason is fairness: a hand-off lets the caller get ahead of the
            // waiters of other processes.
            requirements.handoff = LocalHandoff::never();
        }
        let mut entered = queues.enter_or_enqueue(self.key, start, timeout, requirements);
        let mut now = start;
        let mut was_requeued = false;
        loop {
            let mut waiter = match entered {
                Entered::Head(head) => return Ok(Admission::Attempt(head, now)),
                Entered::Waiter(waiter) => waiter,
            };
            let left = limit.saturating_sub(start.until(&now));
            let offered = timer::timeout(left, pin!(waiter.offered())).await;
            if offered.is_none() && was_requeued {
                // The caller was handed a lease that it could not use, and has been waiting for the
                // store to release that lease. The store did not respond in time. Nobody is known
                // to hold the lock, so report a timeout rather than a busy lock.
                let error = BackendError::no_answer("release", limit);
                return Err(AttemptFailure::Error(LockError::from_backend(
                    self.key, error,
                )));
            }
            let Some(head) = offered.ok_or_else(|| waiter.last_failure())? else {
                let key = self.key.clone();
                return Err(AttemptFailure::Error(LockError::Closed { key }));
            };
            if head.lease.is_none() {
                if !head.pause.is_zero() {
                    timer::sleep(head.pause).await;
                }
                return Ok(Admission::Attempt(head, Moment::now()));
            }
            let handoff = self.accept_handoff(head).await;
            match handoff.map_err(AttemptFailure::Error)? {
                Handoff::Accepted(lease) => return Ok(Admission::Accepted(lease)),
                Handoff::Requeued(again) => {
                    entered = again;
                    now = Moment::now();
                    was_requeued = true;
                }
            }
        }
    }
}
