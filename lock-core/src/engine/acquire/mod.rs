//! Acquiring a lock: the retry loop.
//!
//! | File | Contents |
//! |---|---|
//! | `attempt.rs` | one request to the store |
//! | `wait.rs` | when to send the next one, and when to give up |

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::coop::consume_budget;

use crate::api::guard::LockGuard;
use crate::engine::lease::{Context, QueueHead, QueuedWaiter, Schedule};
use crate::engine::queue::{AttemptFailure, EnterError, HandoffRequirements};
use crate::policy::{LocalHandoff, LockOptions, ResolvedOptions, RetryCounter};
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::telemetry::loss_log::LossLog;
use crate::telemetry::{self, WaitingCaller};
use crate::types::error::{LockError, LossReason};
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

mod attempt;
#[cfg(all(test, feature = "mock"))]
#[allow(clippy::unwrap_used, clippy::panic, reason = "tests with helpers")]
mod entropy_tests;
mod wait;

use attempt::FailedAttempt;
use wait::RetryLoop;

/// A caller that wants a lock, after its options were checked.
pub(crate) struct Acquirer<'a> {
    context: &'a Arc<Context>,
    schedule: Arc<Schedule>,
    key: &'a LockKey,
    options: &'a LockOptions,
    resolved: ResolvedOptions,
    /// How many may hold the lock at the same time.
    at_most: u32,
    /// Counts the retries of a caller that waits for several locks in turn.
    counter: Option<&'a RetryCounter>,
}

/// The result of entering the wait queue.
type Entered = Result<QueueHead, QueuedWaiter>;

/// What the retry loop does next.
enum NextStep {
    /// Send an attempt, as soon as the caller is the queue head.
    Attempt(Entered),
    /// Wait after a failed attempt.
    Wait(Box<FailedAttempt>),
}

impl<'a> Acquirer<'a> {
    /// Checks everything that can be checked without I/O.
    pub(crate) fn new(
        context: &'a Arc<Context>,
        key: &'a LockKey,
        options: &'a LockOptions,
        at_most: u32,
    ) -> Result<Self, LockError> {
        let resolved = ResolvedOptions::new(options)?;
        context.store.check_limit(key, at_most)?;
        context.store.check_open(key)?;
        let schedule = context.schedule(key)?;
        Ok(Self {
            context,
            schedule,
            key,
            options,
            resolved,
            at_most,
            counter: None,
        })
    }

    /// Reports each delay of the retry policy to `counter`.
    pub(crate) fn counting(mut self, counter: &'a RetryCounter) -> Self {
        self.counter = Some(counter);
        self
    }

    /// Tries once.
    pub(crate) async fn try_acquire(&self) -> Result<LockGuard, LockError> {
        self.run(|start| self.attempt_once(start)).await
    }

    /// Tries once to take the lock over from `from`.
    pub(crate) async fn resume(&self, from: &Owner) -> Result<LockGuard, LockError> {
        self.run(|start| self.take_over(from, start)).await
    }

    /// Tries until an attempt is granted, the policy gives up, or an error cannot be fixed by a
    /// retry.
    pub(crate) async fn acquire(&self) -> Result<LockGuard, LockError> {
        self.run(|start| self.attempt_until_granted(start)).await
    }

    /// Runs an acquisition that starts now, and reports its outcome.
    async fn run<F>(&self, acquire: impl FnOnce(Moment) -> F) -> Result<LockGuard, LockError>
    where
        F: Future<Output = Result<LockGuard, LockError>>,
    {
        // Many attempts are answered without waiting. A task that tries in a loop must still let
        // others run, such as the holder.
        consume_budget().await;
        let start = Moment::now();
        let reporter = OutcomeReporter::new(&self.context.store.losses, self.key, start);
        let result = telemetry::in_acquire_span(self.key, acquire(start)).await;
        reporter.finish(result)
    }

    async fn attempt_once(&self, start: Moment) -> Result<LockGuard, LockError> {
        let entered = self.enter_once(start).await;
        let (head, now) = entered.map_err(|failure| failure.into_error(self.key))?;
        let result = self.attempt(Some(head), None, now, false).await;
        result.map_err(|failed| failed.failure.into_error(self.key))
    }

    /// Becomes the queue head for a single attempt, and returns when it must be sent. If this
    /// process has just released the lock, waits for the answer for at most one operation timeout.
    async fn enter_once(&self, start: Moment) -> Result<(QueueHead, Moment), AttemptFailure> {
        let (mut now, timeout) = (start, self.resolved.op_timeout());
        let (queues, releases) = (&self.context.queues, &self.context.store.pending_releases);
        // Rare futures are boxed, so that the future of a lock that is free stays small.
        if releases.is_pending(self.key) {
            Box::pin(releases.answered(self.key, timeout)).await;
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
            Ok(head) => Ok((head, now)),
            Err(EnterError::Busy(failure)) => Err(failure),
            Err(EnterError::Releasing) => {
                let left = timeout.saturating_sub(start.until(&now));
                Box::pin(self.enter_after_release(now, left)).await
            }
        }
    }

    /// Waits until the store has answered the release of the previous holder, because the lock is
    /// busy before. Takes at most `limit`.
    async fn enter_after_release(
        &self,
        start: Moment,
        limit: Duration,
    ) -> Result<(QueueHead, Moment), AttemptFailure> {
        let (queues, timeout) = (&self.context.queues, self.resolved.op_timeout());
        let requirements = HandoffRequirements {
            // An attempt asks the store. It does not accept a lease.
            handoff: LocalHandoff::never(),
            ..self.requirements()
        };
        let entered = queues.enter_or_enqueue(self.key, start, timeout, requirements);
        let mut waiter = match entered {
            Ok(head) => return Ok((head, start)),
            Err(waiter) => waiter,
        };
        let offered = timer::timeout(limit, pin!(waiter.offered())).await;
        match offered {
            Some(Some(head)) => {
                if !head.pause.is_zero() {
                    timer::sleep(head.pause).await;
                }
                Ok((head, Moment::now()))
            }
            Some(None) => {
                let key = self.key.clone();
                Err(AttemptFailure::Error(LockError::Closed { key }))
            }
            None => Err(waiter.last_failure()),
        }
    }

    async fn take_over(&self, from: &Owner, start: Moment) -> Result<LockGuard, LockError> {
        // Without the wait queue: only the ticket's owner can have the lock.
        let result = self.attempt(None, Some(from.clone()), start, false).await;
        result.map_err(|failed| match failed.failure {
            AttemptFailure::Error(error) => error,
            AttemptFailure::Busy { holder, .. } => {
                let is_absent = holder == Holder::new() && failed.recheck.is_none();
                let reason = if is_absent {
                    LossReason::Absent
                } else {
                    LossReason::Taken
                };
                LockError::Lost {
                    key: self.key.clone(),
                    reason,
                }
            }
        })
    }

    async fn attempt_until_granted(&self, start: Moment) -> Result<LockGuard, LockError> {
        let timeout = self.resolved.op_timeout();
        let (queues, mut now) = (&self.context.queues, start);
        let is_single = self.options.retry().is_single();
        let entered = if is_single {
            match self.enter_once(start).await {
                Ok((head, at)) => {
                    now = at;
                    Ok(head)
                }
                Err(failure) => return Err(failure.into_timeout(self.key, start.elapsed())),
            }
        } else {
            queues.enter_or_enqueue(self.key, start, timeout, self.requirements())
        };
        let next = match entered {
            Err(waiter) => NextStep::Attempt(Err(waiter)),
            Ok(head) => match self.attempt(Some(head), None, now, !is_single).await {
                Ok(guard) => return Ok(guard),
                Err(failed) => NextStep::Wait(failed),
            },
        };
        let _waiting = WaitingCaller::new();
        // Boxed, so that the future of a lock that is free stays small.
        Box::pin(self.retry_until_granted(start, next)).await
    }

    async fn retry_until_granted(
        &self,
        start: Moment,
        mut next: NextStep,
    ) -> Result<LockGuard, LockError> {
        let mut retries = RetryLoop::new(self, start);
        let timeout = self.resolved.op_timeout();
        let mut now = None;
        loop {
            let failed = match next {
                NextStep::Wait(failed) => failed,
                NextStep::Attempt(entered) => {
                    let head = match entered {
                        Ok(head) => head,
                        Err(waiter) => {
                            now = None;
                            retries.wait_in_queue(waiter).await?
                        }
                    };
                    if head.lease.is_some() {
                        match self.accept_handoff(head).await {
                            Ok(guard) => return Ok(guard),
                            Err(entered) => next = NextStep::Attempt(entered?),
                        }
                        continue;
                    }
                    let now = now.take().unwrap_or_else(Moment::now);
                    match self.attempt(Some(head), None, now, true).await {
                        Ok(guard) => return Ok(guard),
                        Err(failed) => failed,
                    }
                }
            };
            // Boxed, because most waiters get a hand-off and never wait for the store.
            let head = Box::pin(retries.wait_for_retry(*failed)).await?;
            let retry_at = Moment::now();
            now = Some(retry_at);
            next = NextStep::Attempt(if head.heartbeat(retry_at, timeout, false) {
                Ok(head)
            } else {
                head.requeue(timeout, self.requirements())
            });
        }
    }

    /// Accepts the lease that the previous holder handed off to `head`. If that fails, the caller
    /// waits again, unless the locks are shut down.
    async fn accept_handoff(
        &self,
        mut head: QueueHead,
    ) -> Result<LockGuard, Result<Entered, LockError>> {
        let timeout = self.resolved.op_timeout();
        // A shutdown waits for a lease that changes hands.
        let call = self.context.store.call();
        let (requirements, now) = (self.requirements(), Moment::now());
        let accepted = head.lease.as_ref().and_then(|lease| {
            // The previous holder has checked the limits, but for the waiter to which it offered
            // the lease.
            let is_allowed = !head.took_over || lease.allows_handoff_to(&requirements, now);
            let matches = requirements.match_lease(lease.options(), lease.owner());
            if !is_allowed || !matches {
                return None;
            }
            lease.accept(&self.schedule, self.key, self.resolved, now)
        });
        let Some(lease) = accepted else {
            // This returns the lease.
            return Err(Ok(head.requeue(timeout, requirements)));
        };
        head.lease = None;
        let rank = head.rank;
        lease.activate(Some(head), now);
        drop(call);
        let guard = LockGuard::new(Arc::clone(&lease));
        // After a shutdown has started, the lease was released or is about to be.
        self.context.store.check_open(self.key).map_err(Err)?;
        if lease.has_usual_validity(&now) {
            return Ok(guard);
        }
        let is_renewed = Box::pin(lease.renew_fully()).await.is_ok();
        if is_renewed && lease.validity_left(&Moment::now()) >= self.resolved.min_validity() {
            return Ok(guard);
        }
        // A new grant may still succeed. The caller gets its place in the queue back before the
        // release wakes the next waiter.
        let queues = &self.context.queues;
        let entered = queues.reenter(self.key, rank, timeout, self.requirements());
        lease.release_on(&self.schedule, LossReason::Released);
        Err(Ok(entered))
    }

    /// Whether others may hold the lock at the same time.
    fn is_shared(&self) -> bool {
        self.at_most != 1
    }

    /// What this caller requires of a lease that is handed off to it.
    fn requirements(&self) -> HandoffRequirements {
        HandoffRequirements {
            ttl: self.resolved.ttl(),
            label: self.options.cloned_label(),
            at_most: self.at_most,
            handoff: self.resolved.local_handoff(),
        }
    }
}

/// Reports the outcome of an acquisition, even if its future is dropped.
struct OutcomeReporter<'a> {
    losses: &'a LossLog,
    key: &'a LockKey,
    start: Moment,
    is_reported: bool,
}

impl<'a> OutcomeReporter<'a> {
    fn new(losses: &'a LossLog, key: &'a LockKey, start: Moment) -> Self {
        Self {
            losses,
            key,
            start,
            is_reported: false,
        }
    }

    /// Reports `result`, and makes its guard ready for the caller.
    fn finish(mut self, result: Result<LockGuard, LockError>) -> Result<LockGuard, LockError> {
        self.is_reported = true;
        telemetry::acquired(self.key, self.start, &result);
        self.losses.check();
        result.map(LockGuard::received)
    }
}

impl Drop for OutcomeReporter<'_> {
    fn drop(&mut self) {
        if !self.is_reported {
            telemetry::cancelled(self.key, self.start);
        }
    }
}
