//! What a caller does if the store responds to its attempt with a recovery pause.
//!
//! The store has not sent such an attempt, so there is nothing to release. The caller sleeps, and
//! then makes a new attempt, with a new owner and a new start time. The store may respond to that
//! one with a longer pause.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::Acquirer;
use super::attempt::Purpose;
use crate::backend::UNLIMITED;
use crate::engine::client::BRIEF;
use crate::engine::lease::{NewLease, QueueHead};
use crate::engine::queue::AttemptFailure;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::shield::Shield;
use crate::runtime::timer;
use crate::types::error::LockError;
use crate::types::holder::Holder;

impl Acquirer<'_> {
    /// Continues a single attempt that has failed because of a pause. Sleeps through a brief pause.
    /// During a longer one, reports the lock as busy if a read shows that it is.
    pub(super) async fn try_during_pause(
        &self,
        mut failure: AttemptFailure,
    ) -> Result<NewLease, AttemptFailure> {
        let start = Moment::now();
        while let Some(left) = failure.pause_left() {
            if !is_brief(left, start.elapsed()) {
                return Err(self.busy_or(failure).await);
            }
            let slept = self.sleep_unless_closed(delay_for(left)).await;
            slept.map_err(AttemptFailure::Error)?;
            failure = match self.enter_and_attempt(Purpose::Single, Moment::now()).await {
                Ok(lease) => return Ok(lease),
                Err(failure) => failure,
            };
        }
        Err(failure)
    }

    /// The failure of a caller that gives up during a `pause`: "busy" if a read shows that it is.
    pub(super) async fn busy_or(&self, pause: AttemptFailure) -> AttemptFailure {
        match self.find_excluding_holder().await {
            Some(holder) => AttemptFailure::Busy {
                holder,
                at: Moment::now(),
                in_this_process: false,
            },
            None => pause,
        }
    }

    /// Returns how long a waiter sleeps for a pause that ends in `left`, or `None` if it gives up.
    /// The wait began at `start`, and the paused attempt took `latency`.
    pub(super) fn delay_during_pause(
        &self,
        left: Duration,
        start: &Moment,
        latency: Duration,
    ) -> Option<Duration> {
        let limit = self.options.retry().wait_limit().unwrap_or(Duration::MAX);
        let overdue = start
            .elapsed()
            .saturating_sub(latency)
            .saturating_sub(limit);
        if is_brief(left, overdue) {
            return Some(delay_for(left));
        }
        let time_left = self.time_left(start, &Moment::now());
        let delay = delay_for(left).min(time_left.unwrap_or(Duration::MAX));
        (!delay.is_zero()).then_some(delay)
    }

    /// Sleeps for `delay`, and tells the other waiters not to replace `head` in the meantime.
    pub(super) async fn sleep_as_head(
        &self,
        head: &mut QueueHead,
        delay: Duration,
    ) -> Result<(), LockError> {
        let timeout = delay.saturating_add(self.resolved.op_timeout());
        head.heartbeat(Moment::now(), timeout, false);
        self.sleep_unless_closed(delay).await
    }

    async fn sleep_unless_closed(&self, delay: Duration) -> Result<(), LockError> {
        let store = &self.context.store;
        timer::timeout(delay, pin!(store.closed())).await;
        store.check_open(self.key)
    }

    /// Reads the lock, and returns a holder if there is no room for this caller. Returns `None` if
    /// the read fails.
    async fn find_excluding_holder(&self) -> Option<Holder> {
        if !self.is_shared() {
            return self.read_holder(self.key).await;
        }
        let store = Arc::clone(&self.context.store);
        let key = self.key.clone();
        let timeouts = self.resolved.timeouts();
        let budget = store
            .admit_read(timeouts, timeouts.usual, Duration::ZERO)
            .await;
        let inspect = async move { store.inspect_all(&key, budget).await.into_result(&key).ok() };
        let details = Shield::new(self.schedule.runtime(), inspect).await?;
        let limits = details.holders.iter().filter_map(|holder| holder.at_most);
        let at_most = limits.min().unwrap_or(UNLIMITED).min(self.at_most);
        let holder = details.holder()?;
        (holder.others.saturating_add(1) >= at_most).then_some(holder)
    }
}

/// Whether a caller that is `overdue` beyond its time limit still sleeps through a pause that ends
/// in `left`. The total exceeds [`BRIEF`] by half, because one brief wait can follow another: the
/// members of a quorum end theirs at different times, and Redis rounds its uptime.
pub(super) fn is_brief(left: Duration, overdue: Duration) -> bool {
    left <= BRIEF && overdue.saturating_add(left) <= BRIEF.saturating_add(divide(BRIEF, 2))
}

/// The delay for a pause that ends in `left`. Its minimum prevents a busy loop if the store keeps
/// reporting a pause that is about to end.
fn delay_for(left: Duration) -> Duration {
    left.max(divide(BRIEF, 40))
}
