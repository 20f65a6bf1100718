//! Numbers as arguments of commands.

use std::borrow::Cow;
use std::time::Duration;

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
