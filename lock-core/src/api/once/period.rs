//! Periods of the calendar. This is the only module that reads the wall clock.

use std::fmt;
use std::time::{Duration, SystemTime};

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ToSpan as _, ZonedDateTime};

use super::per::Per;
use crate::runtime::clock::{self, Moment};
use crate::runtime::duration::divide;
use crate::types::error::LockError;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// One period of the calendar, such as a certain day. It prints as `day 2027-03-28`.
///
/// Machines agree on a period by its name. So the wall clock only names the period: the time that
/// is left of it counts on the monotonic clock, from when this value was created.
///
/// ```
/// # use lock_core::{LockError, Locks, Per, Period};
/// # async fn doc(locks: Locks) -> Result<(), LockError> {
/// let today = Period::now_in(Per::Day, "Europe/Berlin")?;
/// println!("{today} ends in {:?}", today.remaining());
/// let job = locks.lock("backup").once_in(today);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Period {
    per: Per,
    name: String,
    length: Duration,
    /// When this value was created, on both clocks.
    created: (Moment, Timestamp),
    /// The time from then to the end of the period.
    rest: Duration,
    /// Whether the period was over by the wall clock then: the caller catches up.
    pub(super) is_past: bool,
    zone: TimeZone,
}

impl Period {
    /// The present period, in the time zone of the system: that of the variable `TZ`, or else of
    /// `/etc/localtime`.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if `TZ` names an unknown time zone.
    pub fn now(per: Per) -> Result<Self, LockError> {
        let zone = match TimeZone::try_system() {
            Ok(zone) => zone,
            Err(_) => match std::env::var_os("TZ") {
                Some(name) => find_zone(&name.to_string_lossy())?,
                // As for the C library, and so for cron.
                None => TimeZone::UTC,
            },
        };
        Self::new(per, wall_clock(), zone)
    }

    /// The present period in a time zone such as `Europe/Berlin` or `UTC`.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if the time zone is unknown.
    pub fn now_in(per: Per, zone: &str) -> Result<Self, LockError> {
        Self::at(per, wall_clock(), zone)
    }

    /// Like [`now_in`](Self::now_in), as if the wall clock showed `now`. For tests, and for a
    /// scheduler that knows the time for which it starts a job.
    ///
    /// A job can catch up on periods that are over. Such a success is remembered for one to two
    /// periods from this call, and a job has room for four of them at a time. A fifth one fails
    /// before it runs, so that the present period always has room.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if the time zone is unknown, or the time is after the year 9998.
    pub fn at(per: Per, now: SystemTime, zone: &str) -> Result<Self, LockError> {
        Self::new(per, now, find_zone(zone)?)
    }

    fn new(per: Per, now: SystemTime, zone: TimeZone) -> Result<Self, LockError> {
        let now = Timestamp::try_from(now).map_err(invalid)?;
        let (name, start, end) =
            bounds(per, &now.to_zoned_datetime(zone.clone()), Duration::ZERO).map_err(invalid)?;
        let until_end = |from| Duration::try_from(end.duration_since(from)).unwrap_or_default();
        let present = Timestamp::try_from(wall_clock()).map_err(invalid)?;
        let is_past = present >= end;
        // The note of a late start must not last longer, or it would take a later period's room.
        let rest = until_end(if is_past { now } else { now.max(present) });
        Ok(Self {
            is_past,
            per,
            name,
            length: until_end(start).max(rest),
            created: (Moment::now(), now),
            rest,
            zone,
        })
    }

    /// `2027-03-28` for a day, `2027-W12` for a week, and `2027-03` for a month. A period of up to
    /// an hour has the name of its start in UTC, such as `2027-03-28T01:00Z`, because local times
    /// repeat. One of several hours has that of its local start, such as `2027-03-28T06:00`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The time until the end of the period.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.time_until(Duration::ZERO)
    }

    pub(super) const fn length(&self) -> Duration {
        self.length
    }

    /// The time until the local clock is `offset` past the start of the period.
    pub(super) fn time_to_offset(&self, offset: Duration) -> Result<Duration, LockError> {
        let shortest = match self.per {
            Per::Week => DAY.saturating_mul(7),
            Per::Month => DAY.saturating_mul(28),
            per => MINUTE.saturating_mul(per.minutes().into()),
        };
        if offset >= shortest {
            let advice = format!("use less than {shortest:?}, so that each period has this time");
            return Err(LockError::invalid("offset", advice));
        }
        let (moment, now) = self.created;
        let local = now.to_zoned_datetime(self.zone.clone());
        let (_, due, end) = bounds(self.per, &local, offset).map_err(invalid)?;
        let wait = Duration::try_from(due.duration_since(now)).unwrap_or_default();
        // The begin of daylight saving time can skip the last hour of a period.
        let wait = if due < end {
            wait
        } else {
            self.rest.saturating_sub(MINUTE)
        };
        Ok(wait.saturating_sub(moment.elapsed()))
    }

    /// How long the history of a job is kept: for two periods, and for at least 30 days.
    pub(super) fn retention(&self) -> Duration {
        DAY.saturating_mul(if self.per == Per::Month { 62 } else { 30 })
    }

    /// How much longer a job of this period may start: until half a period after its end. The notes
    /// last longer, which leaves room for clock skew.
    pub(super) fn time_to_start(&self) -> Duration {
        self.time_until(divide(self.length, 2))
    }

    /// How much longer the note of a success lasts: until a whole period after the end.
    pub(super) fn time_to_remember(&self) -> Duration {
        self.time_until(self.length)
    }

    fn time_until(&self, after_end: Duration) -> Duration {
        let whole = self.rest.saturating_add(after_end);
        whole.saturating_sub(self.created.0.elapsed())
    }

    /// The present time, in UTC and whole seconds.
    pub(super) fn timestamp(&self) -> String {
        let (moment, time) = self.created;
        format!("{:.0}", time.checked_add(moment.elapsed()).unwrap_or(time))
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.per, self.name)
    }
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn invalid(error: jiff::Error) -> LockError {
    LockError::invalid("time", error.to_string())
}

/// The name of the period that contains `now`, the instant `offset` after its start, and its end.
fn bounds(
    per: Per,
    now: &ZonedDateTime,
    offset: Duration,
) -> Result<(String, Timestamp, Timestamp), jiff::Error> {
    let (today, minutes) = (now.date(), i64::from(per.minutes()));
    let minute = i64::from(now.hour())
        .saturating_mul(60)
        .saturating_add(now.minute().into());
    let passed = minute.checked_rem(minutes).unwrap_or_default();
    let (start, length, format): (DateTime, _, _) = match per {
        Per::Day => (today.into(), 1.day(), "%Y-%m-%d"),
        Per::Week => {
            let passed = today.weekday().to_monday_zero_offset().days();
            (today.checked_sub(passed)?.into(), 1.week(), "%G-W%V")
        }
        Per::Month => (today.first_of_month().into(), 1.month(), "%Y-%m"),
        _ if minutes > 60 => {
            let start =
                DateTime::from(today).checked_add(minute.saturating_sub(passed).minutes())?;
            (start, minutes.minutes(), "%Y-%m-%dT%H:%M")
        }
        _ => {
            let seconds = passed
                .saturating_mul(60)
                .saturating_add(now.second().into());
            let start = now
                .timestamp()
                .checked_sub(SignedDuration::new(seconds, now.subsec_nanosecond()))?;
            let end = start.checked_add(SignedDuration::from_mins(minutes))?;
            let name = start.strftime("%Y-%m-%dT%H:%MZ").to_string();
            return Ok((name, start.checked_add(offset)?, end));
        }
    };
    let instant = |local| now.time_zone().to_timestamp(local);
    Ok((
        start.strftime(format).to_string(),
        instant(start.checked_add(offset)?)?,
        instant(start.checked_add(length)?)?,
    ))
}

/// With the feature `test-util`, it follows the clock of a paused test.
#[allow(
    clippy::disallowed_methods,
    reason = "it names a period, and no deadline"
)]
pub(super) fn wall_clock() -> SystemTime {
    let mut now = SystemTime::now();
    if cfg!(feature = "test-util") && clock::is_virtual() {
        now = clock::in_virtual_time(now);
    }
    #[cfg(all(test, feature = "mock", feature = "test-util"))]
    let now = now - super::repeat::tests::CLOCK_BEHIND.get();
    now
}

/// Reads `name` as the variable `TZ` has it. UTC needs no database.
fn find_zone(name: &str) -> Result<TimeZone, LockError> {
    let file = name.trim_start_matches(':');
    if ["UTC", "Etc/UTC"]
        .iter()
        .any(|utc| file.eq_ignore_ascii_case(utc))
    {
        return Ok(TimeZone::UTC);
    }
    TimeZone::get(file)
        .or_else(|_| TimeZone::posix(name))
        .map_err(|_| {
            let advice = format!(
                "{name:?} is unknown; use a name such as Europe/Berlin or UTC, and install the \
             system's time zones (tzdata)"
            );
            LockError::invalid("time zone", advice)
        })
}
