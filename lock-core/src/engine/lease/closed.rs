//! A lease with one more request to send before the release.
//!
//! A job must record its success while it still has the lock, or the next holder would run it
//! again. So the lease ends for its holder at once, but a shutdown leaves its entry alone, and
//! waits until the job has released it.

use std::sync::Arc;

use super::release::{ReleasePlan, Successor};
use super::validity::Validity;
use super::{Lease, RETRY_PAUSE};
use crate::backend::Renew;
use crate::engine::client::{Budget, InFlightCall, LONGEST_REFUSAL};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::runtime::timer;
use crate::types::error::LossReason;
use crate::types::released::Released;

/// An entry that has left its schedule. A shutdown does not release it, but waits for this value.
/// Without [`release`](Self::release), the entry ends with its ttl.
pub(crate) struct ClosedLease {
    _successor: Successor,
    call: InFlightCall<Arc<Lease>>,
    /// A copy that no guard reads, so renewals do not revive the guard that has ended.
    validity: Validity,
    /// No renewal makes the entry last longer than this.
    limit: Deadline,
    /// Includes a renewal that has begun after the copy.
    latest_expiry: Deadline,
}

impl Lease {
    /// Ends the lease for its holder. Fails if it has ended before.
    pub(crate) fn close_for_later(self: &Arc<Self>) -> Result<ClosedLease, LossReason> {
        let deadline = Moment::now().after(self.check()?);
        // Copied first, because closing lowers the deadline.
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
            limit: now.after(allowed.min(LONGEST_REFUSAL.saturating_add(self.options.ttl()))),
        })
    }
}

impl ClosedLease {
    /// Renews the entry, and returns when it may have ended. A store can refuse new entries and
    /// still renew the old ones, as a full Redis does.
    ///
    /// Renewals end after two minutes, at a shutdown, and as the lock's renewal policy says.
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
                return;
            }
            let resends = store.capabilities.resends;
            self.validity
                .answered(sent, &outcome, Moment::now(), resends);
        }
    }

    /// Returns the store's answer. Without one, the release is repeated in the background.
    pub(crate) async fn release(&self) -> Option<Released> {
        let lease = self.call.get();
        let response = lease.send_release(Moment::now()).await;
        if response.is_err() {
            let expiry = self.latest_expiry.later(self.validity.latest_expiry());
            drop(lease.cleanup(&lease.schedule, expiry, None));
        }
        response.ok()
    }
}
