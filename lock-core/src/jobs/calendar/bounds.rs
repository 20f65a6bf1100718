//! The name of a period, and its first and last instant. This module reads no clock.
//!
//! The name follows from the local time, and is a stored format. The bounds contain each instant
//! with that name. Where the clock is set back across the end of a period, as on the Chatham
//! Islands, the name recurs for a few minutes, and the period ends after those.

use std::time::Duration;

use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Error, SignedDuration, Timestamp, ToSpan as _};

use super::per::Per;

/// One period in one time zone.
#[derive(Debug, Clone)]
pub(crate) struct Bounds {
    pub(crate) per: Per,
    pub(crate) name: String,
    start: Timestamp,
    pub(crate) end: Timestamp,
    /// `None` for periods of up to an hour, which keep their length when the clock changes.
    local_start: Option<DateTime>,
    zone: TimeZone,
}

impl Bounds {
    /// The period that contains `time`.
    pub(crate) fn around(per: Per, time: Timestamp, zone: TimeZone) -> Result<Self, Error> {
        let now = zone.to_datetime(time);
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
                let start =
                    time.checked_sub(SignedDuration::new(seconds, now.subsec_nanosecond()))?;
                return Ok(Self {
                    per,
                    name: start.strftime("%Y-%m-%dT%H:%MZ").to_string(),
                    start,
                    end: start.checked_add(SignedDuration::from_mins(minutes))?,
                    local_start: None,
                    zone,
                });
            }
        };
        let last_second = start.checked_add(length)?.checked_sub(1.second())?;
        let end = zone
            .to_ambiguous_timestamp(last_second)
            .later()?
            .checked_add(1.second())?;
        Ok(Self {
            per,
            name: start.strftime(format).to_string(),
            start: jump_over(&zone, start).unwrap_or(zone.to_timestamp(start)?),
            end: jump_over(&zone, last_second).unwrap_or(end),
            local_start: Some(start),
            zone,
        })
    }

    pub(crate) fn previous(&self) -> Result<Self, Error> {
        Self::around(
            self.per,
            self.start.checked_sub(1.second())?,
            self.zone.clone(),
        )
    }

    pub(crate) fn next(&self) -> Result<Self, Error> {
        Self::around(self.per, self.end, self.zone.clone())
    }

    pub(crate) fn length(&self) -> Duration {
        between(self.start, self.end)
    }

    /// When the local clock is `offset` past the start. A time that the clock skips comes later by
    /// the length of the jump, and a time that it repeats is the first one.
    pub(crate) fn at_offset(&self, offset: Duration) -> Result<Timestamp, Error> {
        match self.local_start {
            Some(start) if !offset.is_zero() => self.zone.to_timestamp(start.checked_add(offset)?),
            _ => self.start.checked_add(offset),
        }
    }
}

/// The instant at which the clock skips the `local` time, if it does.
fn jump_over(zone: &TimeZone, local: DateTime) -> Option<Timestamp> {
    let time = zone.to_ambiguous_timestamp(local);
    let AmbiguousOffset::Gap { .. } = time.offset() else {
        return None;
    };
    Some(zone.following(time.earlier().ok()?).next()?.timestamp())
}

/// Zero if `to` is before `from`.
pub(crate) fn between(from: Timestamp, to: Timestamp) -> Duration {
    Duration::try_from(to.duration_since(from)).unwrap_or_default()
}
