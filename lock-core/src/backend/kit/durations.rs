//! Parses the durations in URLs and on the command line.

use std::time::Duration;

use humantime::DurationError;

/// Why a text is not a duration. No message quotes the text, which may be a misplaced secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    /// The text does not consist of numbers with units.
    #[error("use numbers with units, such as 10m, 1h30m or 7days")]
    Malformed,
    /// The duration overflows.
    #[error("this duration is too long")]
    TooLong,
    /// humantime reads `2M` as two months.
    #[error("M is ambiguous: write m for minutes, or spell out months")]
    AmbiguousUnit,
    /// humantime reads `1 30m` as 130 minutes.
    #[error("a number contains a space: give each number a unit, as in 1h30m")]
    SpaceInNumber,
}

/// Parses a duration such as `1h30m`. Only `0` needs no unit.
///
/// # Errors
///
/// If the text is no duration, or is ambiguous.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidDuration> {
    let duration = parse_without_overflow(text).map_err(|error| match error {
        DurationError::NumberOverflow => InvalidDuration::TooLong,
        _ => InvalidDuration::Malformed,
    })?;
    if text.contains('M') {
        return Err(InvalidDuration::AmbiguousUnit);
    }
    let mut numbers = text.split(char::is_alphabetic);
    if numbers.any(|number| number.trim().contains(char::is_whitespace)) {
        return Err(InvalidDuration::SpaceInNumber);
    }
    Ok(duration)
}

/// Checks the sum of the parts first, because humantime panics if it is exactly 2^64 s.
fn parse_without_overflow(whole: &str) -> Result<Duration, DurationError> {
    let mut text = whole;
    let mut sum = Duration::ZERO;
    loop {
        let rest = text.trim_start_matches(|c: char| !c.is_alphabetic());
        let rest = rest.trim_start_matches(char::is_alphabetic);
        let part = humantime::parse_duration(text.trim_suffix(rest))?;
        sum = sum.checked_add(part).ok_or(DurationError::NumberOverflow)?;
        if rest.trim().is_empty() {
            return humantime::parse_duration(whole);
        }
        text = rest;
    }
}
