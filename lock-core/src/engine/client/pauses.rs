//! The recovery pauses that the store has reported, and how they change a caller's time limit.
//!
//! Only a queue head sees the error of a paused attempt. The waiters behind it, and the calls that
//! consist of several waits, learn of the pause from this record.
//!
//! The default wait grows by at most two pauses, so it ends even if the store pauses again and
//! again. An explicit limit grows only for a brief wait, by at most [`BRIEF`].

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::backend::kit::RecoveryPause;
use crate::policy::RetryPolicy;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::mutex::lock;
use crate::telemetry;
use crate::types::error::BackendError;

/// A pause that ends within this time is *brief*: every caller sleeps through it.
pub(crate) const BRIEF: Duration = RecoveryPause::REPORT_WAIT;

/// The maximum number of pauses in the record.
const MAX_PAUSES: usize = 8;

/// Two reports describe the same pause if their ends differ by at most this time.
const TOLERANCE: Duration = RecoveryPause::REPORT_INTERVAL;

/// The latest pauses of one store. In a cluster, the pause of any primary counts.
#[derive(Default)]
pub(crate) struct Pauses {
    /// Whether `latest` has an element. Until then, this flag lets waiters skip the mutex.
    has_any: AtomicBool,
    /// In the order of time, without overlaps.
    latest: Mutex<VecDeque<Span>>,
}

/// A pause, or the time by which a pause has grown.
struct Span {
    start: Deadline,
    end: Deadline,
    /// The time from the report to `end`.
    length: Duration,
}

impl Pauses {
    /// Records the pause that `error` reports, if any. Logs a new pause, unless it is brief.
    pub(super) fn record(&self, error: &BackendError) {
        let Some(left) = error.pause_left().filter(|left| !left.is_zero()) else {
            return;
        };
        let now = Moment::now();
        let mut latest = lock(&self.latest);
        let known_end = latest.back().map(|span| span.end);
        let known_left = known_end.map_or(Duration::ZERO, |end| end.left(&now));
        let added = left.saturating_sub(known_left);
        if known_end.is_some_and(|end| end.past(&now).saturating_add(added) <= TOLERANCE) {
            return;
        }
        if latest.len() == MAX_PAUSES {
            latest.pop_front();
        }
        latest.push_back(Span {
            start: now.after(known_left),
            end: now.after(left),
            length: left,
        });
        self.has_any.store(true, Ordering::Relaxed);
        // Unlock before logging, because a subscriber may use locks itself.
        drop(latest);
        if added > BRIEF {
            telemetry::recovery_pause(error);
        }
    }

    /// The rest of the current pause, which is zero if the pause has only just ended.
    pub(crate) fn left(&self) -> Option<Duration> {
        let end = lock(&self.latest).back()?.end;
        let now = Moment::now();
        (end.past(&now) <= TOLERANCE).then(|| end.left(&now))
    }

    /// The time from `now` until a wait that began at `start` must end. `None` without a limit.
    pub(crate) fn time_left(
        &self,
        retry: RetryPolicy,
        start: &Moment,
        now: &Moment,
    ) -> Option<Duration> {
        let limit = retry.wait_limit()?;
        let uncounted = self.uncounted(retry, start, Duration::MAX);
        Some(
            limit
                .saturating_add(uncounted)
                .saturating_sub(start.until(now)),
        )
    }

    /// The policy for the rest of a call that began at `start`, and has used up `retries`.
    pub(crate) fn rest_of(&self, retry: RetryPolicy, start: &Moment, retries: u32) -> RetryPolicy {
        let elapsed = start.elapsed();
        let uncounted = self.uncounted(retry, start, elapsed);
        retry.after(elapsed.saturating_sub(uncounted), retries)
    }

    /// How much of the first `period` after `start` does not count towards the limit of `retry`.
    fn uncounted(&self, retry: RetryPolicy, start: &Moment, period: Duration) -> Duration {
        if !self.has_any.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        let is_default = retry.has_default_wait();
        let limit = retry.wait_limit().unwrap_or(Duration::MAX);
        let mut total = Duration::ZERO;
        let mut longest = BRIEF;
        for span in &*lock(&self.latest) {
            longest = longest.max(span.length);
            let from = span.start.left(start);
            let to = span.end.left(start);
            // An explicit limit does not grow for a pause that would outlast it anyway.
            if is_default || to.saturating_sub(from.max(limit)) <= BRIEF {
                total = total.saturating_add(to.min(period).saturating_sub(from));
            }
        }
        total.min(if is_default {
            longest.saturating_mul(2)
        } else {
            BRIEF
        })
    }
}
