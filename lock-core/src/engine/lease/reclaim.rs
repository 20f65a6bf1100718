//! Gets back an entry that the store has lost in a restart or a failover.
//!
//! The store decides whether that is safe: see [`reclaim`](crate::LockBackend::reclaim). A restored
//! entry lasts only until the end of the request, so the lease lowers its deadline before it sends
//! one. An ordinary renewal follows, and only that raises the deadline again.

use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use super::state::{Check, StateGuard};
use super::validity::Validity;
use crate::backend::{Ownership, ReclaimRequest};
use crate::engine::client::{Budget, Outcome};
use crate::runtime::clock::Moment;
use crate::telemetry;
use crate::telemetry::cause::Keys;
use crate::types::error::BackendError;

impl Lease {
    /// Makes the next renewal due now, also if the lease has no automatic renewals.
    pub(super) fn request_check(self: &Arc<Self>, state: &mut StateGuard<'_>) {
        state.check = Check::Due;
        self.schedule_at(state, Moment::now(), Duration::ZERO, Duration::ZERO);
    }

    /// The time within which this lease can reclaim a lost entry, if it can.
    fn reclaim_pause(&self) -> Option<Duration> {
        let store = self.store().capabilities;
        store
            .recovery_pause
            .filter(|_| store.reclaim && self.fencing.is_some())
    }

    /// Whether [`reclaim`](Self::reclaim) may change this outcome of a request.
    pub(super) fn may_reclaim(&self, outcome: &Outcome<Ownership>) -> bool {
        outcome.loss().is_some() && self.reclaim_pause().is_some()
    }

    /// Tries to get the entry back that a renewal has not found, and returns the outcome to apply.
    /// After a success, the renewal counts as not applied, and so is sent again.
    ///
    /// The caller must have the lease's only request in flight. `is_kept` means that `keep_for` has
    /// ended the lease, and still needs the entry.
    pub(super) async fn reclaim(
        self: &Arc<Self>,
        loss: Outcome<Ownership>,
        is_kept: bool,
    ) -> Outcome<Ownership> {
        let request = {
            let mut state = self.state();
            let now = Moment::now();
            self.check_deadline(&mut state, now);
            let is_needed = state.ended.is_none() || is_kept;
            let request = is_needed.then(|| self.start_reclaim(&mut state.validity, now));
            // The deadline may be earlier now.
            self.schedule_at(&mut state, now, Duration::MAX, Duration::ZERO);
            state.notify();
            request.flatten()
        };
        match request {
            Some(request) if self.send_reclaim(request).await => {
                self.request_check(&mut self.state());
                let text = "the store had lost the lock's entry, and has restored it";
                Outcome::NotApplied(BackendError::transient(text))
            }
            _ => loss,
        }
    }

    /// Lowers the deadline in `validity`, and returns the request. `None` if it is too late.
    pub(super) fn start_reclaim(
        &self,
        validity: &mut Validity,
        now: Moment,
    ) -> Option<ReclaimRequest<'_>> {
        let time = validity.reclaiming(self.reclaim_pause()?, now)?;
        self.reclaim_request(validity, now, time)
    }

    /// Whether the entry that a release has not found was only lost by the store, and nobody else
    /// has had the lock. It returns within one operation timeout after `since`.
    pub(super) async fn was_only_lost_by_store(&self, since: Moment) -> bool {
        let now = Moment::now();
        let validity = self.state().validity.clone();
        let time = self
            .reclaim_pause()
            .and_then(|pause| validity.reclaim_time(pause, now));
        let Some(mut request) = time.and_then(|time| self.reclaim_request(&validity, now, time))
        else {
            return false;
        };
        request.only_asks = true;
        let budget = Budget::since(since, self.options.op_timeout());
        self.ask_store(request, budget).await
    }

    fn reclaim_request(
        &self,
        validity: &Validity,
        now: Moment,
        time: Duration,
    ) -> Option<ReclaimRequest<'_>> {
        let token = self.fencing?.last();
        let confirmed = validity.confirmed();
        let mut request =
            ReclaimRequest::new(&self.key, &self.owner, token, confirmed, now.after(time));
        request.at_most = self.chain.at_most?.get();
        Some(request)
    }

    /// Returns whether the holder has its lock.
    pub(super) async fn send_reclaim(&self, request: ReclaimRequest<'_>) -> bool {
        self.ask_store(request, Budget::of(self.renewal_timeout()))
            .await
    }

    async fn ask_store(&self, request: ReclaimRequest<'_>, budget: Budget) -> bool {
        let budget = budget.for_lock(self.options.timeouts());
        let outcome = self.store().reclaim(request, budget).await;
        let is_held = matches!(outcome, Outcome::Answered(Ownership::Held));
        if is_held {
            telemetry::reclaimed(
                &self.key,
                self.options.names_key(),
                self.options.metric_label(),
            );
        } else if let Some(error) = outcome.error() {
            telemetry::reclaim_failed(error, Keys::of(&self.key, self.options.names_key()));
        }
        is_held
    }
}
