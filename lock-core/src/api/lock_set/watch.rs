//! Notices the loss of one of many locks, without looking at all of them in each poll.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::task::coop::unconstrained;

use crate::api::concurrent::FutureSet;
use crate::api::guard::LockGuard;
use crate::engine::lease::Lease;
use crate::runtime::clock::{Deadline, Moment};
use crate::types::error::{LockError, LossReason};
use crate::types::key::LockKey;

/// Resolves when a lease ends. It is also woken when the deadline of the lease falls.
type End = Pin<Box<dyn Future<Output = LossReason> + Send + Sync>>;

/// A lock that has ended.
pub(super) struct Loss {
    key: LockKey,
    pub(super) reason: LossReason,
}

pub(super) struct LossWatch {
    leases: Vec<Arc<Lease>>,
    ends: FutureSet<End>,
    /// No deadline is earlier. It ends the work even if no timer has fired, as after a suspension.
    held_until: Deadline,
}

impl LossWatch {
    pub(super) fn new(guards: &[LockGuard]) -> Self {
        let mut watch = Self {
            leases: Vec::new(),
            ends: FutureSet::new(),
            held_until: Moment::now().after(Duration::MAX),
        };
        guards.iter().for_each(|guard| watch.add(guard));
        watch
    }

    pub(super) fn add(&mut self, guard: &LockGuard) {
        let lease = guard.lease();
        self.leases.push(Arc::clone(&lease));
        // With a budget, a large set would use up that of the task, and be polled again and again.
        let end = unconstrained(async move { lease.ended().await });
        self.ends.push(Box::pin(end));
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

    /// Fails if a lock has ended. Otherwise a later end wakes the task of `context`.
    fn check(&mut self, context: &Context<'_>) -> Result<(), Loss> {
        let mut woken = Vec::new();
        self.ends.poll_woken(context, |index, _| woken.push(index));
        let now = Moment::now();
        if self.held_until.left(&now).is_zero() {
            self.held_until = now.after(Duration::MAX);
            woken = (0..self.leases.len()).collect();
        }
        for lease in woken.into_iter().filter_map(|index| self.leases.get(index)) {
            let remaining = lease.check().map_err(|reason| Loss {
                key: lease.key().clone(),
                reason,
            })?;
            self.held_until = self.held_until.earlier(now.after(remaining));
        }
        Ok(())
    }
}

impl From<Loss> for LockError {
    fn from(Loss { key, reason }: Loss) -> Self {
        Self::Lost { key, reason }
    }
}
