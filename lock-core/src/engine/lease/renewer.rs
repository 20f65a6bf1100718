//! The renewer: a task that renews many leases with one call of the backend.
//!
//! Usually each batch of due leases gets its own renewer, so that a slow request delays no other
//! batch. That does not work on a store that commits one call at a time: the calls arrive faster
//! than the store completes them, queue up, and all time out.
//!
//! Such a store declares `Capabilities::merged_renewals`, and gets only one renewer for each class
//! of timeouts. Renewals and updates that become due during a call wait in the schedule's backlog
//! for the next call. The slower the store, the fewer and larger the calls.
//!
//! A slow renewal is not retried before its timeout. A concurrent second request would add load to
//! a store that may be overloaded, and would keep the backend from detecting an unresponsive
//! connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::state::Route;
use super::update::Update;
use super::validity::Sent;
use super::{Lease, Schedule};
use crate::backend::Ownership;
use crate::engine::client::{Budget, Outcome, StoreClient};
use crate::engine::schedule::{DueBatch, MAX_BATCH, Scheduled};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::threads;
use crate::types::error::LockError;

/// A request for the next call of a renewer.
pub(crate) struct Queued {
    lease: Arc<Lease>,
    /// `None` for an automatic renewal. Boxed, because most requests are renewals.
    update: Option<Box<(Update, UpdateReply)>>,
}

type UpdateReply = oneshot::Sender<Result<(), LockError>>;

impl Scheduled for Lease {
    type Queued = Queued;

    fn store(&self) -> &Arc<StoreClient> {
        &self.context.store
    }

    fn runtime_may_end(self: &Arc<Self>) {
        self.end_linger();
    }

    /// Renews the leases that are due. Renewals share a call if they have the same timeout or, on a
    /// store that merges renewals, the same timeout class.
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
            let mut class = plan.timeout;
            if merges {
                class = lease.options.renewal_class(class);
            }
            let batch = batches.entry((class, plan.alone)).or_default();
            batch.push(Queued {
                lease,
                update: None,
            });
            if plan.alone || !merges && batch.len() >= MAX_BATCH {
                Renewer::start(std::mem::take(batch), None);
            }
        }
        for ((class, _), batch) in batches {
            Renewer::start(batch, merges.then_some(class));
        }
    }
}

/// Sends calls one after another, until nothing is queued. If it is dropped earlier, its leases are
/// scheduled for a retry, and its updates fail.
pub(super) struct Renewer {
    store: Arc<StoreClient>,
    schedule: Arc<Schedule>,
    /// The timeout class whose backlog this renewer drains. `None` if it drains no backlog.
    class: Option<Duration>,
    /// The requests of the next call.
    queued: Vec<Queued>,
    in_flight: Vec<(Queued, Sent)>,
}

impl Renewer {
    /// Queues an update for the next backend call of the renewer that sends this lease's merged
    /// renewals. The caller must have the lease's update permit, and run on the runtime of the
    /// schedule's task.
    pub(super) fn queue_update(
        lease: &Arc<Lease>,
        update: Update,
    ) -> oneshot::Receiver<Result<(), LockError>> {
        let (reply, response) = oneshot::channel();
        let class = lease.options.renewal_class(lease.renewal_timeout());
        let lease = Arc::clone(lease);
        let update = Some(Box::new((update, reply)));
        Self::start(vec![Queued { lease, update }], Some(class));
        response
    }

    /// Starts a renewer for `queued`. With a timeout `class`, the requests wait for the running
    /// renewer of that class instead, if there is one.
    fn start(mut queued: Vec<Queued>, class: Option<Duration>) {
        let Some(Queued { lease, .. }) = queued.first() else {
            return;
        };
        let store = Arc::clone(lease.store());
        let schedule = Arc::clone(&lease.schedule);
        if class.is_some_and(|class| schedule.backlog().join_or_open(class, &mut queued)) {
            return;
        }
        let renewer = Self {
            store,
            schedule,
            class,
            queued,
            in_flight: Vec::new(),
        };
        // The current runtime is that of the schedule's task, which may be on the renewal thread.
        Handle::current().spawn(boxed(renewer.run()));
    }

    async fn run(mut self) {
        let store = Arc::clone(&self.store);
        while !self.queued.is_empty() {
            // A shutdown releases the leases, and must not wait for a renewal on an unresponsive
            // connection.
            if store
                .unless_closed(boxed(self.send_queued()))
                .await
                .is_none()
            {
                return;
            }
            let backlog = self.schedule.backlog();
            self.class = self
                .class
                .filter(|class| backlog.take_or_close(*class, &mut self.queued));
        }
    }

    /// Sends one call for the queued requests. Renewals whose retry is already due are queued
    /// again.
    async fn send_queued(&mut self) {
        let sent_at = Moment::now();
        let (via_application, timeout) = self.start_queued(sent_at);
        if self.in_flight.is_empty() {
            return;
        }
        let requests = self
            .in_flight
            .iter()
            .map(|(queued, sent)| queued.lease.request(sent));
        let budget = Budget::since(sent_at, timeout);
        let outcomes = if via_application {
            let runtime = self.schedule.runtime();
            self.store
                .renew_on(runtime, requests.collect(), budget)
                .await
        } else {
            self.store.renew(requests.collect(), budget).await
        };
        let error = outcomes.iter().find_map(Outcome::error);
        self.store.losses.renewed(error);
        let now = Moment::now();
        let may_switch = !via_application && threads::is_here();
        let took = sent_at.until(&now);
        for ((mut queued, sent), outcome) in self.in_flight.drain(..).zip(outcomes) {
            if let Some((update, reply)) = queued.update.take().map(|boxed| *boxed) {
                drop(reply.send(queued.lease.finish_update(&update, sent, outcome, now)));
                continue;
            }
            let route = if may_switch && lacks_connection(&outcome, took, timeout) {
                Route::Application
            } else {
                Route::Usual
            };
            if queued.lease.finish_renewal(sent, &outcome, route, now) {
                self.queued.push(queued);
            }
        }
        self.store.losses.check();
    }

    /// Records that the queued requests are sent `now`, and drops those that are no longer needed.
    /// Returns whether the call must use the application's runtime, and its timeout.
    fn start_queued(&mut self, now: Moment) -> (bool, Duration) {
        let mut via_application = false;
        let mut longest = Duration::ZERO;
        for queued in std::mem::take(&mut self.queued) {
            let lease = &queued.lease;
            let (sent, route, timeout) = match queued.update.as_deref() {
                None => match lease.start_renewal(now) {
                    Some(started) => started,
                    None => continue,
                },
                Some((update, _)) => match lease.start_update(update, now) {
                    Ok(sent) => (sent, Route::Usual, lease.renewal_timeout()),
                    Err(error) => {
                        drop(queued.update.map(|update| update.1.send(Err(error))));
                        continue;
                    }
                },
            };
            via_application |= route == Route::Application;
            longest = longest.max(timeout);
            self.in_flight.push((queued, sent));
        }
        (via_application, longest)
    }
}

/// Whether a renewal that `took` this long seems to have waited for a connection.
///
/// A store may need a separate connection on the renewal thread, and a login takes several round
/// trips. With high latency, that can take longer than the lease has left, although the
/// application's runtime has an open connection. So the retry also uses that connection.
///
/// A failure within a sixteenth of the timeout is a rejection. An unknown outcome after half of the
/// timeout means an unresponsive connection, which the backend replaces. An unknown outcome between
/// these two times counts as a missing connection, because a quorum reports an unknown outcome if
/// only some of its members have a connection.
fn lacks_connection(outcome: &Outcome<Ownership>, took: Duration, timeout: Duration) -> bool {
    match outcome {
        Outcome::Answered(_) => false,
        Outcome::NotApplied(_) => took >= divide(timeout, 16),
        Outcome::Unknown(_) => (divide(timeout, 16)..divide(timeout, 2)).contains(&took),
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        if let Some(class) = self.class {
            self.queued.extend(self.schedule.backlog().close(class));
        }
        for queued in self.queued.iter().filter(|queued| queued.update.is_none()) {
            queued.lease.unqueue();
        }
        for (queued, _) in self
            .in_flight
            .iter()
            .filter(|(queued, _)| queued.update.is_none())
        {
            queued.lease.abandon_renewal();
        }
    }
}
