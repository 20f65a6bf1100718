//! When a repeated job may start.
//!
//! Each period has one start window, which opens within the period. It closes at most half a period
//! after the period's end, and no later than the next window opens. The entry that records a
//! success lasts for a whole period after the period's end, so a replica still finds that entry if
//! its clock is behind by less than half a period.

use std::ops::Range;
use std::time::Duration;

use jiff::{Timestamp, ToSpan as _};

use super::bounds::{Bounds, between};
use super::per::Per;
use super::period::{Period, invalid};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::types::error::LockError;

/// The options of a job. Both count from the beginning of a period, on the local clock.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StartTimes {
    pub(crate) offset: Duration,
    /// `None` means the end of the period.
    pub(crate) latest: Option<Duration>,
}

/// The window of one period, by one reading of the wall clock.
pub(crate) struct StartWindow {
    pub(crate) period: Period,
    pub(crate) opens: Deadline,
    pub(crate) closes: Deadline,
}

impl StartWindow {
    pub(crate) fn is_open(&self) -> bool {
        let now = Moment::now();
        self.opens.left(&now).is_zero() && !self.closes.left(&now).is_zero()
    }
}

impl StartTimes {
    /// The window of the period before `present` if that is still open, and otherwise that of
    /// `present`.
    pub(crate) fn window(self, present: Period) -> Result<StartWindow, LockError> {
        self.check(present.bounds.per)?;
        let (moment, now) = present.created;
        let (bounds, range) = self.choose(&present.bounds, now).map_err(invalid)?;
        Ok(StartWindow {
            period: present.with_bounds(bounds),
            opens: moment.after(between(now, range.start)),
            closes: moment.after(between(now, range.end)),
        })
    }

    fn check(self, per: Per) -> Result<(), LockError> {
        let (offset, shortest) = (self.offset, per.shortest());
        if offset >= shortest {
            let advice =
                format!("use less than {shortest:?}, so that this time falls within every period");
            return Err(LockError::invalid("offset", advice));
        }
        let most = shortest.saturating_add(offset.min(divide(shortest, 2)));
        if self.latest.is_some_and(|it| it <= offset || it > most) {
            let advice = format!(
                "it counts from the beginning of the period, as the offset does; use more than \
                 {offset:?} and at most {most:?}"
            );
            return Err(LockError::invalid("latest start", advice));
        }
        Ok(())
    }

    fn choose(
        self,
        present: &Bounds,
        now: Timestamp,
    ) -> Result<(Bounds, Range<Timestamp>), jiff::Error> {
        if self.latest.is_some() {
            let previous = present.previous()?;
            let range = self.range(&previous)?;
            if range.contains(&now) {
                return Ok((previous, range));
            }
        }
        Ok((present.clone(), self.range(present)?))
    }

    fn range(self, period: &Bounds) -> Result<Range<Timestamp>, jiff::Error> {
        let opens = self.opens(period)?;
        let Some(latest) = self.latest else {
            return Ok(opens..period.end);
        };
        let mut closes = period.at_offset(latest)?;
        // The clock skipped the time of the offset, which moved the start past the latest start.
        if closes <= opens {
            closes = opens.checked_add(latest.saturating_sub(self.offset))?;
        }
        let limit = period.end.checked_add(divide(period.length(), 2))?;
        let next = self.opens(&period.next()?)?;
        Ok(opens..closes.min(limit).min(next.max(period.end)))
    }

    fn opens(self, period: &Bounds) -> Result<Timestamp, jiff::Error> {
        match period.at_offset(self.offset)? {
            due if due < period.end => Ok(due),
            // The beginning of daylight saving time can skip the last hour of a period.
            _ => period.end.checked_sub(1.minute()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashSet};

    use jiff::tz::TimeZone;

    use super::*;

    /// One example of each way in which a zone changes its clock in 2027.
    fn changes() -> Vec<(TimeZone, Timestamp)> {
        let year: Timestamp = "2027-01-01T00:00Z".parse().unwrap();
        let (mut seen, mut changes) = (HashSet::new(), Vec::new());
        // Chatham and Troll, for a system without a database.
        let rare = [
            "<+1245>-12:45<+1345>,M9.5.0/2:45,M4.1.0/3:45",
            "<+00>0<+02>-2,M3.5.0/1,M10.5.0/3",
        ];
        let all = jiff::tz::db()
            .available()
            .flat_map(|name| TimeZone::get(name.as_str()));
        for zone in all.chain(rare.map(|it| TimeZone::posix(it).unwrap())) {
            for time in zone.following(year).take(2).map(|it| it.timestamp()) {
                if seen.insert([time - 1.second(), time].map(|it| zone.to_datetime(it).time())) {
                    changes.push((zone.clone(), time));
                }
            }
        }
        changes
    }

    #[test]
    fn in_every_zone_each_period_ends_after_the_present_and_has_an_open_window() {
        let mut random = fastrand::Rng::with_seed(lock_testkit::seed());
        for (zone, change) in changes() {
            for per in [
                Per::Minutes30,
                Per::Hours2,
                Per::Hours3,
                Per::Hours4,
                Per::Day,
            ] {
                let (length, step) = (per.shortest(), per.shortest() / 6);
                let offset = step * random.u32(..6);
                let latest = (offset + step * random.u32(1..=6)).min(length * 3 / 2);
                for (offset, latest) in [(step * 5, None), (offset, Some(latest))] {
                    assert_windows(StartTimes { offset, latest }, per, &zone, change);
                }
            }
        }
    }

    fn assert_windows(times: StartTimes, per: Per, zone: &TimeZone, change: Timestamp) {
        times.check(per).unwrap();
        let (length, context) = (
            per.shortest(),
            format!("{times:?}, {per}, {zone:?}, {change}"),
        );
        let (mut near, mut opened) = (BTreeSet::new(), BTreeSet::new());
        // Each step is in the last minute of a period, or of a part of it.
        let step = Duration::from_secs(if per == Per::Day { 900 } else { 300 });
        let mut now = change - 2 * length - 30.seconds();
        while now < change + 3 * length {
            let present = Bounds::around(per, now, zone.clone()).unwrap();
            assert!(present.end > now, "{now}: {context}");
            let (period, range) = times.choose(&present, now).unwrap();
            assert!(
                range.end <= period.end + period.length() / 2,
                "{now}: {context}"
            );
            opened.extend(range.contains(&now).then_some(period.name));
            near.extend(
                (change - length / 2..change + length)
                    .contains(&now)
                    .then_some(present.name),
            );
            now += step;
        }
        assert!(near.is_subset(&opened), "{near:?}, {opened:?}: {context}");
    }
}
