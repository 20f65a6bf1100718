//! A lease with one more request to send before the release.
//!
//! A job must record its success while it still has the lock, or the next holder would run it
//! again. So the lease ends for its holder at once, but a shutdown leaves its entry alone, and
//! waits until the job has released it.

use std::sync::Arc;

use super::Lease;
use super::release::{ReleasePlan, Successor};
use crate::engine::client::InFlightCall;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::spawner::Spawner;
use crate::types::error::LossReason;
use crate::types::released::Released;

/// An entry that is no longer renewed. A shutdown does not release it, but waits for this value.
/// Without [`release`](Self::release), the entry ends with its ttl.
pub(crate) struct ClosedLease {
    _successor: Successor,
    call: InFlightCall<Arc<Lease>>,
    latest_expiry: Deadline,
}

impl Lease {
    /// Ends the lease for its holder. `None` if its entry is released already, or known to be lost.
    pub(crate) fn close_for_later(self: &Arc<Self>) -> Option<ClosedLease> {
        match self.close(LossReason::Released) {
            ReleasePlan::Send {
                successor,
                call,
                latest_expiry,
                ..
            } => Some(ClosedLease {
                _successor: successor,
                call,
                latest_expiry,
            }),
            _ => None,
        }
    }

    /// For the runtime on which the lock was acquired.
    pub(crate) fn spawner(&self) -> &Arc<Spawner> {
        self.schedule.spawner()
    }
}

impl ClosedLease {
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
