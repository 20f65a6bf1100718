//! The renewer: a task that renews many leases with one call of the backend.
//!
//! Usually each batch of due renewals is sent by its own task, so that a slow request delays no
//! other batch. This does not work for a store that commits only one call at a time. The concurrent
//! calls would arrive faster than that store completes them, and would all time out.
//!
//! A store that commits one call at a time declares `Capabilities::merged_renewals`. All renewals
//! with similar timeouts (a *timeout class*) are then sent by a single task, one call after
//! another. Renewals and other changes of an expiry that become due during a call are collected,
//! and sent together in the next call. The slower the store, the fewer and larger the calls.
//!
//! A slow renewal is not retried before its timeout. A concurrent second request would add load to
//! a store that may be overloaded, and would keep the backend from detecting an unresponsive
//! connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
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

/// A request that waits to be sent in the next batch of renewals.
pub(crate) struct Queued {
    lease: Arc<Lease>,
    /// `None` for an automatic renewal. Otherwise, the requested change of the entry's expiry, and
    /// the channel for its result. The value is boxed to keep `Queued` small, because most requests
    /// are automatic renewals.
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

    fn check_now(self: &Arc<Self>) {
        let call = self.store().call();
        self.reschedule(&call, || self.request_check(&mut self.state()));
    }

    /// Renews the leases that are due. Renewals with the same timeout share a backend call. If the
    /// store has the capability `merged_renewals`, renewals with similar default timeouts share a
    /// call too.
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

/// A task that sends batches of renewals, one backend call after another, until no request is
/// waiting. If the task is dropped before it finishes, its automatic renewals are scheduled for a
/// retry, and the holders' requests to change an expiry fail.
pub(super) struct Renewer {
    store: Arc<StoreClient>,
    schedule: Arc<Schedule>,
    /// Identifies the group of renewals that this task sends. If the store handles only one call at
    /// a time, renewals are grouped by their rounded-up timeout, and each group has one task. For
    /// other stores this is `None`, and the task sends only its initial batch and the retries of
    /// that batch.
    class: Option<Duration>,
    /// The requests that the `Renewer` sends in its next backend call. Each is an automatic
    /// renewal, or a holder's request to change the expiry of its entry.
    queued: Vec<Queued>,
    in_flight: Vec<(Queued, Sent)>,
}

impl Renewer {
    /// Queues a change of the entry's expiry, to be sent with the next batch of renewals. This is
    /// for stores that handle one call at a time (`merged_renewals`).
    ///
    /// The caller must hold the lease's `UpdatePermit`, which excludes concurrent changes of the
    /// entry. Call this only on the runtime that runs the renewal timers, because it may spawn the
    /// task that sends the batch.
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

    /// Sends the `queued` renewals and extensions from a background task. It spawns that task,
    /// unless the requests can join a task that is already running.
    ///
    /// `class` is set for a store that handles one call at a time. Requests with similar timeouts
    /// have the same class, and share one task. If a task for this class is already running, the
    /// requests are added to its next call to the store.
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
        // Spawn on the current runtime, which is the runtime of the timer task. That may be the
        // library's renewal thread rather than the application's runtime.
        Handle::current().spawn(boxed(renewer.run()));
    }

    async fn run(mut self) {
        let store = Arc::clone(&self.store);
        while !self.queued.is_empty() {
            // Cancel the call when a shutdown begins. The shutdown releases the leases anyway, and
            // must not wait for a renewal on an unresponsive connection.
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

    /// Sends the queued requests in one backend call. A failed renewal is retried after a delay,
    /// which counts from when the renewal was sent. If that delay has already passed when the call
    /// returns, the renewal is queued for the next call.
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
        let took = sent_at.elapsed();
        let may_switch = !via_application && threads::is_here();
        let route_after = |outcome: &Outcome<Ownership>| {
            if may_switch && lacks_connection(outcome, took, timeout) {
                Route::Application
            } else {
                Route::Usual
            }
        };
        // A lease that reclaims its entry stays in flight, and does not delay the others.
        let now = Moment::now();
        let mut reclaims = Vec::new();
        for ((queued, sent), outcome) in std::mem::take(&mut self.in_flight)
            .into_iter()
            .zip(outcomes)
        {
            if queued.lease.may_reclaim(&outcome) {
                let lease = Arc::clone(&queued.lease);
                reclaims.push(boxed(async move { lease.reclaim(outcome, false).await }));
                self.in_flight.push((queued, sent));
            } else {
                self.finish(queued, sent, route_after(&outcome), outcome, now);
            }
        }
        if !reclaims.is_empty() {
            let outcomes = join_all(reclaims).await;
            let now = Moment::now();
            for ((queued, sent), outcome) in std::mem::take(&mut self.in_flight)
                .into_iter()
                .zip(outcomes)
            {
                self.finish(queued, sent, Route::Usual, outcome, now);
            }
        }
        self.store.losses.check();
    }

    /// Applies the outcome of one request, and queues it again if its retry is due.
    fn finish(
        &mut self,
        mut queued: Queued,
        sent: Sent,
        route: Route,
        outcome: Outcome<Ownership>,
        now: Moment,
    ) {
        if let Some((update, reply)) = queued.update.take().map(|boxed| *boxed) {
            drop(reply.send(queued.lease.finish_update(&update, sent, outcome, now)));
        } else if queued.lease.finish_renewal(sent, &outcome, route, now) {
            self.queued.push(queued);
        }
    }

    /// Marks the requests of the next batch as sent at the time `now`, and drops those that are no
    /// longer needed. Returns two values:
    ///
    /// - Whether to send the batch from the application's runtime as well, because the library's
    ///   renewal thread seems to have no connection to the store.
    /// - The timeout of the batch.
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

/// Guesses whether a failed renewal, which `took` this long, failed because no connection to the
/// store was open yet.
///
/// The library's renewal thread may need its own connection to the store, and a login takes several
/// round trips. With high latency, the login can take longer than the lease has left. The
/// application's runtime already has an open connection, so if this function returns `true`, the
/// retry is sent from that runtime as well.
///
/// The result depends on which fraction of its `timeout` the renewal took before it failed:
///
/// - Less than 1/16: returns `false`. Such a quick failure is a rejection, and not a wait for a
///   connection.
/// - At least 1/16, and the request was not applied: returns `true`.
/// - From 1/16 to 1/2, and the outcome is unknown: returns `true`. A backend that needs a quorum of
///   several stores reports an unknown outcome if only some of them are connected.
/// - At least 1/2, and the outcome is unknown: returns `false`. A connection is open but
///   unresponsive, and the backend replaces it.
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
