//! The result of a release.

use crate::types::error::LossReason;

/// The result of a release: whether the lock was held until then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Released {
    /// The lock was held until now, and is free or has passed to the next waiter of this process.
    ///
    /// If the client library may resend requests on its own
    /// ([`Capabilities::resends`](crate::Capabilities::resends)), the lock may also have expired
    /// before.
    Released,
    /// The lock had already expired.
    Expired,
    /// The lock had expired, and another owner has taken it since.
    TakenOver,
}

impl Released {
    /// Why the lock was lost before the release; `None` if it was held until then.
    pub(crate) fn loss(self) -> Option<LossReason> {
        match self {
            Self::Released => None,
            Self::Expired => Some(LossReason::Absent),
            Self::TakenOver => Some(LossReason::Taken),
        }
    }
}
