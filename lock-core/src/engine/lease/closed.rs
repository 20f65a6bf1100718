//! Delays the release of a scheduled job's lock. The job's lease ends when the job finishes, but
//! the entry stays in the store until the job has recorded its success.
//!
//! A scheduled job must record its success before its lock becomes free, or the next holder would
//! run the job again. The job's guard becomes invalid as soon as the job finishes, but the lock's
//! entry stays in the store until the success is recorded. A shutdown does not release that entry
//! itself: it waits for the job to release it.

use std::sync::Arc;

use super::release::{ReleasePlan, Successor};
use super::validity::Validity;
use super::work_end::WorkEnd;
use super::{Lease, RETRY_PAUSE};
use crate::backend::Renew;
use crate::engine::client::{Budget, InFlightCall, MAX_REJECTION_TIME};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::runtime::timer;
use crate::types::error::{LockError, LossReason};

/// An entry that stays in the store after its lease has ended, and is no longer renewed
/// automatically. A shutdown does not release the entry, but waits until this value is dropped.
/// Unless [`release`](Self::release) is called, the entry expires with its ttl.
pub(crate) struct ClosedLease {
    _successor: Successor,
    call: InFlightCall<Arc<Lease>>,
    /// Tracks the entry's deadline after the lease has ended. It is separate from the lease's own
    /// deadline, which the guard reads. So renewing the entry cannot make the guard report the lock
    /// as held again.
    validity: Validity,
    /// The time beyond which renewals never extend the entry.
    limit: Deadline,
    /// The latest time at which the entry could expire, as known when the lease ended. The
    /// `validity` field cannot supply this time: it was copied from the lease just before the lease
    /// ended, so it may miss the last renewal.
    latest_expiry: Deadline,
    work_end: WorkEnd,
}

impl Lease {
    /// Ends the lease for its holder, but keeps the entry in the store, so that the caller can
    /// release it later through the returned value. Fails if the lease has already ended.
    pub(crate) fn close_for_later(self: &Arc<Self>) -> Result<ClosedLease, LossReason> {
        let deadline = Moment::now().after(self.check()?);
        // The entry stays in the store after the lease ends, so its expiry must still be tracked.
        // Copy the lease's deadline now, because ending the lease cuts that deadline short.
        let mut validity = self.state().validity.handed_off();
        validity.lower_deadline(deadline);
        let ReleasePlan::Send {
            now,
            successor,
            call,
            latest_expiry,
        } = self.close(LossReason::Released)
        else {
            return Err(self.check().err().unwrap_or(LossReason::Released));
        };
        let allowed = self.state().hold_time_left(&self.options, now);
        Ok(ClosedLease {
            _successor: successor,
            call,
            validity,
            latest_expiry,
            work_end: WorkEnd::HeldUntil(deadline),
            limit: now.after(allowed.min(MAX_REJECTION_TIME.saturating_add(self.options.ttl()))),
        })
    }
}

impl ClosedLease {
    /// Keeps renewing the entry, and returns once the entry is lost or may have expired. A
    /// scheduled job uses this to keep its lock while it retries recording its success in the
    /// store. This helps if the store rejects new entries but still renews existing ones, as Redis
    /// does when it is out of memory.
    ///
    /// Renewals stop after two minutes (`MAX_REJECTION_TIME`), at a shutdown, or when they would
    /// keep the lock for longer than `RenewalPolicy::hold_at_most` allows.
    pub(crate) async fn keep_alive(&mut self) {
        let lease = Arc::clone(self.call.get());
        let store = lease.store();
        let ttl = lease.options.ttl();
        let Some(interval) = lease.options.renewal_interval(ttl) else {
            return timer::sleep(self.validity.remaining(Moment::now())).await;
        };
        loop {
            let left = self.validity.remaining(Moment::now());
            let due = left.saturating_sub(ttl.saturating_sub(interval));
            timer::sleep(due.max(divide(left, 8)).max(RETRY_PAUSE)).await;
            let sent = Moment::now();
            let timeout = lease.renewal_timeout().min(self.validity.remaining(sent));
            if timeout.is_zero() {
                return;
            }
            if store.is_closed() || self.limit.left(&sent) < ttl {
                continue;
            }
            let budget = Budget::since(sent, timeout);
            let sent = self.validity.sending(sent, ttl, Renew::AtLeast);
            let outcome = store.renew_one(lease.request(&sent), budget).await;
            if outcome.loss().is_some() {
                match lease.start_reclaim(&mut self.validity, Moment::now()) {
                    Some(request) if lease.send_reclaim(request).await => continue,
                    _ => return,
                }
            }
            let resends = store.capabilities.resends;
            self.validity
                .answered(sent, &outcome, Moment::now(), resends);
        }
    }

    /// Releases the entry. A request that fails is retried in the background.
    pub(crate) async fn release(&self) -> Result<(), LockError> {
        let lease = self.call.get();
        let response = lease.send_release(Moment::now()).await;
        if response.is_err() {
            let expiry = self.latest_expiry.later(self.validity.latest_expiry());
            drop(lease.cleanup(&lease.schedule, expiry, None));
        }
        lease.release_result(self.work_end, response)
    }
}
