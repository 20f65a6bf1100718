//! Renews all leases that are due with as few requests as possible.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::Lease;
use super::renewal::RenewalPlan;
use crate::backend::{Ownership, Renew, RenewRequest};
use crate::engine::client::{Budget, Outcome, StoreClient};
use crate::engine::schedule::{DueBatch, MAX_BATCH, Scheduled};
use crate::runtime::clock::Moment;
use crate::runtime::{threads, timer};
use crate::telemetry::catch_panic;
use crate::types::error::{BackendError, BackendErrorKind};

/// A request that fails after this time may have waited for a connection. It was not refused.
const SLOW_CONNECTION: Duration = Duration::from_millis(500);

/// A runtime that does not start a task within this time counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(100);

type Answers = Vec<Outcome<Ownership>>;

impl Scheduled for Lease {
    fn store(&self) -> &Arc<StoreClient> {
        &self.context.store
    }

    /// Renews the leases that are due. Renewals with the same time limit share a request.
    fn handle_due(due: DueBatch<Self>) {
        let Some(call) = due.call else {
            return;
        };
        let mut batches: BTreeMap<_, Vec<Renewal>> = BTreeMap::new();
        for (slot, lease) in due.items {
            let plan = lease.reschedule(&call, || lease.plan_renewal(slot, due.now));
            let Some(RenewalPlan {
                ttl,
                timeout,
                alone,
            }) = plan
            else {
                continue;
            };
            let batch = batches.entry((timeout, alone)).or_default();
            batch.push(Renewal { lease, ttl });
            if alone || batch.len() >= MAX_BATCH {
                start(std::mem::take(batch), timeout);
            }
        }
        for ((timeout, _), renewals) in batches {
            start(renewals, timeout);
        }
    }
}

/// Starts a task that sends these renewals together, if there are any.
fn start(renewals: Vec<Renewal>, timeout: Duration) {
    let Some(first) = renewals.first() else {
        return;
    };
    let batch = RenewalBatch {
        store: Arc::clone(first.lease.store()),
        renewals,
    };
    // The current runtime is that of the schedule's task, which may be on the thread of the
    // library.
    Handle::current().spawn(batch.send(timeout));
}

/// Renewals that share a request. If the batch is dropped without an answer, because the backend
/// panicked or the runtime has ended, their outcome is unknown.
struct RenewalBatch {
    store: Arc<StoreClient>,
    renewals: Vec<Renewal>,
}

/// The renewal of one lease.
#[derive(Clone)]
struct Renewal {
    lease: Arc<Lease>,
    ttl: Duration,
}

impl RenewalBatch {
    async fn send(mut self, timeout: Duration) {
        let store = &self.store;
        let _call = store.call();
        let sent = Moment::now();
        // A lease that was released or lost meanwhile must not be renewed.
        let mut records = Vec::new();
        self.renewals.retain(|renewal| {
            let record = renewal.lease.start_renewal(sent, renewal.ttl);
            record.map(|record| records.push(record)).is_some()
        });
        let Some(first_sent) = records.first().map(|record| record.at()) else {
            return;
        };
        let mut answers = request(store, &self.renewals, timeout).await;
        // Twice, because the first renewal on a server may have to load its script.
        for _ in 0..2 {
            let is_connecting =
                first_sent.elapsed() >= SLOW_CONNECTION && answers.iter().any(may_lack_connection);
            if !is_connecting || !threads::is_here() {
                break;
            }
            let others = self.request_on_both_runtimes().await;
            for (answer, other) in answers.iter_mut().zip(others.unwrap_or_default()) {
                if may_lack_connection(answer) {
                    *answer = match other {
                        // The request on the other runtime may have been applied.
                        Outcome::NotApplied(error) => Outcome::Unknown(error),
                        other => other,
                    };
                }
            }
        }
        let now = Moment::now();
        for ((renewal, sent), outcome) in self.renewals.drain(..).zip(records).zip(answers) {
            // Applying an answer can wake a task. If that waker panics, the other leases must still
            // get their answers.
            catch_panic(|| renewal.lease.finish_renewal(sent, &outcome, now));
        }
        store.losses.check();
    }

    /// Uses the connection that answers first. That of the application may be dead, so this thread
    /// goes on waiting for its own.
    async fn request_on_both_runtimes(&self) -> Option<Answers> {
        let timeouts = self
            .renewals
            .iter()
            .map(|it| it.lease.renewal_timeout(it.lease.remaining()));
        let timeout = timeouts.min()?;
        let mut there = pin!(self.request_on_application_runtime(timeout));
        let mut here = pin!(async {
            loop {
                timer::sleep(SLOW_CONNECTION).await;
                let answers = request_again(&self.store, &self.renewals, timeout).await;
                if answers.len() == self.renewals.len() && !answers.iter().any(may_lack_connection)
                {
                    return Some(answers);
                }
            }
        });
        poll_fn(|context| match there.as_mut().poll(context) {
            Poll::Pending => here.as_mut().poll(context),
            ready => ready,
        })
        .await
    }

    /// Sends the batch over the connection on which its locks were acquired. The renewal thread
    /// may have connections of its own, and opening one takes several round trips. Returns `None`
    /// if the application's runtime is blocked or has ended.
    async fn request_on_application_runtime(&self, timeout: Duration) -> Option<Answers> {
        let (store, renewals) = (Arc::clone(&self.store), self.renewals.clone());
        let (started, has_started) = oneshot::channel();
        let send = async move {
            started.send(()).ok()?;
            Some(request_again(&store, &renewals, timeout).await)
        };
        // Dropping the set aborts the task.
        let mut task = JoinSet::new();
        task.spawn_on(send, self.renewals.first()?.lease.schedule.runtime());
        timer::timeout(BLOCKED_AFTER, has_started).await?.ok()?;
        let answers = timer::timeout(timeout, pin!(task.join_next())).await;
        let mut answers = answers.and_then(|it| it?.ok()?).unwrap_or_default();
        answers.resize(
            self.renewals.len(),
            Outcome::Unknown(BackendError::no_answer("renew", timeout)),
        );
        Some(answers)
    }
}

async fn request(store: &StoreClient, renewals: &[Renewal], timeout: Duration) -> Answers {
    let requests = renewals.iter().map(|Renewal { lease, ttl }| {
        RenewRequest::new(&lease.key, &lease.owner, *ttl, Renew::AtLeast)
    });
    store.renew(requests.collect(), Budget::of(timeout)).await
}

/// Leaves out the leases that have ended since the first request.
async fn request_again(store: &StoreClient, renewals: &[Renewal], timeout: Duration) -> Answers {
    let live = renewals.iter().map(|renewal| {
        renewal.lease.check().ok()?;
        Some(renewal.clone())
    });
    let live: Vec<_> = live.collect();
    let to_send: Vec<_> = live.iter().flatten().cloned().collect();
    let mut answers = Vec::new().into_iter();
    if !to_send.is_empty() {
        answers = request(store, &to_send, timeout).await.into_iter();
    }
    let answers = live.iter().map_while(|renewal| match renewal {
        Some(_) => answers.next(),
        None => Some(Outcome::NotApplied(BackendError::permanent(
            "the lease has ended",
        ))),
    });
    answers.collect()
}

/// The outcome is unknown if only some members of a quorum have a connection.
fn may_lack_connection(answer: &Outcome<Ownership>) -> bool {
    use BackendErrorKind::{Transient, Unknown};
    matches!(answer, Outcome::NotApplied(error) | Outcome::Unknown(error) if matches!(error.kind(), Transient | Unknown))
}

impl Drop for RenewalBatch {
    fn drop(&mut self) {
        for renewal in self.renewals.drain(..) {
            catch_panic(|| renewal.lease.abandon_renewal());
        }
    }
}
