//! The kinds of periods. Their names are part of the *notes*, the store entries that record a job's
//! runs.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::types::error::LockError;

/// A kind of calendar period. Each length has one kind, so `60m`, `1h` and `hour` are equal.
///
/// | Period | Begins | When daylight saving time begins or ends |
/// |---|---|---|
/// | up to an hour | aligned to the full hour, as `*/15` in a crontab | each period has its length, and those of the repeated hour count twice |
/// | several hours | at local midnight, as `0 */6` in a crontab | the day has its usual number of periods, and one of them is an hour shorter or longer |
///
/// ```
/// # use lock_core::{LockError, Per};
/// assert_eq!("15m".parse::<Per>()?, Per::Minutes15);
/// assert_eq!(Per::try_from(std::time::Duration::from_hours(6))?, Per::Hours6);
/// # Ok::<(), LockError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Per {
    /// A minute of the clock.
    Minute,
    /// An hour of the clock.
    Hour,
    /// A day from midnight to midnight, whether it has 23, 24 or 25 hours.
    Day,
    /// A week from Monday to Sunday.
    Week,
    /// A month.
    Month,
    /// 2 minutes.
    Minutes2,
    /// 3 minutes.
    Minutes3,
    /// 4 minutes.
    Minutes4,
    /// 5 minutes.
    Minutes5,
    /// 6 minutes.
    Minutes6,
    /// 10 minutes.
    Minutes10,
    /// 12 minutes.
    Minutes12,
    /// 15 minutes.
    Minutes15,
    /// 20 minutes.
    Minutes20,
    /// 30 minutes.
    Minutes30,
    /// 2 hours.
    Hours2,
    /// 3 hours.
    Hours3,
    /// 4 hours.
    Hours4,
    /// 6 hours.
    Hours6,
    /// 8 hours.
    Hours8,
    /// 12 hours.
    Hours12,
}

/// The periods that can be written as a word. The first word for a period is its display name.
const WORDS: [(Per, &str); 9] = [
    (Per::Minute, "minute"),
    (Per::Hour, "hour"),
    (Per::Day, "day"),
    (Per::Week, "week"),
    (Per::Month, "month"),
    (Per::Hour, "hourly"),
    (Per::Day, "daily"),
    (Per::Week, "weekly"),
    (Per::Month, "monthly"),
];

/// The periods that have a fixed length, in minutes.
const LENGTHS: [(Per, u16); 20] = [
    (Per::Minute, 1),
    (Per::Minutes2, 2),
    (Per::Minutes3, 3),
    (Per::Minutes4, 4),
    (Per::Minutes5, 5),
    (Per::Minutes6, 6),
    (Per::Minutes10, 10),
    (Per::Minutes12, 12),
    (Per::Minutes15, 15),
    (Per::Minutes20, 20),
    (Per::Minutes30, 30),
    (Per::Hour, 60),
    (Per::Hours2, 2 * 60),
    (Per::Hours3, 3 * 60),
    (Per::Hours4, 4 * 60),
    (Per::Hours6, 6 * 60),
    (Per::Hours8, 8 * 60),
    (Per::Hours12, 12 * 60),
    (Per::Day, 24 * 60),
    (Per::Week, 7 * 24 * 60),
];

impl Per {
    /// The length of the shortest period of this kind, on the local clock.
    pub(crate) fn shortest(self) -> Duration {
        let minutes = if self == Self::Month {
            28 * 24 * 60
        } else {
            self.minutes()
        };
        Duration::from_secs(60).saturating_mul(minutes.into())
    }

    /// The length in minutes, or 0 for a month.
    pub(crate) fn minutes(self) -> u16 {
        LENGTHS
            .iter()
            .find(|(per, _)| *per == self)
            .map_or(0, |(_, minutes)| *minutes)
    }
}

impl fmt::Display for Per {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (WORDS.iter().find(|(per, _)| per == self), self.minutes()) {
            (Some((_, word)), _) => f.write_str(word),
            (None, minutes @ ..60) => write!(f, "{minutes}m"),
            (None, minutes) => write!(f, "{}h", minutes / 60),
        }
    }
}

impl TryFrom<Duration> for Per {
    type Error = LockError;

    /// # Errors
    ///
    /// [`LockError::Invalid`] unless `length` is a number of minutes that divides an hour, a number
    /// of hours that divides a day, or a week.
    fn try_from(length: Duration) -> Result<Self, LockError> {
        let of = |minutes: u16| Duration::from_secs(60).saturating_mul(minutes.into());
        let found = LENGTHS
            .into_iter()
            .find(|(_, minutes)| of(*minutes) == length);
        found.map(|(per, _)| per).ok_or_else(no_period)
    }
}

impl FromStr for Per {
    type Err = LockError;

    /// # Errors
    ///
    /// [`LockError::Invalid`] unless the text is `minute`, `hour`, `day`, `week`, `month`,
    /// `hourly`, `daily`, `weekly`, `monthly`, or a length such as `15m`, `6h` or `1w` that
    /// [`try_from`](Self::try_from) accepts.
    fn from_str(text: &str) -> Result<Self, LockError> {
        if let Some((per, _)) = WORDS
            .iter()
            .find(|(_, word)| text.eq_ignore_ascii_case(word))
        {
            return Ok(*per);
        }
        let units = [
            ("m", 60),
            ("min", 60),
            ("h", 3600),
            ("d", 86_400),
            ("w", 604_800),
        ];
        let length = units.into_iter().find_map(|(unit, seconds)| {
            Duration::from_secs(seconds).checked_mul(text.strip_suffix(unit)?.parse().ok()?)
        });
        length.ok_or_else(no_period)?.try_into()
    }
}

fn no_period() -> LockError {
    let advice = "use minute, hour, day, week or month, minutes that divide an hour such as 15m, \
                  or hours that divide a day such as 6h; for another length, use `keep_for` or \
                  `--every`";
    LockError::invalid("period", advice)
}
