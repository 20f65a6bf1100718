//! Waiters that have a place in the queue, but get no wake-ups, as behind a pooler.
//!
//! When such a *poller* is first in the queue, a released lock stays free until its next attempt.
//! So it polls more often as it moves to the front.
//!
//! A poll only reads the row (`poll.sql`), so it delays neither the holder's renewals nor its
//! release. The poller then sends the general attempt statement (`general.rs`) if the lock has room
//! for it, or if its place in the queue must be kept alive. A poller therefore writes the row about
//! as often as a waiter that is woken.

use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::kit::lock;
use lock_core::backend::{AcquireRequest, Attempt, BackendError, Busy, Moment};

use super::attempts::{Queueing, RECHECK};
use super::{Found, Store};
use crate::driver::Row;
use crate::statement;
use crate::statement::Argument::Number;

/// The longest turn that a poller expects of each earlier waiter. The estimate is far too long
/// after a long hold, and the lock would stay free while the poller sleeps.
const MAX_TURN: Duration = Duration::from_millis(32);

/// The result of a poll.
#[cfg_attr(test, derive(Default))]
struct Position {
    holder: Holder,
    /// Only the general statement can grant the lock, or report a transaction that blocks it.
    has_room_or_is_stalled: bool,
    /// The number of earlier waiters.
    ahead: u32,
    /// The total number of waiters.
    length: u32,
    /// The time until the poller's place expires. Zero if it is not in the queue.
    remaining: Duration,
    /// How long the first waiter has waited.
    longest_wait: Duration,
    /// The time since the lock was last granted, or since it became free.
    unchanged_for: Duration,
}

impl Position {
    fn read(row: &Row) -> Self {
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
        }
    }

    /// The delay until the next poll: half of the time that the earlier waiters probably need, plus
    /// a quarter of a hold. So the lock stays free for about a quarter of a hold at most.
    fn pause(&self) -> Duration {
        let divide = |time: Duration, by| time.checked_div(by).unwrap_or_default();
        // Little's law: during the wait of its first waiter, a steady queue is served once.
        let turn = divide(self.longest_wait, self.length).clamp(RECHECK.0, MAX_TURN);
        let until_first = divide(turn.saturating_mul(self.ahead), 2);
        let part_of_hold = divide(self.unchanged_for.max(turn), 4);
        until_first.saturating_add(part_of_hold)
    }

    /// The time until the general statement is needed. It refreshes a place once per maximum retry
    /// delay, because the rest of `max_silence` is reserved for the latency to the server.
    fn until_write(&self, max_silence: Duration) -> Duration {
        if self.has_room_or_is_stalled || self.remaining.is_zero() {
            return Duration::ZERO;
        }
        let since_write = max_silence.saturating_sub(self.remaining);
        RECHECK.1.saturating_sub(since_write)
    }
}

/// When a poller retries if the lock is busy, and whether it is first in the queue.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    pause: Duration,
    is_first: bool,
}

impl Pace {
    fn apply(self, mut busy: Busy) -> Attempt {
        let latest = busy.recheck.unwrap_or(RECHECK.1);
        busy.recheck = Some(self.pause.min(latest).max(RECHECK.0));
        // Only a process that ignores the queue can overtake the first waiter. It would do so each
        // time, unless that waiter claims its turn.
        busy.is_queued = !self.is_first;
        Attempt::Busy(busy)
    }
}

impl Store {
    /// The attempt of a poller that has the place `place`.
    pub(super) async fn poll(
        &self,
        request: &AcquireRequest<'_>,
        place: i64,
        queueing: Queueing,
    ) -> Result<Attempt, BackendError> {
        let due = lock(&self.due_writes).get(&place).copied();
        if let Some(pace) = due {
            return self.write(request, place, queueing, pace).await;
        }
        let sent = Moment::now();
        let limit = Number(request.at_most.into());
        let arguments = vec![request.key.into(), Number(place), limit];
        let Some(row) = self.unless_locked(&statement::POLL, arguments).await? else {
            return self.attempt_in_turn(request, queueing).await;
        };
        let latency = sent.elapsed();
        let position = Position::read(&row);
        let pace = Pace {
            // A server that responds slowly gets fewer polls.
            pause: position.pause().max(latency),
            is_first: position.ahead == 0,
        };
        let until_write = position.until_write(request.max_silence);
        if until_write <= RECHECK.0 {
            // On a slow server, a poll followed by a write would time out every time.
            lock(&self.due_writes).insert(place, pace);
            let needed = latency.saturating_mul(4);
            let has_time = request.patience.is_none_or(|timeout| needed < timeout);
            if has_time || position.has_room_or_is_stalled {
                return self.write(request, place, queueing, pace).await;
            }
        }
        let mut busy = Busy::new(position.holder).with_recheck(until_write);
        busy.place = request.place.cloned();
        Ok(pace.apply(busy))
    }

    /// Acquires the lock, or keeps the place alive.
    async fn write(
        &self,
        request: &AcquireRequest<'_>,
        place: i64,
        queueing: Queueing,
        pace: Pace,
    ) -> Result<Attempt, BackendError> {
        let attempt = self.attempt_in_turn(request, queueing).await?;
        lock(&self.due_writes).remove(&place);
        Ok(match attempt {
            Attempt::Busy(busy) => pace.apply(busy),
            granted @ Attempt::Granted(_) => granted,
        })
    }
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
            let polls = (0..64).map(|ahead| hold.div_duration_f64(steady(hold, ahead).pause()));
            let polls: f64 = polls.sum();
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
