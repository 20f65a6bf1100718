//! The marker of the recovery pause: the row that says which server was used when. This module
//! does no I/O.
//!
//! A replica gets the row from its primary. So after a promotion, the row names another server than
//! the one that has it.

use std::fmt;
use std::time::Duration;

use lock_core::backend::kit::{RecoveryPause, ServerHistory};

/// A use is written only if it is this much later than the recorded one. So most inspections only
/// read, and clients rarely compete for the row.
const PRECISION: Duration = Duration::from_secs(RecoveryPause::REFRESH_INTERVAL.as_secs() / 2);

/// The content of the row. All times count from 1970, on the server's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Marker {
    pub(crate) server_id: u32,
    first_seen: Duration,
    /// The column `written`.
    last_use: Duration,
    /// The last known use of another server.
    previous_use: Option<Duration>,
}

/// What an inspection adds to the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Nothing,
    /// Only a later use, which matters after the next failover.
    LastUse,
    /// A fact from which other clients must learn of the present pause.
    Pause,
}

impl Marker {
    /// Returns `None` if `record` has an unknown format.
    pub(crate) fn parse(record: &str, written: Duration) -> Option<Self> {
        let mut fields = record.strip_prefix("1 ")?.split(' ');
        let server_id = fields.next()?.parse().ok()?;
        let mut time = || fields.next()?.parse().ok().map(Duration::from_micros);
        Some(Self {
            server_id,
            first_seen: time()?,
            last_use: written,
            previous_use: Some(time()?).filter(|time| !time.is_zero()),
        })
    }

    /// Returns the marker after a use of `server_id` at `now`. If the client has used another
    /// server before, `reported_use` is the time of that use.
    pub(crate) fn after_use(
        stored: Option<Self>,
        server_id: u32,
        now: Duration,
        reported_use: Option<Duration>,
    ) -> Self {
        let new = Self {
            server_id,
            first_seen: now,
            last_use: now,
            previous_use: None,
        };
        // Another server's clock may be ahead, and this one's may have been set back.
        let mut marker = match stored {
            Some(stored) if stored.server_id == server_id => Self {
                first_seen: stored.first_seen.min(now),
                last_use: now,
                ..stored
            },
            Some(other) => Self {
                previous_use: Some(other.last_use.min(now)),
                ..new
            },
            None => new,
        };
        // A former primary has taken over again, without the changes of its successor.
        if reported_use > Some(marker.first_seen) {
            marker.first_seen = now;
        }
        marker.previous_use = marker.previous_use.max(reported_use);
        marker
    }

    /// What this marker adds to the `stored` one.
    pub(crate) fn change_from(&self, stored: Option<Self>) -> Change {
        let Some(stored) = stored else {
            return self.previous_use.map_or(Change::LastUse, |_| Change::Pause);
        };
        let is_later = |time: Duration, known: Duration| time.saturating_sub(known) >= PRECISION;
        let [previous_use, known_previous_use] =
            [*self, stored].map(|marker| marker.previous_use.unwrap_or_default());
        if (self.server_id, self.first_seen) != (stored.server_id, stored.first_seen)
            || is_later(previous_use, known_previous_use)
        {
            Change::Pause
        } else if is_later(self.last_use, stored.last_use) {
            Change::LastUse
        } else {
            Change::Nothing
        }
    }

    /// The facts at the time of the last use.
    pub(crate) fn history(&self) -> ServerHistory {
        let age = |time| self.last_use.saturating_sub(time);
        ServerHistory {
            first_seen: age(self.first_seen),
            previous_use: self.previous_use.map(age),
            restart: None,
            // The server does not date its promotion.
            promotion: self.previous_use.map(|_| Duration::ZERO),
        }
    }
}

/// The text of the column `record`.
impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first_seen = self.first_seen.as_micros();
        let previous_use = self.previous_use.unwrap_or_default().as_micros();
        write!(f, "1 {} {first_seen} {previous_use}", self.server_id)
    }
}

#[cfg(test)]
mod tests {
    use lock_core::backend::Moment;

    use super::*;

    const START: u64 = 1_800_000_000;

    /// The row of one server, and the clients that inspect it. Times are seconds after [`START`].
    #[derive(Default)]
    struct Row(Option<Marker>);

    impl Row {
        /// Returns the seconds that a client waits, and whether it has written the row.
        fn inspect(&mut self, server_id: u32, now: u64, reported_use: Option<u64>) -> (u64, bool) {
            let time = |seconds| Duration::from_secs(START.saturating_add(seconds));
            let marker = Marker::after_use(self.0, server_id, time(now), reported_use.map(time));
            let writes = marker.change_from(self.0) != Change::Nothing;
            if writes {
                self.0 = Marker::parse(&marker.to_string(), time(now));
                assert_eq!(self.0, Some(marker));
            }
            let at = Moment::now();
            let pause = RecoveryPause::default().decide(&marker.history(), &at);
            (
                pause.map_or(0, |pause| pause.end.left(&at).as_secs()),
                writes,
            )
        }
    }

    #[test]
    fn one_server_never_pauses_and_is_rarely_written() {
        let mut row = Row::default();
        let results = [0, 1, 29, 30, 31, 9000].map(|now| row.inspect(1, now, None));
        assert_eq!(results.map(|(wait, _)| wait), [0; 6]);
        let writes = results.map(|(_, writes)| writes);
        assert_eq!(writes, [true, false, false, true, false, true]);
    }

    #[test]
    fn each_change_of_the_server_pauses_once_for_all_clients() {
        let mut row = Row::default();
        row.inspect(1, 0, None);
        for (server_id, start) in [(2, 100), (1, 200)] {
            assert_eq!(row.inspect(server_id, start, None), (30, true));
            let holder = row.inspect(server_id, start + 10, Some(start - 60));
            assert_eq!(holder.0, 20);
            assert_eq!(row.inspect(server_id, start + 30, None).0, 0);
        }
    }

    #[test]
    fn an_old_marker_waits_only_for_reports() {
        let mut row = Row::default();
        row.inspect(1, 0, None);
        assert_eq!(row.inspect(2, 9000, None), (2, true));
        assert_eq!(row.inspect(2, 9001, Some(8990)), (29, true));
        assert_eq!(row.inspect(2, 9002, None), (28, false));
    }

    #[test]
    fn a_report_reveals_a_successor_that_the_row_has_missed() {
        let mut row = Row::default();
        row.inspect(1, 0, None);
        assert_eq!(row.inspect(1, 9000, Some(8990)), (30, true));
        assert_eq!(row.inspect(1, 9001, Some(8980)), (29, false));
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_extend_a_pause() {
        let mut row = Row::default();
        row.inspect(1, 9000, None);
        row.inspect(2, 9001, None);
        assert_eq!(row.inspect(2, 100, None).0, 30);
        assert_eq!(row.inspect(2, 130, None).0, 0);
    }
}
