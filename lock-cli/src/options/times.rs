//! Parses the durations and periods of the command line.

use std::ffi::OsStr;
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::ContextKind;
use clap::{Arg, Command};
use fencelock::Per;
use fencelock::backend::kit::{InvalidDuration, parse_duration};

const EXAMPLES: &str =
    "use seconds, such as 90, or numbers with units, such as 10m, 1h30m or 7days";

const WORDS: [&str; 5] = ["minute", "hour", "day", "week", "month"];

/// Parses a duration. A number without a unit means seconds, as in flock(1).
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    parse(text).map_err(|error| match error {
        InvalidDuration::Malformed => EXAMPLES.to_owned(),
        _ => error.to_string(),
    })
}

fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    let text = text.trim();
    let is_number = text.chars().all(|c| c.is_ascii_digit() || c == '.');
    let unit = if is_number { "s" } else { "" };
    parse_duration(&format!("{text}{unit}"))
}

pub(crate) fn wait(text: &str) -> Result<Duration, String> {
    if text.trim().eq_ignore_ascii_case("forever") {
        return Ok(Duration::MAX);
    }
    duration(text).map_err(|advice| format!("{advice}; or use forever"))
}

/// Parses a ttl, which must be long enough to terminate a command before the deadline.
pub(crate) fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = duration(text)?;
    if ttl < Duration::from_secs(1) || ttl > fencelock::MAX_TTL {
        return Err("the ttl must be 1s to 24h".into());
    }
    Ok(ttl)
}

/// Parses `--standby-interval`, which has the same range as in the library.
pub(crate) fn standby_interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text)?;
    if interval < Duration::from_secs(1) || interval > fencelock::MAX_TTL {
        return Err("the standby interval must be 1s to 24h".into());
    }
    Ok(interval)
}

/// Parses a period, which is a duration or a word.
fn period(text: &str) -> Result<Per, String> {
    let per = match parse(text) {
        Ok(length) => Per::try_from(length),
        Err(InvalidDuration::Malformed | InvalidDuration::TooLong) => text.parse(),
        Err(ambiguous) => return Err(ambiguous.to_string()),
    };
    per.map_err(|error| error.to_string())
}

/// Parses the period of `--once-per`, and offers the period names to shell completion.
#[derive(Clone)]
pub(crate) struct PerParser;

impl TypedValueParser for PerParser {
    type Value = Per;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Per, clap::Error> {
        period.parse_ref(command, argument, value).map_err(|error| {
            let of_word = PossibleValuesParser::new(WORDS).parse_ref(command, argument, value);
            let is_typo = |it: &clap::Error| it.get(ContextKind::SuggestedValue).is_some();
            let is_word = !value.as_encoded_bytes().iter().any(u8::is_ascii_digit);
            of_word
                .err()
                .filter(|it| is_word && is_typo(it))
                .unwrap_or(error)
        })
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(WORDS.into_iter().map(PossibleValue::new)))
    }
}

pub(crate) fn divide(whole: Duration, by: u32) -> Duration {
    whole.checked_div(by).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_alone_is_seconds() {
        for (text, millis) in [("90", 90_000), ("0.5", 500), ("0", 0), (" 2\r", 2000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        assert_eq!(duration("21h 46m"), Ok(Duration::from_secs(78_360)));
    }

    #[test]
    fn only_a_wait_can_last_for_ever() {
        assert_eq!(wait("forever"), Ok(Duration::MAX));
        assert!(duration("forever").is_err());
    }

    #[test]
    fn an_error_shows_examples() {
        for text in ["", "PT10M", "00:10:00", "-1", "1m30", "ten"] {
            assert_eq!(duration(text), Err(EXAMPLES.to_owned()), "{text}");
        }
    }

    #[test]
    fn a_damaged_duration_is_rejected_or_is_that_of_humantime() {
        assert!(duration("18446744073709551615s 1000ms").is_err());
        for text in ["1h 30m", "0.5s", "7days12h"]
            .into_iter()
            .flat_map(lock_testkit::seeded_mutations)
        {
            if let Ok(time) = duration(&text)
                && text.contains(char::is_alphabetic)
            {
                assert_eq!(humantime::parse_duration(text.trim()), Ok(time), "{text:?}");
            }
        }
    }
}
