//! Detects the loss of one of many locks, without checking all of them in each poll.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::api::guard::LockGuard;
use crate::engine::lease::Lease;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::timer;
use crate::types::error::{LockError, LossReason};
use crate::types::key::LockKey;

/// Resolves to a lease when that lease may have been ended, or its deadline may have moved
/// earlier.
type Change = Pin<Box<dyn Future<Output = Arc<Lease>> + Send + Sync>>;

/// A lock that has ended.
pub(super) struct Loss {
    key: LockKey,
    pub(super) reason: LossReason,
}

pub(super) struct LossWatch {
    leases: Vec<Arc<Lease>>,
    changes: FuturesUnordered<Change>,
    /// When to check all leases, at the latest just before the first of their deadlines. One timer
    /// waits for it. It stops the work even if that timer has not fired, as after a system suspend.
    next_check: Deadline,
}

impl LossWatch {
    pub(super) fn new(guards: &[LockGuard]) -> Self {
        let mut watch = Self {
            leases: Vec::new(),
            changes: FuturesUnordered::new(),
            next_check: Moment::now().after(Duration::MAX),
        };
        guards.iter().for_each(|guard| watch.add(guard));
        watch
    }

    pub(super) fn add(&mut self, guard: &LockGuard) {
        let lease = guard.lease();
        self.leases.push(Arc::clone(&lease));
        self.watch(lease);
    }

    /// Waits for the next change of `lease`, and includes its deadline in `next_check`.
    fn watch(&mut self, lease: Arc<Lease>) {
        let change = lease.next_change();
        let check = Moment::now().after(lease.time_to_next_check().unwrap_or_default());
        self.next_check = self.next_check.earlier(check);
        self.changes.push(Box::pin(async move {
            change.await;
            lease
        }));
    }

    /// Runs `future` until a lock is lost, which is checked before each poll.
    pub(super) async fn run<F: Future>(&mut self, future: F) -> Result<F::Output, Loss> {
        let mut future = pin!(future);
        if self.leases.is_empty() {
            return Ok(future.await);
        }
        loop {
            let (now, timer_end) = (Moment::now(), self.next_check);
            let step = poll_fn(|context| {
                self.check(context)?;
                if self.next_check.reading() != timer_end.reading() {
                    return Poll::Ready(Ok::<_, Loss>(None));
                }
                future.as_mut().poll(context).map(|output| Ok(Some(output)))
            });
            let step = timer::timeout_from(Some(now), timer_end.left(&now), step).await;
            // One error tells the holder about the whole set.
            let waive_notices =
                |_: &Loss| self.leases.iter().for_each(|lease| lease.waive_notice());
            if let Some(output) = step.transpose().inspect_err(waive_notices)?.flatten() {
                return Ok(output);
            }
        }
    }

    /// Fails if a lock has ended. Otherwise the task of `context` is woken by the next change.
    fn check(&mut self, context: &mut Context<'_>) -> Result<(), Loss> {
        while let Poll::Ready(Some(lease)) = self.changes.poll_next_unpin(context) {
            let held = time_to_next_check(&lease);
            self.watch(lease);
            held?;
        }
        let now = Moment::now();
        if self.next_check.left(&now).is_zero() {
            let mut shortest = Duration::MAX;
            for lease in &self.leases {
                shortest = shortest.min(time_to_next_check(lease)?);
            }
            self.next_check = now.after(shortest);
        }
        Ok(())
    }
}

fn time_to_next_check(lease: &Lease) -> Result<Duration, Loss> {
    lease.time_to_next_check().map_err(|reason| Loss {
        key: lease.key().clone(),
        reason,
    })
}

impl From<Loss> for LockError {
    fn from(Loss { key, reason }: Loss) -> Self {
        Self::Lost { key, reason }
    }
}
