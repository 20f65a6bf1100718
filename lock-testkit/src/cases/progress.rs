//! The progress of a case, from which its time limit counts in strict mode.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use lock_core::Moment;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::strict::is_strict;

thread_local! {
    /// The progress of the case whose runtime has this thread.
    static CURRENT: RefCell<Progress> = RefCell::default();
}

/// Whether a loop that began at `start` skips its remaining rounds, because it has used up its
/// `budget`. In strict mode it never does.
pub(crate) fn is_out_of_time(start: Moment, budget: Duration) -> bool {
    start.elapsed() > budget && !is_strict()
}

/// Reports that the current case has reached the next of a fixed number of rounds. In strict mode,
/// its time limit restarts.
///
/// A loop that retries must not call this, or a case that hangs would never end.
pub(crate) fn report_progress() {
    CURRENT.with_borrow(|progress| progress.0.notify_one());
}

/// The progress of one case.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Notify>);

impl Progress {
    /// Makes [`report_progress`] on this thread count for this case.
    pub(crate) fn attach_thread(&self) {
        CURRENT.set(self.clone());
    }

    /// Returns when the case has made no progress for `limit`.
    pub(crate) async fn stops_for(&self, limit: Duration) {
        while timeout(limit, self.0.notified()).await.is_ok() {}
    }
}
