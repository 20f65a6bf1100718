//! One read of the store, for a spawned job whose first start is still to come.
//!
//! Without it, a job that is deployed at 14:00 for 03:00 would not report a missing table until
//! 03:00.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;

use crate::engine::client::{MAX_REJECTION_TIME, ReadTimeout};
use crate::jobs::once::OncePer;
use crate::runtime::boxed::boxed;
use crate::runtime::threads::caught;
use crate::types::error::{BackendError, LockError};

/// Whether the read has succeeded, and how long the store has rejected the job since.
#[derive(Default)]
pub(super) struct EarlyRead {
    has_succeeded: Arc<AtomicBool>,
    rejected_for: Duration,
}

impl EarlyRead {
    /// Starts the read in a task of its own, so that it can neither delay nor end the job.
    pub(super) fn start(&self, job: &OncePer) {
        let job = job.clone();
        let has_succeeded = Arc::clone(&self.has_succeeded);
        Handle::current().spawn(boxed(async move {
            let read = boxed(job.lock.inspect(ReadTimeout::Adaptive, Duration::ZERO));
            let panicked = |_| {
                let error = BackendError::permanent("the backend panicked");
                Err(LockError::from_backend(job.lock.key(), error))
            };
            match caught(read).await.unwrap_or_else(panicked) {
                Ok(_) => has_succeeded.store(true, Ordering::Relaxed),
                Err(LockError::Closed { .. }) => {}
                Err(error) => job.log().cannot_read(&error),
            }
        }));
    }

    /// Whether the first start may retry the permanent `error` after `pause`.
    ///
    /// A store that has served the read may reject the job briefly, as during a restart. But a read
    /// does not prove that the client may write, so a persistent rejection ends the job. A
    /// missing table gets the same time, because a migration may be about to create it.
    pub(super) fn tolerates(&mut self, error: &LockError, pause: Duration) -> bool {
        let has_time = self.rejected_for < MAX_REJECTION_TIME;
        self.rejected_for = self.rejected_for.saturating_add(pause);
        has_time
            && matches!(error, LockError::Backend { .. })
            && (error.is_missing_table() || self.has_succeeded.load(Ordering::Relaxed))
    }
}
