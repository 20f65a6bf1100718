//! A single call that stands by for its whole period, as `fencelock run --once-per` does.
//!
//! Invariant: the lock's wait limits only the time without a holder. So the call survives any
//! holder, but a store that is down or grants nothing still ends it. If the period ends sooner than
//! that wait, the call waits as long as any other.
//!
//! The call makes one long acquisition, which keeps its place in the store's queue, and polls the
//! lock concurrently.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::OncePer;
use crate::api::guard::LockGuard;
use crate::engine::client::ReadTimeout;
use crate::jobs::calendar::period::Period;
use crate::jobs::notes::USED_UP;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::timer;
use crate::types::error::LockError;

const POLLS_PER_WAIT: u32 = 3;

/// Why a standby stops waiting.
#[derive(PartialEq, Eq)]
enum WaitEnd {
    /// The period is done, or has ended.
    PeriodOver,
    /// For a whole wait, the lock was neither seen held nor granted.
    NoHolder,
}

impl OncePer {
    /// Acquires the lock for a call that began at `start`. Fails as busy only if `period` is done
    /// or has ended.
    pub(super) async fn acquire_as_standby(
        &self,
        period: &Period,
        start: Moment,
    ) -> Result<LockGuard, LockError> {
        let mut was_held = false;
        loop {
            let lock = self.lock.clone().with_wait(period.time_to_start());
            let watch = self.watch_holders(period, start, was_held);
            let end = match select(pin!(lock.acquire()), pin!(watch)).await {
                Either::Left((result, _)) => return result,
                Either::Right((end, _)) => end,
            };
            // A last attempt gives the caller the store's own error, or the holder.
            match self.lock.try_acquire().await {
                Err(error)
                    if end == WaitEnd::NoHolder
                        && (error.is_busy() || error.pause_left().is_some()) => {}
                result => return result,
            }
            was_held = true;
        }
    }

    /// Polls the lock until the standby must stop waiting. `was_held` says whether the caller has
    /// just found the lock busy.
    async fn watch_holders(&self, period: &Period, start: Moment, mut was_held: bool) -> WaitEnd {
        let retry = self.lock.options().retry();
        let interval = divide(retry.wait_limit().unwrap_or(Duration::MAX), POLLS_PER_WAIT);
        let wait_left = |began: &Moment| {
            let left = self
                .lock
                .store()
                .pauses
                .time_left(retry, began, &Moment::now());
            left.unwrap_or(Duration::MAX)
        };
        let period_left = || period.remaining().max(wait_left(&start));
        // The beginning of the time without a holder.
        let mut since = if was_held { Moment::now() } else { start };
        loop {
            timer::sleep(interval.min(period_left()).min(wait_left(&since))).await;
            // The holder may have stayed until now. This gives an outage the whole wait.
            if was_held {
                since = Moment::now();
            }
            if period_left().is_zero() {
                return WaitEnd::PeriodOver;
            }
            if wait_left(&since).is_zero() {
                return WaitEnd::NoHolder;
            }
            let holder = self.lock.inspect(ReadTimeout::Adaptive, Duration::ZERO);
            was_held = matches!(holder.await, Ok(Some(_)));
            // After a success, another user of the lock may have got it before this standby.
            if was_held && self.lock.has_note(USED_UP, period, Duration::ZERO).await {
                return WaitEnd::PeriodOver;
            }
        }
    }
}
