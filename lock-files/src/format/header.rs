//! The first line of a file. It fits into one sector, so the disk writes all of it or nothing.

use std::fmt::Write as _;
use std::time::Duration;

use crate::clock::{Reading, WALL_CLOCK, hash};

const NAME: &str = "fencelock ";
const NAME_AND_FORMAT: &str = "fencelock 1 ";

/// The length without the header's checksum: seven numbers, each with a space after it.
const CHECKED: usize = NAME_AND_FORMAT.len() + 7 * 17;

/// The length with the checksum and the line end.
const LENGTH: usize = CHECKED + 17;

pub(super) struct Header {
    pub(super) clock_id: u64,
    /// The clock and the wall clock at the write.
    pub(super) clock: u64,
    pub(super) wall: u64,
    /// The expiry time of the entry that lasts longest.
    pub(super) latest_end: u64,
    pub(super) last_token: u64,
}

impl Header {
    /// The whole file, which ends with `body`.
    pub(super) fn followed_by(&self, body: &str) -> String {
        let mut text = String::with_capacity(LENGTH.saturating_add(body.len()));
        text.push_str(NAME_AND_FORMAT);
        let times = [self.clock_id, self.clock, self.wall, self.latest_end];
        let others = [self.last_token, body.len() as u64, hash(body.as_bytes())];
        for number in times.iter().chain(&others) {
            let _ = write!(text, "{number:016x} ");
        }
        let checksum = hash(text.as_bytes());
        let _ = write!(text, "{checksum:016x}\n{body}");
        text
    }

    /// The header of a file, and its body if that is intact. The error describes the file.
    pub(super) fn parse(bytes: &[u8]) -> Result<(Self, Option<&str>), &'static str> {
        if bytes.starts_with(NAME_AND_FORMAT.as_bytes()) {
            return Self::parse_format_1(bytes).ok_or("a lock file with a damaged first line");
        }
        Err(match bytes.strip_prefix(NAME.as_bytes()) {
            Some([b'1'..=b'9', _, ..]) => "a lock file of a later version of fencelock",
            _ => "a file of another program",
        })
    }

    fn parse_format_1(bytes: &[u8]) -> Option<(Self, Option<&str>)> {
        let (line, rest) = bytes.split_at_checked(LENGTH)?;
        let numbers = str::from_utf8(line.get(NAME_AND_FORMAT.len()..)?).ok()?;
        let mut numbers = numbers.split_ascii_whitespace();
        let mut next = || u64::from_str_radix(numbers.next()?, 16).ok();
        let header = Self {
            clock_id: next()?,
            clock: next()?,
            wall: next()?,
            latest_end: next()?,
            last_token: next()?,
        };
        let (length, checksum) = (usize::try_from(next()?).ok()?, next()?);
        if next()? != hash(line.get(..CHECKED)?) {
            return None;
        }
        let body = rest.get(..length).filter(|body| hash(body) == checksum);
        Some((header, body.and_then(|body| str::from_utf8(body).ok())))
    }

    /// Whether the times in the file are those of the reader's clock.
    pub(super) const fn is_on_clock_of(&self, now: &Reading) -> bool {
        self.clock_id == now.clock_id && (self.clock_id != WALL_CLOCK || self.clock <= now.clock)
    }

    /// The time until `end`. If the file was written on another clock, the time since the write
    /// comes from the wall clock, and is never negative.
    pub(super) const fn time_until(&self, end: u64, now: &Reading) -> Duration {
        if self.is_on_clock_of(now) {
            return Duration::from_nanos(end.saturating_sub(now.clock));
        }
        let passed = now.wall_before.saturating_sub(self.wall);
        Duration::from_nanos(end.saturating_sub(self.clock).saturating_sub(passed))
    }
}
