//! Calendar periods. This is the only module that reads the wall clock.

use std::fmt;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::bounds::{Bounds, between};
use super::per::Per;
use super::zone;
use crate::runtime::clock::{self, Moment};
use crate::runtime::duration::divide;
use crate::types::error::LockError;

const DAY: Duration = Duration::from_hours(24);

/// One calendar period, such as a specific day. It prints as `day 2027-03-28`.
///
/// Machines agree on a period by its name. So the wall clock only names the period: its remaining
/// time is measured on the monotonic clock, from when this value was created.
///
/// ```
/// # use lock_core::{LockError, Locks, Per, Period};
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// let today = Period::now_in(Per::Day, "Europe/Berlin")?;
/// println!("{today} ends in {:?}", today.remaining());
/// let job = locks.lock("backup").once_in(today);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Period {
    pub(crate) bounds: Bounds,
    /// When this value was created, on both clocks.
    pub(crate) created: (Moment, Timestamp),
    /// The wall-clock time from which the remaining time of the period is measured.
    counts_from: Timestamp,
    /// Whether the period was already over when this value was created, so the caller is catching
    /// up.
    pub(crate) is_past: bool,
}

impl Period {
    /// The current period in the system's time zone, which comes from the `TZ` environment variable
    /// or else from `/etc/localtime`.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if `TZ` names an unknown time zone.
    pub fn now(per: Per) -> Result<Self, LockError> {
        Self::new(per, wall_clock(), zone::of_system()?)
    }

    /// The current period in a time zone such as `Europe/Berlin` or `UTC`.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if the time zone is unknown, or is an offset such as `UTC+8`.
    pub fn now_in(per: Per, zone: &str) -> Result<Self, LockError> {
        Self::at(per, wall_clock(), zone)
    }

    /// Like [`now_in`](Self::now_in), as if the wall clock showed `now`. For tests, and for a
    /// scheduler that knows the time for which it starts a job.
    ///
    /// A job can catch up on periods that are over. Such a success is remembered for one to two
    /// periods from this call, and a job can store four of them at a time. A fifth run fails before
    /// it starts, so that the current period can always be recorded. For more, put the period into
    /// the name of the lock.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] as for [`now_in`](Self::now_in), or if the time is after the year
    /// 9998.
    pub fn at(per: Per, now: SystemTime, zone: &str) -> Result<Self, LockError> {
        Self::new(per, now, zone::named(zone)?)
    }

    fn new(per: Per, now: SystemTime, zone: TimeZone) -> Result<Self, LockError> {
        let now = Timestamp::try_from(now).map_err(invalid)?;
        let bounds = Bounds::around(per, now, zone).map_err(invalid)?;
        let present = Timestamp::try_from(wall_clock()).map_err(invalid)?;
        let is_past = present >= bounds.end;
        Ok(Self {
            bounds,
            created: (Moment::now(), now),
            // The note of a late start must not expire later, or it would block a later note's key.
            counts_from: if is_past { now } else { now.max(present) },
            is_past,
        })
    }

    /// Another period, as seen at the same moment. Its timers count from its real end, while those
    /// of [`at`](Self::at) would restart.
    pub(crate) fn with_bounds(self, bounds: Bounds) -> Self {
        Self { bounds, ..self }
    }

    /// `2027-03-28` for a day, `2027-W12` for a week, and `2027-03` for a month. A period of up to
    /// an hour is named after its start in UTC, such as `2027-03-28T01:00Z`, because local times
    /// repeat. A period of several hours is named after its local start, such as
    /// `2027-03-28T06:00`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.bounds.name
    }

    /// The time until the end of the period.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.time_until(Duration::ZERO)
    }

    pub(crate) fn length(&self) -> Duration {
        self.bounds.length()
    }

    /// How long the history of a job is kept: for two periods, and for at least 30 days.
    pub(crate) fn retention(&self) -> Duration {
        DAY.saturating_mul(if self.bounds.per == Per::Month {
            62
        } else {
            30
        })
    }

    /// How much longer a job of this period may start: until half a period after its end. The notes
    /// last longer, which leaves room for clock skew.
    pub(crate) fn time_to_start(&self) -> Duration {
        self.time_until(divide(self.length(), 2))
    }

    /// How much longer the note of a success lasts: until a whole period after the end.
    pub(crate) fn time_to_remember(&self) -> Duration {
        self.time_until(self.length())
    }

    fn time_until(&self, after_end: Duration) -> Duration {
        let time = self
            .bounds
            .end
            .checked_add(after_end)
            .unwrap_or(Timestamp::MAX);
        between(self.counts_from, time).saturating_sub(self.created.0.elapsed())
    }

    /// The current time, in UTC and whole seconds.
    pub(crate) fn timestamp(&self) -> String {
        format!("{:.0}", self.current_time())
    }

    /// The age of a [`timestamp`](Self::timestamp), or zero if it is in the future.
    pub(crate) fn time_since(&self, timestamp: Timestamp) -> Duration {
        between(timestamp, self.current_time())
    }

    fn current_time(&self) -> Timestamp {
        let (moment, time) = self.created;
        time.checked_add(moment.elapsed()).unwrap_or(time)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.bounds.per, self.name())
    }
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(crate) fn invalid(error: jiff::Error) -> LockError {
    LockError::invalid("time", error.to_string())
}

/// With the feature `test-util`, it follows the clock of a paused test.
#[allow(
    clippy::disallowed_methods,
    reason = "it names a period, and no deadline"
)]
pub(crate) fn wall_clock() -> SystemTime {
    let mut now = SystemTime::now();
    if cfg!(feature = "test-util") && clock::is_virtual() {
        now = clock::in_virtual_time(now);
    }
    #[cfg(all(test, feature = "mock", feature = "test-util"))]
    let now = now - CLOCK_BEHIND.get();
    now
}

#[cfg(all(test, feature = "mock", feature = "test-util"))]
thread_local! {
    /// Shifts only the wall clock. `suspend` also moves the clock that deadlines use.
    pub(crate) static CLOCK_BEHIND: std::cell::Cell<Duration> = Duration::ZERO.into();
}
