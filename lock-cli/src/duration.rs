//! Human-readable durations.

use std::time::Duration;

/// Formats a duration in its two largest units, rounded down: `3d 2h`, `21h 46m`, `1m 5s`, `29.8s`,
/// `250ms`. The smaller unit is omitted if it is zero.
pub(crate) fn for_people(time: Duration) -> String {
    let (seconds, milliseconds) = (time.as_secs(), time.subsec_millis());
    let (large, small) = match seconds {
        0 => return format!("{milliseconds}ms"),
        1..60 if milliseconds < 100 => return format!("{seconds}s"),
        1..60 => return format!("{seconds}.{}s", milliseconds / 100),
        60..3600 => ((seconds / 60, 'm'), (seconds % 60, 's')),
        3600..86_400 => ((seconds / 3600, 'h'), (seconds % 3600 / 60, 'm')),
        _ => ((seconds / 86_400, 'd'), (seconds % 86_400 / 3600, 'h')),
    };
    match (large, small) {
        ((count, unit), (0, _)) => format!("{count}{unit}"),
        ((count, unit), (rest, small_unit)) => format!("{count}{unit} {rest}{small_unit}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_printed_in_its_two_largest_units() {
        for (milliseconds, text) in [
            (0, "0ms"),
            (999, "999ms"),
            (1000, "1s"),
            (29_870, "29.8s"),
            (59_999, "59.9s"),
            (60_000, "1m"),
            (65_000, "1m 5s"),
            (3_599_999, "59m 59s"),
            (78_390_000, "21h 46m"),
            (86_400_000, "1d"),
            (266_500_000, "3d 2h"),
        ] {
            assert_eq!(for_people(Duration::from_millis(milliseconds)), text);
        }
    }
}
