//! One request at a time for each lease: an update or a hand-over waits for the request in flight.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use crate::runtime::timer;
use crate::types::error::{BackendError, LockError};

/// The permission to send requests for a lease. Dropping it lets the next request start.
pub(super) struct UpdatePermit(Arc<Lease>);

impl Lease {
    /// Waits until no request of this lease is in progress, at most for `limit`.
    pub(super) async fn begin_update(
        self: &Arc<Self>,
        limit: Duration,
    ) -> Result<UpdatePermit, LockError> {
        if let Some(permit) = self.try_begin_update() {
            return Ok(permit);
        }
        let changed = self.changed.get_or_init(Arc::default);
        let permit = pin!(async {
            loop {
                // Register for the notification before the check, or a request that ends right
                // after the check would not wake this task.
                let finished = changed.notified();
                match self.try_begin_update() {
                    Some(permit) => return permit,
                    None => finished.await,
                }
            }
        });
        let permit = timer::timeout(limit, permit).await;
        permit.ok_or_else(|| self.update_in_progress())
    }

    fn try_begin_update(self: &Arc<Self>) -> Option<UpdatePermit> {
        let mut state = self.state();
        if state.is_updating {
            state.update_awaited = true;
            return None;
        }
        state.is_updating = true;
        Some(UpdatePermit(Arc::clone(self)))
    }

    /// The error of an update that was not sent, because an earlier request used up its time limit.
    pub(super) fn update_in_progress(&self) -> LockError {
        let source = BackendError::transient("an earlier renewal of this lock is not answered yet");
        LockError::from_backend(&self.key, source)
    }
}

impl Drop for UpdatePermit {
    fn drop(&mut self) {
        self.0.state().finish_update();
    }
}
