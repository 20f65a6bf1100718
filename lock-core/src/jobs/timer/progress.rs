//! What a repeated job has done in one period, and when it may make its next attempt.

use std::time::Duration;

use crate::jobs::calendar::period::Period;
use crate::jobs::calendar::start_window::StartWindow;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::{divide, scale};
use crate::types::error::LockError;

/// The longest sleep between two readings of the wall clock. It is also the longest initial backoff
/// after a failed run, and the longest delay after a store error.
pub(super) const LONGEST_SLEEP: Duration = Duration::from_secs(10);

pub(super) struct Progress {
    pub(super) period: Period,
    /// Whether the period is neither known to be done, nor left to `Unsettled`.
    pub(super) is_open: bool,
    /// The error of the last attempt to start.
    pub(super) last_error: Option<LockError>,
    /// How often the limit on starts has rejected a run.
    pub(super) rejections: u32,
    failures: u32,
    /// The earliest time for the next attempt.
    not_before: Deadline,
    /// How much of the window is left when the jitter ends. It counts back from the end of the
    /// window, so that it follows the wall clock. `None` until the window has opened.
    left_after_jitter: Option<Duration>,
}

impl Progress {
    pub(super) fn new(period: Period) -> Self {
        Self {
            period,
            is_open: true,
            last_error: None,
            rejections: 0,
            failures: 0,
            not_before: Moment::now().after(Duration::ZERO),
            left_after_jitter: None,
        }
    }

    /// The time from `now` to the next attempt. The first call within the window draws the jitter.
    pub(super) fn time_until_due(
        &mut self,
        window: &StartWindow,
        max_jitter: Duration,
        now: &Moment,
    ) -> Duration {
        let due = window.opens.left(now).max(self.not_before.left(now));
        if !due.is_zero() || max_jitter.is_zero() {
            return due;
        }
        let left = window.closes.left(now);
        let left_after_jitter = self.left_after_jitter.get_or_insert_with(|| {
            let longest = max_jitter.min(divide(left, 2));
            left.saturating_sub(scale(longest, fastrand::f64()))
        });
        left.saturating_sub(*left_after_jitter)
    }

    pub(super) fn pause(&mut self, time: Duration) {
        self.not_before = Moment::now().after(time);
    }

    pub(super) fn pause_after_failure(&mut self, max_retries: u32) {
        let retries = self.failures;
        self.failures = retries.saturating_add(1);
        if retries >= max_retries {
            return self.pause(Duration::MAX);
        }
        self.back_off(retries);
    }

    /// Backs off after the limit on starts rejected a run. The job retries, because the release
    /// that removes a cancelled run from the count can arrive late.
    pub(super) fn pause_after_rejection(&mut self) {
        self.back_off(self.rejections);
        self.rejections = self.rejections.saturating_add(1);
    }

    fn back_off(&mut self, retries: u32) {
        let pause = self
            .first_pause()
            .saturating_mul(2_u32.saturating_pow(retries));
        self.pause(pause.min(divide(self.period.length(), 10)));
    }

    pub(super) fn first_pause(&self) -> Duration {
        divide(self.period.length(), 100).min(LONGEST_SLEEP)
    }
}
