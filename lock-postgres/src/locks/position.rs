//! A poller's position in the queue, and the delays that follow from it (see `polling.rs`).

use std::time::Duration;

use lock_core::Holder;

use super::Found;
use super::attempts::RECHECK;
use crate::row::Row;

/// A lock is *hot* while its turns are shorter than this.
const HOT_TURN: Duration = Duration::from_millis(25);

/// The longest turn that a poller expects of each earlier waiter. The estimate is far too long
/// after a long hold, and the lock would stay free while the poller sleeps.
const MAX_TURN: Duration = Duration::from_millis(32);

/// The result of a poll.
#[cfg_attr(test, derive(Default))]
pub(super) struct Position {
    pub(super) holder: Holder,
    /// Whether an attempt could acquire the lock, or report a transaction that blocks it.
    pub(super) has_room_or_is_stalled: bool,
    /// The number of earlier waiters.
    pub(super) ahead: u32,
    /// The total number of waiters.
    length: u32,
    /// The time until the poller's place expires. Zero if it is not in the queue.
    remaining: Duration,
    /// How long the first waiter has waited.
    longest_wait: Duration,
    /// The time since the lock was last granted, or since it became free.
    unchanged_for: Duration,
    /// The average length of the turns since the poller's first poll, once a whole one has passed.
    pub(super) measured_turn: Option<Duration>,
}

impl Position {
    pub(super) fn read(row: &Row) -> Self {
        let count = |column| u32::try_from(row.unsigned(column)).unwrap_or(u32::MAX);
        let time = |column| Duration::from_micros(row.unsigned(column));
        // After the clock was set back, tokens are ahead of it, and cannot serve as timestamps.
        let has_grant_time = row.number(9).is_some_and(|time| time >= 0);
        Self {
            holder: Found::read(row).holder().unwrap_or_default(),
            has_room_or_is_stalled: row.is_true(4),
            ahead: count(5),
            length: count(6),
            remaining: time(7),
            longest_wait: time(8),
            unchanged_for: if has_grant_time { time(9) } else { time(8) },
            measured_turn: None,
        }
    }

    /// The time that each earlier waiter probably needs.
    fn turn(&self) -> Duration {
        // Little's law: during the wait of its first waiter, a steady queue is served once. That
        // estimate is too long while the queue shrinks.
        let steady = divide(self.longest_wait, self.length);
        let turn = steady.min(self.measured_turn.unwrap_or(steady));
        turn.clamp(RECHECK.0, MAX_TURN)
    }

    /// Only a measurement shows that turns are short, because every hold looks short at its start.
    fn is_hot(&self) -> bool {
        self.unchanged_for < HOT_TURN && self.measured_turn.is_some_and(|turn| turn < HOT_TURN)
    }

    /// The delay until the next poll: half of the time that the earlier waiters probably need.
    /// Unless the lock is hot, a quarter of a hold is added, so the lock stays free for about that
    /// long at most.
    pub(super) fn pause(&self) -> Duration {
        let until_first = divide(self.turn().saturating_mul(self.ahead), 2);
        if self.is_hot() {
            // The timer and the poll itself take about this long.
            return until_first.saturating_sub(RECHECK.0);
        }
        let hold = self.unchanged_for.max(self.turn());
        until_first.saturating_add(divide(hold, 4))
    }

    /// For how long the short attempt of an exclusive waiter is likely to succeed. It is zero
    /// unless the lock was just released, or the waiter's turn would begin before its next poll.
    pub(super) fn time_to_take(&self) -> Duration {
        if !self.has_room_or_is_stalled && !self.pause().is_zero() {
            return Duration::ZERO;
        }
        // Only the general statement replaces an expired entry.
        let until_expiry = self.holder.remaining.unwrap_or(Duration::MAX);
        HOT_TURN
            .saturating_sub(self.unchanged_for)
            .min(until_expiry)
    }

    /// The time until the general statement is needed. It refreshes a place once per maximum retry
    /// delay, because the rest of `max_silence` is reserved for the latency to the server.
    pub(super) fn until_write(&self, max_silence: Duration) -> Duration {
        if self.has_room_or_is_stalled || self.remaining.is_zero() {
            return Duration::ZERO;
        }
        let since_write = max_silence.saturating_sub(self.remaining);
        RECHECK.1.saturating_sub(since_write)
    }
}

fn divide(time: Duration, by: u32) -> Duration {
    time.checked_div(by).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A queue of 64 waiters that each hold the lock for `hold`, at the end of a hold.
    fn steady(hold: Duration, ahead: u32) -> Position {
        Position {
            ahead,
            length: 64,
            longest_wait: hold.saturating_mul(64),
            unchanged_for: hold,
            measured_turn: Some(hold),
            ..Position::default()
        }
    }

    #[test]
    fn a_poller_is_late_for_its_turn_by_at_most_a_quarter_of_a_hold() {
        for hold in [2 * MS, 10 * MS, 40 * MS, 1000 * MS] {
            for ahead in 0..64 {
                let pause = steady(hold, ahead).pause();
                assert!(pause <= hold * ahead + hold / 4, "{hold:?} {ahead}");
            }
        }
    }

    #[test]
    fn a_long_queue_polls_a_few_times_for_each_turn() {
        for hold in [2 * MS, 10 * MS, 40 * MS] {
            let pauses = (0..64).map(|ahead| steady(hold, ahead).pause());
            let pauses = pauses.filter(|pause| !pause.is_zero());
            let polls: f64 = pauses
                .map(|pause| hold.div_duration_f64(pause.max(RECHECK.0)))
                .sum();
            assert!(polls < 16.0, "{polls} for {hold:?}");
        }
    }

    #[test]
    fn short_holds_after_a_long_one_end_the_long_pauses() {
        let position = Position {
            unchanged_for: MS,
            ..steady(60_000 * MS, 3)
        };
        assert!(position.pause() < 100 * MS);
    }

    #[test]
    fn only_the_front_of_a_hot_queue_repeats_its_attempt() {
        for (hold, expected) in [(0, 3), (5, 1), (24, 1), (25, 0), (60_000, 0)] {
            let repeats = |ahead: &u32| !steady(hold * MS, *ahead).time_to_take().is_zero();
            assert_eq!((0..64).filter(repeats).count(), expected, "{hold} ms");
        }
    }

    #[test]
    fn the_start_of_a_hold_that_may_be_long_causes_no_repetition() {
        for measured_turn in [None, Some(30 * MS)] {
            let position = Position {
                measured_turn,
                ..steady(MS, 0)
            };
            assert_eq!(position.time_to_take(), Duration::ZERO);
        }
    }

    #[test]
    fn a_stalled_lock_gets_no_short_attempt() {
        let position = Position {
            has_room_or_is_stalled: true,
            ..steady(1000 * MS, 0)
        };
        assert_eq!(position.time_to_take(), Duration::ZERO);
    }

    #[test]
    fn the_last_poller_of_a_draining_queue_does_not_miss_its_turn() {
        let hold = 5 * MS;
        for ahead in 0..64 {
            let position = Position {
                length: ahead + 1,
                ..steady(hold, ahead)
            };
            assert!(position.pause() <= hold * ahead, "{ahead}");
        }
    }

    #[test]
    fn a_place_is_written_once_a_second() {
        for (remaining, until_write) in [(3000, 1000), (2100, 100), (1900, 0), (0, 0)] {
            let position = Position {
                remaining: remaining * MS,
                ..Position::default()
            };
            assert_eq!(position.until_write(3000 * MS), until_write * MS);
        }
    }
}
