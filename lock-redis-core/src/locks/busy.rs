//! The answer to an attempt for a lock that is held.

use std::time::Duration;

use lock_core::{AcquireRequest, Busy, Holder};

/// When to try again if nothing is known about the holder: another library's entry without an
/// expiry, for example.
const RECHECK: Duration = Duration::from_secs(1);

/// The answer that the lock is held. For a hand-over, an empty answer would mean that it is free.
pub(crate) fn busy(request: &AcquireRequest<'_>, holder: Holder) -> Busy {
    let busy = Busy::new(holder);
    if request.from.is_some() && busy == Busy::default() {
        busy.with_recheck(RECHECK)
    } else {
        busy
    }
}
