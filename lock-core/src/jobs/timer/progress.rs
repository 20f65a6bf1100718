//! What a repeated job has done in one period, and when it may make its next attempt.

use std::time::Duration;

use super::backoff::StartBackoff;
use super::watch::{LONGEST_INTERVAL, Watch};
use crate::jobs::calendar::period::Period;
use crate::jobs::calendar::start_window::StartWindow;
use crate::jobs::notes::starts::CountedStarts;
use crate::jobs::once::OncePer;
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
    /// Whether the limit on starts has rejected a run.
    pub(super) has_reached_limit: bool,
    pub(super) watch: Option<Watch>,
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
            has_reached_limit: false,
            watch: None,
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

    pub(super) fn pause_after_failure(&mut self, job: &OncePer, window_left: Duration) {
        let retries = self.failures;
        self.failures = retries.saturating_add(1);
        self.watch_for_success(job);
        let pause = self
            .first_pause()
            .saturating_mul(2_u32.saturating_pow(retries))
            .min(divide(self.period.length(), 10));
        self.pause(if retries >= job.max_retries {
            Duration::MAX
        } else if job.max_starts.is_some() {
            // The shared backoff can pass during a long run. This pause counts from its end, and is
            // short enough to notice a reset.
            pause.min(divide(window_left, 2)).min(LONGEST_INTERVAL)
        } else {
            pause
        });
    }

    pub(super) fn watch_for_success(&mut self, job: &OncePer) {
        self.watch = job.max_starts.map(|_| Watch::new(None));
    }

    /// Pauses for `time`, or until the store has other `starts`.
    pub(super) fn pause_for_starts(&mut self, starts: CountedStarts, time: Duration) {
        if self.known_for(starts).is_none() {
            self.watch = Some(Watch::new(Some(starts)));
        }
        self.pause(time);
    }

    /// The rest of the shared backoff after `starts`.
    pub(super) fn backoff(
        &self,
        starts: CountedStarts,
        window: &StartWindow,
        uptime: Duration,
    ) -> Duration {
        let age = starts.latest.map(|time| window.period.time_since(time));
        let backoff = StartBackoff {
            starts: starts.count,
            // A start happened before this process first saw it, even if its clock was ahead.
            since_last_start: age.max(self.known_for(starts)).unwrap_or_default(),
            period: self.period.length(),
            window_left: window.closes.left(&Moment::now()),
            own_failures: self.failures,
            uptime,
        };
        backoff.remaining()
    }

    fn known_for(&self, starts: CountedStarts) -> Option<Duration> {
        let watch = self.watch.as_ref()?;
        (watch.starts == Some(starts)).then(|| watch.since.elapsed())
    }

    pub(super) fn first_pause(&self) -> Duration {
        divide(self.period.length(), 100).min(LONGEST_SLEEP)
    }
}
