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
        let (head, now) = match self.enter_once(start).await {
            Ok(Admission::Attempt(head, now)) => (head, now),
            Ok(Admission::Accepted(lease)) => return Ok(lease),
            Err(failure) => return Err(failure.into_error(self.key)),
        };
        let result = self.attempt(Some(head), purpose, now).await;
        result.map_err(|failed| failed.failure.into_error(self.key))
    }

    /// Prepares a caller that tries only once to acquire the lock. If this process is still
    /// releasing the lock, the caller first waits for that release, for at most one operation
    /// timeout.
    ///
    /// On success, the caller normally may send its attempt to the store. But if the previous
    /// holder has kept its lease for a hand-off (`with_linger`), the caller may get that lease
    /// instead.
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
    /// That task may have postponed its release to allow a hand-off (`with_linger`). In that case,
    /// its lease is handed off to the caller now if possible, and is released otherwise.
    async fn enter_after_release(
        &self,
        start: Moment,
        limit: Duration,
    ) -> Result<Admission, AttemptFailure> {
        let queues = &self.context.queues;
        let timeout = self.resolved.op_timeout();
        let mut requirements = self.requirements();
        if self.linger().is_zero() {
            // A hand-off would let this caller, which tries only once, get ahead of the waiters of
            // other processes. So allow a hand-off only if the caller has opted in with
            // `with_linger`.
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
                // Report a timeout rather than a busy lock, because nobody is known to hold the
                // lock. The caller was only waiting for the release of a handed-off lease that it
                // could not use, and the store did not respond in time.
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
