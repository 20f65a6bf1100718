//! Arithmetic on durations that never panics.

use std::time::Duration;

/// `duration` divided by `parts`; zero if `parts` is zero. Cheap if `parts` is a constant.
#[inline]
pub(crate) fn divide(duration: Duration, parts: u32) -> Duration {
    duration.checked_div(parts).unwrap_or_default()
}

/// `duration` times `factor`, which is limited to the range from 0 to 1.
pub(crate) fn scale(duration: Duration, factor: f64) -> Duration {
    let seconds = duration.as_secs_f64() * factor.clamp(0.0, 1.0);
    Duration::try_from_secs_f64(seconds).unwrap_or(duration)
}

/// `duration` in nanoseconds, for types that must stay small. It saturates at over 500 years.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
