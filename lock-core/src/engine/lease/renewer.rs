//! The renewer: a task that renews many leases with one call of the backend.
//!
//! Usually each batch of due leases gets its own renewer, so a slow request delays no other batch.
//! That fails on a store that commits one call at a time: the calls come at the pace of the locks,
//! queue at the store, and all time out. Such a store declares `Capabilities::merged_renewals`. It
//! gets one renewer for each timeout, and the leases that fall due during a call wait in the
//! schedule's backlog for the next one. The slower the store, the fewer and larger the calls.
//!
//! A lease never has two renewals in flight. A second request beside a slow one would take capacity
//! from a store that is short of it, and would hide a silent connection from the backend.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use super::state::Route;
use super::validity::Sent;
use super::{Lease, Schedule};
use crate::backend::{Ownership, Renew, RenewRequest};
use crate::engine::client::{Budget, Outcome, StoreClient};
use crate::engine::schedule::{DueBatch, MAX_BATCH, Scheduled};
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::threads;

impl Scheduled for Lease {
    fn store(&self) -> &Arc<StoreClient> {
        &self.context.store
    }

    /// Renews the leases that are due. Renewals with the same timeout share a call.
    fn handle_due(due: DueBatch<Self>) {
        let Some(call) = due.call else {
            return;
        };
        let merges = call.get().capabilities.merged_renewals;
        let mut batches: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (slot, lease) in due.items {
            let Some(plan) = lease.reschedule(&call, || lease.plan_renewal(slot, due.now)) else {
                continue;
            };
            let batch = batches.entry((plan.timeout, plan.alone)).or_default();
            batch.push(lease);
            if plan.alone || !merges && batch.len() >= MAX_BATCH {
                Renewer::start(std::mem::take(batch), plan.timeout, false);
            }
        }
        for ((timeout, _), leases) in batches {
            Renewer::start(leases, timeout, merges);
        }
    }
}

/// Sends one call after the other, until it has no queued lease. If it is dropped before, its
/// leases go back to their schedule.
struct Renewer {
    store: Arc<StoreClient>,
    schedule: Arc<Schedule>,
    timeout: Duration,
    /// Whether leases that fall due wait in the schedule's backlog for this renewer.
    has_backlog: bool,
    /// The leases of the next call.
    queued: Vec<Arc<Lease>>,
    in_flight: Vec<(Arc<Lease>, Sent)>,
}

impl Renewer {
    /// Starts a renewer for `leases`. With `merges`, they wait for a running one instead, if any.
    fn start(mut leases: Vec<Arc<Lease>>, timeout: Duration, merges: bool) {
        let Some(first) = leases.first() else {
            return;
        };
        let (store, schedule) = (Arc::clone(first.store()), Arc::clone(&first.schedule));
        if merges && schedule.backlog().join_or_open(timeout, &mut leases) {
            return;
        }
        let renewer = Self {
            store,
            schedule,
            timeout,
            has_backlog: merges,
            queued: leases,
            in_flight: Vec::new(),
        };
        // The current runtime is that of the schedule's task, which may be on the thread of the
        // library.
        Handle::current().spawn(renewer.run());
    }

    async fn run(mut self) {
        let store = Arc::clone(&self.store);
        while !self.queued.is_empty() {
            // A shutdown releases the leases, and must not wait for a silent connection.
            if store
                .unless_closed(pin!(self.renew_queued()))
                .await
                .is_none()
            {
                return;
            }
            if self.has_backlog {
                let backlog = self.schedule.backlog();
                self.has_backlog = backlog.take_or_close(self.timeout, &mut self.queued);
            }
        }
    }

    /// Sends one call for the queued leases. Those whose retry is due at once are queued again.
    async fn renew_queued(&mut self) {
        let (sent_at, mut via_application) = (Moment::now(), false);
        for lease in std::mem::take(&mut self.queued) {
            if let Some((sent, route)) = lease.start_renewal(sent_at) {
                via_application |= route == Route::Application;
                self.in_flight.push((lease, sent));
            }
        }
        if self.in_flight.is_empty() {
            return;
        }
        let requests = self.in_flight.iter().map(|(lease, sent)| {
            RenewRequest::new(&lease.key, &lease.owner, sent.ttl(), Renew::AtLeast)
        });
        let budget = Budget::since(sent_at, self.timeout);
        let outcomes = if via_application {
            let runtime = self.schedule.runtime();
            self.store
                .renew_on(runtime, requests.collect(), budget)
                .await
        } else {
            self.store.renew(requests.collect(), budget).await
        };
        let now = Moment::now();
        let may_switch = !via_application && threads::is_here();
        for ((lease, sent), outcome) in self.in_flight.drain(..).zip(outcomes) {
            let route =
                if may_switch && lacks_connection(&outcome, sent_at.until(&now), self.timeout) {
                    Route::Application
                } else {
                    Route::Usual
                };
            if lease.finish_renewal(sent, &outcome, route, now) {
                self.queued.push(lease);
            }
        }
        self.store.losses.check();
    }
}

/// Whether a renewal that `took` this long seems to have waited for a connection.
///
/// A store may need a connection of its own on the renewal thread, and a login takes several round
/// trips. On a distant store that can take longer than the lease has, while the application's
/// connection is open. So the retry uses that one, and the retry after it this thread's again.
///
/// A quick failure is a refusal. An unknown outcome near the timeout is a silent connection, which
/// the backend replaces. A quorum reports an unknown outcome sooner if only some of its members
/// have a connection.
fn lacks_connection(outcome: &Outcome<Ownership>, took: Duration, timeout: Duration) -> bool {
    match outcome {
        Outcome::Answered(_) => false,
        Outcome::NotApplied(_) => took >= divide(timeout, 16),
        Outcome::Unknown(_) => (divide(timeout, 16)..divide(timeout, 2)).contains(&took),
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        if self.has_backlog {
            self.queued
                .extend(self.schedule.backlog().close(self.timeout));
        }
        self.queued.iter().for_each(Lease::unqueue);
        for (lease, _) in &self.in_flight {
            lease.abandon_renewal();
        }
    }
}
