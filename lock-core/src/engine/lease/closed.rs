//! A lease with one more request to send before the release.
//!
//! A job must record its success while it still has the lock, or the next holder would run it
//! again. So the lease ends for its holder at once, but a shutdown leaves its entry alone, and
//! waits until the job has released it.

use std::sync::Arc;

use super::release::{ReleasePlan, Successor};
use super::{Lease, RETRY_PAUSE};
use crate::backend::{Ownership, Renew, RenewRequest};
use crate::engine::client::{Budget, InFlightCall, LONGEST_REFUSAL, Outcome};
use crate::policy::validity;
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
    /// The entry lasts at least until then. No guard relies on this time.
    deadline: Deadline,
    /// No renewal makes the entry last longer than this.
    limit: Deadline,
    latest_expiry: Deadline,
}

impl Lease {
    /// Ends the lease for its holder. Fails if it has ended before.
    pub(crate) fn close_for_later(self: &Arc<Self>) -> Result<ClosedLease, LossReason> {
        let deadline = Moment::now().after(self.check()?);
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
            deadline,
            limit: now.after(allowed.min(LONGEST_REFUSAL.saturating_add(self.options.ttl()))),
            latest_expiry,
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
        let (store, ttl) = (lease.store(), lease.options.ttl());
        let Some(interval) = lease.options.renewal_interval(ttl) else {
            return timer::sleep(self.deadline.left(&Moment::now())).await;
        };
        loop {
            let left = self.deadline.left(&Moment::now());
            let due = left.saturating_sub(ttl.saturating_sub(interval));
            timer::sleep(due.max(divide(left, 8)).max(RETRY_PAUSE)).await;
            let sent = Moment::now();
            let timeout = lease.renewal_timeout().min(self.deadline.left(&sent));
            if timeout.is_zero() {
                return;
            }
            if store.is_closed() || self.limit.left(&sent) < ttl {
                continue;
            }
            if self.latest_expiry.left(&sent) < ttl {
                self.latest_expiry = sent.after(ttl);
            }
            let request = RenewRequest::new(&lease.key, &lease.owner, ttl, Renew::AtLeast);
            match store.renew_one(request, Budget::since(sent, timeout)).await {
                Outcome::Answered(Ownership::Held) => self.deadline = sent.after(validity(ttl)),
                Outcome::Answered(_) => return,
                Outcome::NotApplied(_) | Outcome::Unknown(_) => {}
            }
        }
    }

    /// Returns the store's answer. Without one, the release is repeated in the background.
    pub(crate) async fn release(&self) -> Option<Released> {
        let lease = self.call.get();
        let answer = lease.send_release(Moment::now()).await;
        if answer.is_err() {
            drop(lease.cleanup(&lease.schedule, self.latest_expiry, None));
        }
        answer.ok()
    }
}
