//! Allows only one request at a time for each lease: a change of the entry's expiry, or a
//! hand-over, waits until the request in flight has finished.
//!
//! An automatic renewal that is due goes before a waiting call of `extend` or `renew_for`, so that
//! a holder that calls `renew_for` in a loop cannot starve the renewals. This matters on a slow
//! store: a renewal has a much longer timeout than those calls, so it may be the only request that
//! can succeed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use super::state::NextRenewal;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::types::error::{BackendError, LockError};

/// The permission to send requests for a lease. Dropping it lets the next request start.
pub(super) struct UpdatePermit(Arc<Lease>);

impl Lease {
    /// Waits at most `limit` until the lease has no request in flight and no renewal due.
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
        let is_renewal_due = state.renewal != NextRenewal::Scheduled && state.ended.is_none();
        if state.is_updating || is_renewal_due {
            state.update_awaited = true;
            return None;
        }
        state.is_updating = true;
        Some(UpdatePermit(Arc::clone(self)))
    }

    /// The error for a request that was never sent, because it timed out while waiting for an
    /// earlier request of the same lease to finish.
    pub(super) fn update_in_progress(&self) -> LockError {
        let source = BackendError::transient(
            "timed out waiting for the store to respond to an earlier renewal",
        );
        LockError::from_backend(&self.key, source)
    }
}

impl Drop for UpdatePermit {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.is_updating = false;
        state.notify_updates();
        if state.renewal == NextRenewal::Blocked {
            self.0
                .schedule_at(&mut state, Moment::now(), Duration::ZERO, Duration::ZERO);
        }
    }
}
