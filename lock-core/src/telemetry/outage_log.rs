//! Reports that a store fails while callers go on trying, and that it works again: once for all of
//! these callers.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::telemetry;
use crate::types::error::LockError;

/// The number of retry loops of one [`Locks`](crate::Locks) whose last request has failed.
#[derive(Default)]
pub(crate) struct OutageLog(AtomicUsize);

/// The part of one retry loop in an [`OutageLog`].
pub(crate) struct Retrying<'a> {
    log: &'a OutageLog,
    is_failing: bool,
}

impl OutageLog {
    pub(crate) const fn retrying(&self) -> Retrying<'_> {
        Retrying {
            log: self,
            is_failing: false,
        }
    }
}

impl Retrying<'_> {
    /// A request has failed, and will be repeated.
    pub(crate) fn failed(&mut self, error: &LockError) {
        if !std::mem::replace(&mut self.is_failing, true)
            && self.log.0.fetch_add(1, Ordering::Relaxed) == 0
        {
            telemetry::store_fails(error);
        }
    }

    /// The store has answered a request.
    pub(crate) fn answered(&mut self) {
        if self.leave() {
            telemetry::store_works_again();
        }
    }

    /// Returns whether this was the last loop that failed.
    fn leave(&mut self) -> bool {
        std::mem::take(&mut self.is_failing) && self.log.0.fetch_sub(1, Ordering::Relaxed) == 1
    }
}

impl Drop for Retrying<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}
