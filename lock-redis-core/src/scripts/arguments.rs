//! Numbers as arguments of commands.

use std::borrow::Cow;
use std::time::Duration;

/// The holder limit that the scripts use for readers.
const UNLIMITED: u32 = 1_000_000_000;

/// A number as an argument. Most of them are 1, 2 or 3, which need no allocation.
pub(crate) fn argument<N: ToString + PartialEq + From<u8>>(number: N) -> Cow<'static, str> {
    let usual = [(1, "1"), (2, "2"), (3, "3")];
    match usual.iter().find(|(value, _)| number == N::from(*value)) {
        Some((_, text)) => Cow::Borrowed(text),
        None => Cow::Owned(number.to_string()),
    }
}

/// A ttl in whole milliseconds, rounded up and at least one.
pub(crate) fn milliseconds(ttl: Duration) -> String {
    let milliseconds = ttl.as_nanos().div_ceil(1_000_000).max(1);
    i64::try_from(milliseconds).unwrap_or(i64::MAX).to_string()
}

/// The maximum number of concurrent holders, as an argument of the scripts.
pub(crate) fn limit_argument(at_most: u32) -> Cow<'static, str> {
    argument(at_most.min(UNLIMITED))
}

/// The maximum number of concurrent holders, from a reply of the scripts.
pub(crate) fn from_limit(limit: i64) -> Option<u32> {
    match u32::try_from(limit).ok()? {
        0 => None,
        UNLIMITED.. => Some(lock_core::backend::UNLIMITED),
        limit => Some(limit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_is_rounded_up_to_whole_milliseconds() {
        for (nanoseconds, text) in [(0, "1"), (1, "1"), (10_500_000, "11"), (11_000_000, "11")] {
            assert_eq!(milliseconds(Duration::from_nanos(nanoseconds)), text);
        }
        assert_eq!(milliseconds(Duration::MAX), i64::MAX.to_string());
    }
}
