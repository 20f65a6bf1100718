//! The response to an attempt on a held lock.

use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::{AcquireRequest, Busy};

/// When to retry if nothing is known about the holder, for example for another library's entry
/// without an expiry.
const RECHECK: Duration = Duration::from_secs(1);

/// Builds the response for a held lock. For a hand-over it must not be empty, because an empty
/// response means that the lock is free.
pub(crate) fn busy(request: &AcquireRequest<'_>, holder: Holder) -> Busy {
    let busy = Busy::new(holder);
    if request.from.is_some() && busy == Busy::default() {
        busy.with_recheck(RECHECK)
    } else {
        busy
    }
}
