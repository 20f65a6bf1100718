//! Renews all leases that are due with as few requests as possible.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use super::Lease;
use super::answer::RenewalAnswer;
use super::renewal::RenewalPlan;
use crate::backend::Renew;
use crate::engine::schedule::{DueBatch, MAX_BATCH, Scheduled};
use crate::engine::store_handle::StoreHandle;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::telemetry::catch_panic;

impl Scheduled for Lease {
    fn store(&self) -> &Arc<StoreHandle> {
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
                start(std::mem::take(batch), timeout, due.now);
            }
        }
        for ((timeout, _), renewals) in batches {
            start(renewals, timeout, due.now);
        }
    }
}

/// Starts a task that sends these renewals together, if there are any.
fn start(renewals: Vec<Renewal>, timeout: Duration, since: Moment) {
    let Some(first) = renewals.first() else {
        return;
    };
    let batch = RenewalBatch {
        store: Arc::clone(first.lease.store()),
        renewals,
        since,
    };
    // The current runtime is that of the schedule's task, which may be on the thread of the
    // library.
    Handle::current().spawn(batch.send(timeout));
}

/// Renewals that share a request. If the batch is dropped without an answer, because the backend
/// panicked or the runtime has ended, their outcome is unknown.
struct RenewalBatch {
    store: Arc<StoreHandle>,
    renewals: Vec<Renewal>,
    since: Moment,
}

/// The renewal of one lease.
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
        self.renewals
            .retain(|renewal| renewal.lease.start_renewal(sent, renewal.ttl));
        if self.renewals.is_empty() {
            return;
        }
        let answers = {
            let requests = self
                .renewals
                .iter()
                .map(|Renewal { lease, ttl }| lease.renew_request(*ttl, Renew::AtLeast, timeout));
            let requests: Vec<_> = requests.collect();
            timer::timeout_from(Some(sent), timeout, store.backend.renew(&requests)).await
        };
        let mut answers = answers.unwrap_or_default().into_iter();
        let now = Moment::now();
        for Renewal { lease, ttl } in self.renewals.drain(..) {
            let answer = RenewalAnswer::record(&lease.key, answers.next());
            // Applying an answer can wake a task. If that waker panics, the other leases must still
            // get their answers.
            catch_panic(|| lease.finish_renewal(now, sent, ttl, answer));
        }
        store.losses.check();
    }
}

impl Drop for RenewalBatch {
    fn drop(&mut self) {
        for renewal in self.renewals.drain(..) {
            catch_panic(|| renewal.lease.abandon_renewal(self.since));
        }
    }
}
