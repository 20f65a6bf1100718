//! Acquiring a lock: the retry loop.
//!
//! A caller first enters the wait queue of its process, so that a thousand tasks that want the same
//! lock send only one request at a time. The queue head alternates between attempts and delays,
//! until the store grants the lock, the previous holder hands it off, or the retry policy gives up.
//! A grant and a hand-off are the only ways to become the holder.
//!
//! | File | Contents |
//! |---|---|
//! | `attempt.rs` | one request to the store |
//! | `single.rs` | a caller that tries once |
//! | `peek.rs` | a read that predicts whether an attempt would be busy |
//! | `wait.rs` | when to send the next attempt, and when to give up |
//! | `pause.rs` | the delay between two attempts, as a pure function |
//! | `sleep.rs` | what the head waits for: a wake-up, the end of its delay, or a request permit |
//! | `recovery.rs` | a caller that meets the store's recovery pause |
//! | `claim.rs` | keeps a waiter from starving on a store without a queue |
//! | `standby.rs` | a candidate that waits outside the store's queue |

use std::sync::Arc;
use std::time::Duration;

use tokio::task::coop::consume_budget;

use crate::engine::lease::{Context, Entered, NewLease, QueueHead, Schedule};
use crate::engine::queue::{AttemptFailure, HandoffRequirements};
use crate::policy::{GuardPolicy, LockOptions, ResolvedOptions, RetryCounter};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::telemetry::cause::Keys;
use crate::telemetry::{self, WaitingCaller};
use crate::types::error::{LockError, LossReason};
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

mod attempt;
mod claim;
#[cfg(all(test, feature = "mock"))]
#[allow(clippy::unwrap_used, clippy::panic, reason = "tests with helpers")]
mod entropy_tests;
mod pause;
mod peek;
mod recovery;
mod single;
mod sleep;
mod standby;
mod wait;

use attempt::{FailedAttempt, Purpose};
use single::Admission;
use wait::RetryLoop;

/// A caller that wants a lock, with its validated options.
pub(crate) struct Acquirer<'a> {
    context: &'a Arc<Context>,
    schedule: Arc<Schedule>,
    key: &'a LockKey,
    options: &'a LockOptions,
    resolved: ResolvedOptions,
    /// The maximum number of concurrent holders.
    at_most: u32,
    /// Counts the retries of a caller that waits for several locks one after another.
    counter: Option<&'a RetryCounter>,
}

/// The result of a hand-off: whether the waiter accepted the lease that the previous holder offered
/// to it.
enum Handoff {
    Accepted(NewLease),
    /// The waiter cannot use the lease, and is back at its original position in the wait queue.
    Requeued(Entered),
}

/// What the retry loop does next.
enum NextStep {
    /// Send an attempt, as soon as the caller is the queue head.
    Attempt(Entered),
    /// Wait after a failed attempt.
    Wait(Box<FailedAttempt>),
}

impl<'a> Acquirer<'a> {
    /// Creates an acquirer. Fails if the options are invalid, if the store does not support
    /// `at_most` holders, or if a shutdown has begun. Sends no request.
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
        // Not earlier, because the application may install its recorder after it has connected.
        #[cfg(feature = "metrics")]
        context.store.counters.register(resolved.metric_label());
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

    /// Tells the logger whether it must hide this lock's key when it logs the text of an error.
    fn keys_in_logs(&self) -> Keys<'a> {
        Keys::of(self.key, self.resolved.names_key())
    }

    /// The time from `now` until the limit of a wait that began at `start`; `None` without a limit.
    fn time_left(&self, start: &Moment, now: &Moment) -> Option<Duration> {
        let pauses = &self.context.store.pauses;
        pauses.time_left(self.options.retry(), start, now)
    }

    /// Reports the start of each retry delay to `counter`. A call that acquires a set of locks uses
    /// one counter for the whole set, because its retry limit applies to all locks together.
    pub(crate) fn counting(mut self, counter: &'a RetryCounter) -> Self {
        self.counter = Some(counter);
        self
    }

    /// Tries once to acquire the lock.
    pub(crate) async fn try_acquire(&self) -> Result<NewLease, LockError> {
        self.run(|start| self.attempt_once(Purpose::Single, start))
            .await
    }

    /// Makes one attempt to acquire the lock. This is for a caller that acquires several locks
    /// together and does its own retries. If the store is currently slow, the attempt gets a longer
    /// timeout than usual.
    pub(crate) async fn try_in_batch(&self) -> Result<NewLease, LockError> {
        self.run(|start| self.attempt_once(Purpose::Batch, start))
            .await
    }

    /// Tries once to take the lock over from the owner `from`.
    pub(crate) async fn resume(&self, from: &Owner) -> Result<NewLease, LockError> {
        self.run(|start| self.take_over(from, start)).await
    }

    /// Tries until an attempt is granted, the policy gives up, or an error cannot be fixed by a
    /// retry.
    pub(crate) async fn acquire(&self) -> Result<NewLease, LockError> {
        self.run(|start| self.attempt_until_granted(start)).await
    }

    /// Runs an acquisition that starts now, and reports its outcome.
    async fn run<F>(&self, acquire: impl FnOnce(Moment) -> F) -> Result<NewLease, LockError>
    where
        F: Future<Output = Result<NewLease, LockError>>,
    {
        // Many attempts complete without ever returning `Pending`. Yield periodically, so that a
        // task that tries in a loop does not starve other tasks, such as the holder.
        consume_budget().await;
        let start = Moment::now();
        let reporter = OutcomeReporter::new(self, start);
        let result = telemetry::in_acquire_span(self.key, acquire(start)).await;
        reporter.finish(result)
    }

    async fn take_over(&self, from: &Owner, start: Moment) -> Result<NewLease, LockError> {
        // Bypass the wait queue. The entry is being handed over, and only this caller has the
        // ticket for it, so it does not compete with the waiters.
        let result = self
            .attempt(None, Purpose::TakeOver(from.clone()), start)
            .await;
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

    /// Waits for the lock. This function is the fast path: if the caller immediately becomes the
    /// queue head, it sends the first attempt. Queueing and retries happen in
    /// [`retry_until_granted`](Self::retry_until_granted).
    async fn attempt_until_granted(&self, start: Moment) -> Result<NewLease, LockError> {
        let timeout = self.resolved.op_timeout();
        let queues = &self.context.queues;
        let mut now = start;
        let is_single = self.options.retry().is_single();
        let entered = if is_single {
            match self.enter_once(start).await {
                Ok(Admission::Accepted(lease)) => return Ok(lease),
                Ok(Admission::Attempt(head, at)) => {
                    now = at;
                    Entered::Head(head)
                }
                Err(failure) => return Err(failure.into_timeout(self.key, start.elapsed())),
            }
        } else {
            queues.enter_or_enqueue(self.key, start, timeout, self.requirements())
        };
        let next = match entered {
            Entered::Head(head) if is_single || !head.is_claim_check_due(now) => {
                let purpose = if is_single {
                    Purpose::Single
                } else {
                    Purpose::Wait {
                        since: start,
                        permit: None,
                        was_busy: false,
                    }
                };
                match self.attempt(Some(head), purpose, now).await {
                    Ok(lease) => return Ok(lease),
                    Err(failed) if is_single && failed.failure.pause_left().is_some() => {
                        let result = boxed(self.try_during_pause(failed.into_failure())).await;
                        return result
                            .map_err(|failure| failure.into_timeout(self.key, start.elapsed()));
                    }
                    Err(failed) => NextStep::Wait(failed),
                }
            }
            entered => NextStep::Attempt(entered),
        };
        let _waiting = WaitingCaller::new(self.resolved.metric_label());
        // Box the retry loop, so that the future stays small for the uncontended case.
        boxed(self.retry_until_granted(start, next)).await
    }

    /// Retries until the caller gets the lock or gives up. Each round has these steps:
    ///
    /// 1. Wait until the caller is the queue head.
    /// 2. If the previous holder offers a hand-off, accept it.
    /// 3. Otherwise send an attempt, and sleep if it is not granted.
    ///
    /// Before its first attempt, a new head may let a starving waiter of another process acquire
    /// the lock (see `claim.rs`).
    async fn retry_until_granted(
        &self,
        start: Moment,
        mut next: NextStep,
    ) -> Result<NewLease, LockError> {
        let mut retries = RetryLoop::new(self, start);
        // When the head last finished sleeping. `None` for a task that has just become the head.
        let mut ready_at = None;
        let mut was_busy = false;
        loop {
            let head = match next {
                NextStep::Wait(failed) => {
                    was_busy |= matches!(failed.failure, AttemptFailure::Busy { .. });
                    // Boxed, because most waiters get a hand-off and never wait for the store.
                    boxed(retries.wait_for_retry(*failed)).await?
                }
                NextStep::Attempt(entered) => {
                    let mut head = match entered {
                        Entered::Head(head) => head,
                        Entered::Waiter(waiter) => {
                            ready_at = None;
                            retries.wait_in_queue(waiter).await?
                        }
                    };
                    if head.lease.is_some() {
                        match self.accept_handoff(head).await? {
                            Handoff::Accepted(lease) => return Ok(lease),
                            Handoff::Requeued(entered) => next = NextStep::Attempt(entered),
                        }
                        continue;
                    }
                    let is_new_head = ready_at.is_none();
                    let now = ready_at.take().unwrap_or_else(Moment::now);
                    if !is_new_head || !self.respects_claims() || !head.is_claim_check_due(now) {
                        let purpose = Purpose::Wait {
                            since: start,
                            permit: retries.permit.take(),
                            was_busy,
                        };
                        match self.attempt(Some(head), purpose, now).await {
                            Ok(lease) => {
                                retries.outage.answered();
                                return Ok(lease);
                            }
                            Err(failed) => next = NextStep::Wait(failed),
                        }
                        continue;
                    }
                    boxed(self.yield_to_claim(&mut head, start)).await?;
                    head
                }
            };
            let now = Moment::now();
            let timeout = self.resolved.op_timeout();
            ready_at = Some(now);
            // Check that this task is still the queue head. If the runtime did not run it for too
            // long, another waiter may have taken over. This task then returns to its original
            // position in the wait queue.
            next = NextStep::Attempt(if head.heartbeat(now, timeout, false) {
                Entered::Head(head)
            } else {
                retries.permit = None;
                head.requeue(timeout, self.requirements())
            });
        }
    }

    /// Accepts the lease that the previous holder handed off to `head`. Fails if a shutdown has
    /// begun.
    async fn accept_handoff(&self, mut head: QueueHead) -> Result<Handoff, LockError> {
        let timeout = self.resolved.op_timeout();
        let requirements = self.requirements();
        let now = Moment::now();
        let accepted = head.lease.as_ref().and_then(|lease| {
            // Each waiter limits the number and the total duration of consecutive hand-offs
            // (`LocalHandoff`). The previous holder checked the limits of the waiter to which it
            // offered the lease. If that waiter stalled and this task took its place, this task's
            // limits still need to be checked.
            let is_allowed = !head.took_over || lease.allows_handoff_to(&requirements, now);
            let matches = requirements.match_lease(lease.options(), lease.owner());
            if !is_allowed || !matches {
                return None;
            }
            lease.accept(&self.schedule, self.key, self.resolved, self.linger(), now)
        });
        let Some((call, lease)) = accepted else {
            // This caller cannot use the lease that was handed off to it, so it stops being the
            // queue head and waits again. The lease is then offered to another waiter, or released
            // if no waiter can take it.
            return Ok(Handoff::Requeued(head.requeue(timeout, requirements)));
        };
        head.lease = None;
        let rank = head.rank;
        lease.activate(&call, Some(head), now);
        drop(call);
        let new_lease = NewLease::new(Arc::clone(&lease));
        // Fail if a shutdown has begun, because the shutdown has released this lease or is about to
        // release it.
        self.context.store.check_open(self.key)?;
        if lease.has_usual_validity(&now) {
            return Ok(Handoff::Accepted(new_lease));
        }
        let is_renewed = boxed(lease.renew_after_handoff()).await.is_ok();
        if is_renewed && lease.validity_left(&Moment::now()) >= self.resolved.min_validity() {
            return Ok(Handoff::Accepted(new_lease));
        }
        // The renewal failed or left too little time, so release the lease and try for a new grant.
        // Re-enter the wait queue first: the release wakes the next waiter, which would otherwise
        // get ahead of this caller.
        let queues = &self.context.queues;
        let entered = queues.reenter(self.key, rank, timeout, self.requirements());
        lease.waive_notice();
        lease.release_on(&self.schedule, LossReason::Released);
        Ok(Handoff::Requeued(entered))
    }

    /// Whether others may hold the lock at the same time.
    fn is_shared(&self) -> bool {
        self.at_most != 1
    }

    /// How long this caller's lease may *linger* if the lock is contended: keep its entry after the
    /// guard is released, so that the next caller in this process can get a hand-off.
    fn linger(&self) -> Duration {
        // Let a lease keep its entry after the guard is released only if the backend works on any
        // tokio runtime. The entry must be removed later, and the holder's runtime may have shut
        // down by then.
        let any_runtime = self.context.store.capabilities.any_runtime;
        if any_runtime && !self.is_shared() && self.resolved.guard() == GuardPolicy::Release {
            self.options.local_handoff().linger()
        } else {
            Duration::ZERO
        }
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

/// Reports the outcome of an acquisition to telemetry. If the acquisition's future is dropped,
/// reports a cancellation.
struct OutcomeReporter<'a> {
    acquirer: &'a Acquirer<'a>,
    start: Moment,
    is_reported: bool,
}

impl<'a> OutcomeReporter<'a> {
    fn new(acquirer: &'a Acquirer<'a>, start: Moment) -> Self {
        Self {
            acquirer,
            start,
            is_reported: false,
        }
    }

    /// Reports `result` to telemetry, and returns it unchanged.
    fn finish(mut self, result: Result<NewLease, LockError>) -> Result<NewLease, LockError> {
        self.is_reported = true;
        let label = self.acquirer.resolved.metric_label();
        telemetry::acquired(self.acquirer.key, label, self.start, &result);
        self.acquirer.context.store.losses.check();
        result
    }
}

impl Drop for OutcomeReporter<'_> {
    fn drop(&mut self) {
        if !self.is_reported {
            let label = self.acquirer.resolved.metric_label();
            telemetry::cancelled(self.acquirer.key, label, self.start);
        }
    }
}
