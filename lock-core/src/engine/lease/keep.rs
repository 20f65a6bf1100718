//! Keeping the entry at the store after the holder is done, for work that runs once per period.

use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use super::release::{ReleasePlan, Successor};
use super::update::outcome_of;
use crate::backend::{Ownership, Renew};
use crate::engine::store_handle::InFlightCall;
use crate::policy::MIN_TTL;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::runtime::shield::Shield;
use crate::runtime::spawner::{EndDelay, Job};
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::{BackendError, BackendErrorKind, LockError, LossReason};

/// A call that keeps a lock for a period. If it is dropped before it runs, it runs in the
/// background. Until then the lease is renewed.
struct KeepCall {
    lease: Arc<Lease>,
    period: Duration,
    has_begun: bool,
}

/// Sets the end of the entry of a lease that is closed.
struct KeepEntry {
    /// The next waiter gets the position in the queue after the answer.
    _successor: Successor,
    call: InFlightCall<Arc<Lease>>,
    /// The end of the period.
    end: Deadline,
    /// Requests are retried until the lock would have ended.
    last_try: Deadline,
}

impl Lease {
    /// Ends the lease, and lets its entry end `period` after the grant. After an error, the entry
    /// ends with its ttl.
    pub(crate) fn keep_for(
        self: &Arc<Self>,
        period: Duration,
    ) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let call = KeepCall {
            lease: Arc::clone(self),
            period,
            has_begun: false,
        };
        call.run()
    }

    /// Closes the lease for the rest of `period`. Returns `None` and leaves it open if the period
    /// is over.
    fn close_for(self: &Arc<Self>, period: Duration) -> Result<Option<KeepEntry>, LockError> {
        // Before the lease leaves the schedule: a shutdown finds either it or this call.
        let call = InFlightCall::new(Arc::clone(self));
        let time_left = self.check_held()?;
        let now = Moment::now();
        let end = self.state().granted.after(period);
        if end.left(&now).is_zero() {
            return Ok(None);
        }
        self.context.store.check_any_ttl(&self.key, "keep_for")?;
        match self.close(LossReason::Released) {
            ReleasePlan::Send { successor, .. } => Ok(Some(KeepEntry {
                _successor: successor,
                call,
                end,
                last_try: now.after(time_left),
            })),
            _ => self.check_held().map(|_| None),
        }
    }

    /// Lets the entry end at `end`.
    async fn end_entry_at(
        self: &Arc<Self>,
        end: Deadline,
        last_try: Deadline,
    ) -> Result<(), LockError> {
        // A renewal in flight might change the entry afterwards. After an operation timeout the
        // call goes on without its answer.
        let _permit = self.begin_update().await;
        let timeout = self.options.op_timeout();
        let pause = divide(timeout, 4);
        let mut unknown = None;
        loop {
            let ttl = end.left(&Moment::now()).max(MIN_TTL);
            let requests = [self.renew_request(ttl, Renew::Exactly, timeout)];
            let renew = self.context.store.backend.renew(&requests);
            let answer = timer::timeout(timeout, renew).await;
            let answer = answer.and_then(|answers| answers.into_iter().next());
            telemetry::renewed(&self.key, outcome_of(answer.as_ref()));
            // A request without an answer may have ended the entry with the period, as it should.
            if matches!(answer, Some(Ok(Ownership::Absent | Ownership::Taken)))
                && end.left(&Moment::now()).is_zero()
                && let Some(unknown) = unknown
            {
                break Err(unknown);
            }
            let error = match answer {
                // An earlier request may still shorten the entry.
                Some(Ok(Ownership::Held)) if self.state().deadline_capped => {
                    break Err(self.unknown_outcome());
                }
                Some(Ok(Ownership::Held)) => break Ok(()),
                Some(Ok(Ownership::Absent)) => break Err(self.lost(LossReason::Absent)),
                Some(Ok(Ownership::Taken)) => break Err(self.lost(LossReason::Taken)),
                // Another value has replaced the entry.
                Some(Err(error)) if error.kind() == BackendErrorKind::Conflict => {
                    break Err(self.lost(LossReason::Taken));
                }
                Some(Err(error)) => error,
                None => BackendError::no_answer("renew", timeout),
            };
            let error = LockError::from_backend(&self.key, error);
            let is_last = !error.is_retryable() || last_try.left(&Moment::now()) <= pause;
            if matches!(error, LockError::Unknown { .. }) {
                unknown = Some(error.clone());
            }
            if is_last {
                // An earlier request may have been applied, whatever happened to the last one.
                break Err(unknown.unwrap_or(error));
            }
            timer::sleep(pause).await;
        }
    }
}

impl KeepCall {
    async fn run(mut self) -> Result<(), LockError> {
        let lease = Arc::clone(&self.lease);
        lease.context.schedule(&lease.key)?;
        let spawner = lease.schedule.spawner();
        if let Some(entry) = self.begin()? {
            return Shield::new(spawner.runtime(), spawner.task(entry)).await;
        }
        let loss = lease.release().await?.loss();
        loss.map_or(Ok(()), |reason| Err(lease.lost(reason)))
    }

    /// Returns `None` if the period is over. The caller must release the lease then.
    fn begin(&mut self) -> Result<Option<KeepEntry>, LockError> {
        let entry = self.lease.close_for(self.period);
        self.has_begun = true;
        entry.inspect_err(|_| self.lease.leave_to_expire())
    }

    fn run_in_background(&mut self) {
        match self.begin() {
            Ok(Some(entry)) => {
                let spawner = self.lease.schedule.spawner();
                let kept = spawner.task(entry);
                spawner.runtime().spawn(async move {
                    if let Err(error) = kept.await {
                        telemetry::not_kept(&error);
                    }
                });
            }
            Ok(None) => self.lease.release_in_background(),
            Err(error) => telemetry::not_kept(&error),
        }
    }
}

impl Drop for KeepCall {
    fn drop(&mut self) {
        if !self.has_begun {
            telemetry::catch_panic(|| self.run_in_background());
        }
        // The clock panics while a runtime or thread is being destroyed.
        if !self.has_begun {
            self.lease.leave_to_expire();
        }
    }
}

impl Job for KeepEntry {
    type Output = Result<(), LockError>;

    async fn run(&mut self, _delay: Option<EndDelay>) -> Self::Output {
        self.call.get().end_entry_at(self.end, self.last_try).await
    }
}
