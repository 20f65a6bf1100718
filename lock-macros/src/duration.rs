//! Parses durations such as `"1m30s"`, with the units of the command `fencelock`.
//!
//! This crate cannot call the parser of lock-core: as a dependency of a macro, lock-core and tokio
//! would be built a second time.

use std::panic::catch_unwind;
use std::time::Duration;

use humantime::DurationError;

const ADVICE: &str = "use numbers with units, such as \"300s\", \"1m30s\", \"12h\" or \"7days\"";

/// Returns the duration, or advice for the compiler message. A number without a unit means seconds.
pub(crate) fn parse(text: &str) -> Result<Duration, &'static str> {
    let is_number = text.chars().all(|c| c.is_ascii_digit() || c == '.');
    let unit = if is_number { "s" } else { "" };
    // humantime panics if the parts add up to exactly 2^64 s. A macro's panics always unwind.
    let parsed = catch_unwind(|| humantime::parse_duration(&format!("{text}{unit}")));
    match parsed {
        // A macro cannot emit a warning, so the ambiguous unit is an error.
        Ok(Ok(_)) if text.contains('M') => {
            Err("`M` means months, and `m` minutes: write \"10min\" or \"10months\"")
        }
        Ok(Ok(_)) if has_space_in_number(text) => {
            Err("a number contains a space: give each number a unit, as in \"1h30m\"")
        }
        Ok(Ok(duration)) => Ok(duration),
        Ok(Err(DurationError::NumberOverflow)) | Err(_) => Err("this duration is too long"),
        Ok(Err(_)) => Err(ADVICE),
    }
}

/// humantime ignores such a space, so `1 30m` would mean 130 minutes.
fn has_space_in_number(text: &str) -> bool {
    let mut numbers = text.split(char::is_alphabetic);
    numbers.any(|number| number.trim().contains(char::is_whitespace))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_numbers_with_units() {
        for (text, millis) in [
            ("0s", 0),
            ("300", 300_000),
            ("0.5", 500),
            ("250ms", 250),
            ("1m30s", 90_000),
            ("5min", 300_000),
            ("21h 46m", 78_360_000),
            ("7d12h", 648_000_000),
            ("2weeks", 1_209_600_000),
            ("1h2m3s4ms", 3_723_004),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused_with_advice() {
        for text in [
            "", "s", "-1s", "5S", "1m30", "PT10M", "00:10:00", "\u{661}s", "forever",
        ] {
            assert_eq!(parse(text), Err(ADVICE), "{text}");
        }
        for (text, advice) in [
            ("18446744073709551616s", "long"),
            ("18446744073709551615h", "long"),
            ("18446744073709551615s 1000ms", "long"),
            ("10M", "months"),
            ("1 30m", "space"),
        ] {
            assert!(parse(text).is_err_and(|it| it.contains(advice)), "{text}");
        }
    }
}
