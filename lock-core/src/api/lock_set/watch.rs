//! Detects the loss of one of many locks, without checking all of them in each poll.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::task::coop::unconstrained;

use crate::api::guard::LockGuard;
use crate::engine::lease::Lease;
use crate::runtime::clock::{Deadline, Moment};
use crate::types::error::{LockError, LossReason};
use crate::types::key::LockKey;

/// Resolves to a lease when that lease may have ended, or its deadline may have moved earlier.
type Change = Pin<Box<dyn Future<Output = Arc<Lease>> + Send + Sync>>;

/// A lock that has ended.
pub(super) struct Loss {
    key: LockKey,
    pub(super) reason: LossReason,
}

pub(super) struct LossWatch {
    leases: Vec<Arc<Lease>>,
    changes: FuturesUnordered<Change>,
    /// A lower bound of all deadlines. It stops the work even if no timer has fired, as after a
    /// system suspend.
    held_until: Deadline,
}

impl LossWatch {
    pub(super) fn new(guards: &[LockGuard]) -> Self {
        let mut watch = Self {
            leases: Vec::new(),
            changes: FuturesUnordered::new(),
            held_until: Moment::now().after(Duration::MAX),
        };
        guards.iter().for_each(|guard| watch.add(guard));
        watch
    }

    pub(super) fn add(&mut self, guard: &LockGuard) {
        let lease = guard.lease();
        self.leases.push(Arc::clone(&lease));
        self.watch(lease);
    }

    /// Waits for the next change of `lease`, and includes its deadline in `held_until`.
    fn watch(&mut self, lease: Arc<Lease>) {
        let change = lease.next_change();
        // Read the deadline after `next_change`, which reports any later shortening of it.
        let deadline = Moment::now().after(lease.remaining());
        self.held_until = self.held_until.earlier(deadline);
        // Without `unconstrained`, a large set would exhaust the task's cooperative budget, and be
        // polled again and again.
        self.changes.push(Box::pin(unconstrained(async move {
            change.await;
            lease
        })));
    }

    /// Runs `future` until a lock is lost, which is checked before each poll.
    pub(super) async fn run<F: Future>(&mut self, future: F) -> Result<F::Output, Loss> {
        let mut future = pin!(future);
        poll_fn(|context| match self.check(context) {
            Ok(()) => future.as_mut().poll(context).map(Ok),
            Err(loss) => Poll::Ready(Err(loss)),
        })
        .await
    }

    /// Fails if a lock has ended. Otherwise the task of `context` is woken when one ends.
    fn check(&mut self, context: &mut Context<'_>) -> Result<(), Loss> {
        while let Poll::Ready(Some(lease)) = self.changes.poll_next_unpin(context) {
            let remaining = remaining(&lease);
            self.watch(lease);
            remaining?;
        }
        let now = Moment::now();
        if self.held_until.left(&now).is_zero() {
            let mut shortest = Duration::MAX;
            for lease in &self.leases {
                shortest = shortest.min(remaining(lease)?);
            }
            self.held_until = now.after(shortest);
        }
        Ok(())
    }
}

fn remaining(lease: &Lease) -> Result<Duration, Loss> {
    lease.check().map_err(|reason| Loss {
        key: lease.key().clone(),
        reason,
    })
}

impl From<Loss> for LockError {
    fn from(Loss { key, reason }: Loss) -> Self {
        Self::Lost { key, reason }
    }
}
