//! Decides whether a release proves that the lock was lost during the work.
//!
//! The store reports a missing or foreign entry if the lock was lost. It reports the same if the
//! release was slow, and the entry expired after the work had ended. The holder's deadline tells
//! the two cases apart, because an entry cannot expire before it.

use super::Lease;
use super::state::StateGuard;
use crate::backend::Ownership;
use crate::runtime::clock::{Deadline, Moment};
use crate::types::error::{LockError, LossReason};

/// The state of a lease at the moment when its holder's work ended.
#[derive(Clone, Copy)]
pub(crate) enum WorkEnd {
    HeldUntil(Deadline),
    Lost(LossReason),
}

impl WorkEnd {
    /// Fails if the holder knew at the end of its work that `lease` was lost.
    pub(crate) fn check(self, lease: &Lease) -> Result<(), LockError> {
        match self {
            Self::HeldUntil(_) => Ok(()),
            Self::Lost(reason) => Err(lease.lost(reason)),
        }
    }
}

impl Lease {
    /// Returns the state of the lease now. Call it when the work ends, and not when the release is
    /// sent, which can be much later.
    pub(crate) fn work_end(&self) -> WorkEnd {
        self.work_end_in(&mut self.state())
    }

    pub(super) fn work_end_in<'a>(&'a self, state: &mut StateGuard<'a>) -> WorkEnd {
        let now = Moment::now();
        self.check_deadline(state, now);
        match state.ended {
            Some(reason) => WorkEnd::Lost(reason),
            None => WorkEnd::HeldUntil(now.after(state.remaining(&self.options, now))),
        }
    }

    /// Converts the `response` to a release, which has just arrived, into the holder's result.
    pub(super) fn release_result(
        &self,
        work_end: WorkEnd,
        response: Result<Ownership, LockError>,
    ) -> Result<(), LockError> {
        let reason = match (response, work_end) {
            // The store confirms that nobody else has had the lock, even if the deadline passed.
            (Ok(Ownership::Held), _) => return Ok(()),
            (Err(error), WorkEnd::HeldUntil(_)) => return Err(error),
            (Err(_), WorkEnd::Lost(reason)) => reason,
            (Ok(_), WorkEnd::HeldUntil(deadline)) if deadline.left(&Moment::now()).is_zero() => {
                return Ok(());
            }
            // The store's client may have sent the release twice, and the first copy may have
            // removed the entry.
            (Ok(Ownership::Absent), WorkEnd::HeldUntil(_)) if self.store().capabilities.resends => {
                return Ok(());
            }
            (Ok(Ownership::Absent), _) => LossReason::Absent,
            (Ok(Ownership::Taken), _) => LossReason::Taken,
        };
        Err(self.lost(reason))
    }
}
