//! A caller that tries once. It does not wait for a holder, but it does wait for a pending release
//! of its own process. Otherwise a `try_acquire` right after dropping a guard would find the lock
//! busy.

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

/// How the wait queue admits a caller that tries once.
pub(super) enum Admission {
    /// The caller may send an attempt as this queue head. The attempt's validity counts from the
    /// given time.
    Attempt(QueueHead, Moment),
    /// The caller has received a lingering lease.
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

    /// Becomes the queue head for a single attempt, or takes a lease that lingers. If this process
    /// has just released the lock, first waits at most one operation timeout for that release.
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

    /// Waits at most `limit` for the store to respond to the previous holder's release, because the
    /// lock is busy until then. If the holder's lease is lingering, the caller's arrival triggers
    /// that release, or a hand-off.
    async fn enter_after_release(
        &self,
        start: Moment,
        limit: Duration,
    ) -> Result<Admission, AttemptFailure> {
        let queues = &self.context.queues;
        let timeout = self.resolved.op_timeout();
        let mut requirements = self.requirements();
        if self.linger().is_zero() {
            // A hand-off to a single attempt overtakes the waiters of other processes. So allow it
            // only if the caller has enabled lingering with `with_linger`.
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
                // The caller could not use the offered lease, and is waiting for its release.
                // Nobody is known to hold the lock, so do not report it as busy.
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
