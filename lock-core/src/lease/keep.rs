//! Keeping the entry at the store after the holder is done, for work that runs once per period.

use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use super::release::ReleasePlan;
use super::update::outcome_of;
use crate::backend::{Ownership, Renew};
use crate::clock::Moment;
use crate::duration::divide;
use crate::error::{BackendError, BackendErrorKind, LockError, LossReason};
use crate::observe;
use crate::policy::MIN_TTL;
use crate::shield::Shield;
use crate::timer;

impl Lease {
    /// Ends the lease, and lets its entry end `period` after the grant.
    pub(crate) async fn keep_for(self: &Arc<Self>, period: Duration) -> Result<(), LockError> {
        let lease = Arc::clone(self);
        let call = async move {
            let kept = lease.try_keep_for(period).await;
            if kept.is_err() {
                // It may still be open. After a success it may belong to the next waiter.
                lease.leave_to_expire();
            }
            kept
        };
        Shield::new(self.schedule.runtime(), call).await
    }

    async fn try_keep_for(self: &Arc<Self>, period: Duration) -> Result<(), LockError> {
        self.shared.schedule(&self.key)?;
        // Before the lease leaves the schedule: a shutdown finds either it or this call.
        let _call = self.shared.client.call();
        // A renewal in flight might change the entry afterwards. After an operation timeout the
        // call goes on without its answer.
        let permit = self.begin_update().await;
        let time_left = self.check_held()?;
        let start = Moment::now();
        let end = self.state().granted.after(period);
        if end.left(&start).is_zero() {
            drop(permit);
            let loss = self.release().await?.loss();
            return loss.map_or(Ok(()), |reason| Err(self.lost(reason)));
        }
        let client = &self.shared.client;
        client.check_any_ttl(&self.key, "keep_for")?;
        // The next waiter gets the position in the queue after the answer.
        let ReleasePlan::Send { successor, .. } = self.close(LossReason::Released) else {
            return self.check_held().map(drop);
        };
        let timeout = self.options.op_timeout();
        let pause = divide(timeout, 4);
        let mut unknown = None;
        let kept = loop {
            let ttl = end.left(&Moment::now()).max(MIN_TTL);
            let requests = [self.renew_request(ttl, Renew::Exactly, timeout)];
            let renew = self.shared.client.backend.renew(&requests);
            let answer = timer::timeout(timeout, renew).await;
            let answer = answer.and_then(|answers| answers.into_iter().next());
            observe::renewed(&self.key, outcome_of(answer.as_ref()));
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
            let is_last =
                !error.is_retryable() || start.elapsed().saturating_add(pause) >= time_left;
            if matches!(error, LockError::Unknown { .. }) {
                unknown = Some(error.clone());
            }
            if is_last {
                // An earlier request may have been applied, whatever happened to the last one.
                break Err(unknown.unwrap_or(error));
            }
            timer::sleep(pause).await;
        };
        drop(successor);
        kept
    }
}
