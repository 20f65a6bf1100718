//! Periods of the calendar. This is the only module that reads the wall clock.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ToSpan as _, ZonedDateTime};

use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::types::error::LockError;

/// A kind of period of the calendar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Per {
    /// A minute of the clock.
    Minute,
    /// An hour of the clock. The hour that repeats when daylight saving time ends counts twice.
    Hour,
    /// A day from midnight to midnight, whether it has 23, 24 or 25 hours.
    Day,
    /// A week from Monday to Sunday.
    Week,
    /// A month.
    Month,
}

impl Per {
    const ALL: [Self; 5] = [Self::Minute, Self::Hour, Self::Day, Self::Week, Self::Month];

    const fn name(self) -> &'static str {
        match self {
            Self::Minute => "minute",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Week => "week",
            Self::Month => "month",
        }
    }
}

impl fmt::Display for Per {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Per {
    type Err = LockError;

    /// # Errors
    ///
    /// [`LockError::Invalid`] unless the text is `minute`, `hour`, `day`, `week` or `month`.
    fn from_str(text: &str) -> Result<Self, LockError> {
        let mut all = Self::ALL.into_iter();
        let per = all.find(|per| text.eq_ignore_ascii_case(per.name()));
        per.ok_or_else(|| LockError::invalid("period", "use minute, hour, day, week or month"))
    }
}

/// One period of the calendar, such as a certain day. It prints as `day 2027-03-28`.
///
/// Machines agree on a period by its name. So the wall clock only names the period: the time that
/// is left of it counts on the monotonic clock, from when this value was created.
#[derive(Debug, Clone)]
pub struct Period {
    per: Per,
    name: String,
    length: Duration,
    /// When this value was created, on both clocks.
    created: (Moment, Timestamp),
    /// The time from then to the end of the period.
    rest: Duration,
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
                Some(name) => return Err(unknown_zone(&name.to_string_lossy())),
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

    /// Like [`now_in`](Self::now_in), as if the wall clock showed `now`. For tests in paused time,
    /// and for a scheduler that knows the time for which it starts a job.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if the time zone is unknown, or the time is after the year 9998.
    pub fn at(per: Per, now: SystemTime, zone: &str) -> Result<Self, LockError> {
        // As in the variable `TZ`.
        let found = TimeZone::get(zone.trim_start_matches(':')).or_else(|_| TimeZone::posix(zone));
        let found = found.map_err(|_| unknown_zone(zone))?;
        Self::new(per, now, found)
    }

    fn new(per: Per, now: SystemTime, zone: TimeZone) -> Result<Self, LockError> {
        let invalid = |error: jiff::Error| LockError::invalid("time", error.to_string());
        let now = Timestamp::try_from(now).map_err(invalid)?;
        let (name, start, end) = bounds(per, &now.to_zoned_datetime(zone)).map_err(invalid)?;
        let until_end = |from| Duration::try_from(end.duration_since(from)).unwrap_or_default();
        Ok(Self {
            per,
            name,
            length: until_end(start),
            created: (Moment::now(), now),
            rest: until_end(now),
        })
    }

    /// `2027-03-28` for a day, `2027-W12` for a week, and `2027-03` for a month. A minute or an
    /// hour has the name of its start in UTC, such as `2027-03-28T01:00Z`, because local times
    /// repeat.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How much longer a job of this period may start: until half a period after its end. The notes
    /// last longer, which leaves room for clocks that differ.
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

/// The name, the start and the end of the period that contains `now`.
fn bounds(per: Per, now: &ZonedDateTime) -> Result<(String, Timestamp, Timestamp), jiff::Error> {
    let of_clock = |seconds_in: i64, seconds| {
        let passed = SignedDuration::new(seconds_in, now.subsec_nanosecond());
        let start = now.timestamp().checked_sub(passed)?;
        let end = start.checked_add(SignedDuration::from_secs(seconds))?;
        Ok((start.strftime("%Y-%m-%dT%H:%MZ").to_string(), start, end))
    };
    let (today, second) = (now.date(), i64::from(now.second()));
    let (first_day, length, format) = match per {
        Per::Minute => return of_clock(second, 60),
        Per::Hour => {
            let minutes = i64::from(now.minute()).saturating_mul(60);
            return of_clock(minutes.saturating_add(second), 3600);
        }
        Per::Day => (today, 1.day(), "%Y-%m-%d"),
        Per::Week => {
            let passed = today.weekday().to_monday_zero_offset().days();
            (today.checked_sub(passed)?, 1.week(), "%G-W%V")
        }
        Per::Month => (today.first_of_month(), 1.month(), "%Y-%m"),
    };
    let midnight = |day: jiff::civil::Date| now.time_zone().to_timestamp(day.into());
    Ok((
        first_day.strftime(format).to_string(),
        midnight(first_day)?,
        midnight(first_day.checked_add(length)?)?,
    ))
}

#[allow(
    clippy::disallowed_methods,
    reason = "it names a period, and no deadline"
)]
fn wall_clock() -> SystemTime {
    SystemTime::now()
}

fn unknown_zone(name: &str) -> LockError {
    let advice = format!(
        "{name:?} is unknown; use a name such as Europe/Berlin or UTC, and install the system's \
         time zones (tzdata)"
    );
    LockError::invalid("time zone", advice)
}
