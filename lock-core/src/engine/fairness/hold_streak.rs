//! Fairness to other processes with low latency: after this process has held a lock for some time,
//! it pauses briefly so that another process can acquire the lock.
//!
//! A waiter of this process learns of a release immediately, while other processes must first get a
//! wake-up from the store. Unless this process pauses before its next attempt, their attempts
//! always arrive too late. The pause applies only if the store sends wake-ups but has no queue.
//!
//! The pause is too short for a process with high latency. Such a process instead writes an entry
//! that asks to acquire the lock next (`claim_check.rs`).
//!
//! A *streak* is the time for which this process has had the lock since it last paused for other
//! processes. When the streak reaches the time limit set by [`LocalHandoff::within`], the process
//! pauses after its next release. The limit is four times as long if the process has not seen
//! another holder recently.

use std::time::Duration;

use crate::policy::LocalHandoff;
use crate::runtime::clock::Moment;

/// How long this process usually waits before it reacquires a lock, when it lets other processes go
/// first. In this time, another process that has low latency to the store can receive a wake-up and
/// send its attempt.
const PAUSE: Duration = Duration::from_millis(1);

/// How long this process yields to other processes after it has released the lock twice in quick
/// succession. This is longer than `PAUSE` because a waiter of another process may be asleep. If
/// the first release woke that waiter and it found the lock busy, it sleeps for 1 to 2 ms before it
/// retries.
const LONG_PAUSE: Duration = Duration::from_millis(3);

/// How long a lock counts as contended after this process has seen another process hold it. During
/// this time, this process pauses more often to let other processes acquire the lock.
const REMEMBERED: Duration = Duration::from_secs(1);

/// Multiplies the time for which this process may keep a lock before it pauses to let other
/// processes acquire it. The factor applies only if no other process was recently seen holding the
/// lock. The base time is set by `LocalHandoff::within`.
const ALONE_FACTOR: u32 = 4;

/// Tracks how long this process has had a lock since it last paused to let other processes acquire
/// the lock.
pub(crate) struct HoldStreak {
    since: Moment,
    /// When this process last released the lock at the store.
    released: Moment,
    /// When another process was last seen to have the lock.
    others_seen: Option<Moment>,
    /// The start and the length of the time during which the next queue head must send no attempt,
    /// so that other processes can acquire the lock.
    pause: Option<(Moment, Duration)>,
}

impl HoldStreak {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            since: now,
            released: now,
            others_seen: None,
            pause: None,
        }
    }

    /// Records that another process holds the lock. This restarts the timer that measures how long
    /// this process has had the lock.
    pub(crate) fn interrupted(&mut self, now: Moment) {
        self.since = now;
        self.others_seen = Some(now);
    }

    /// Records that this process has released the lock at the store. If this process has used up
    /// its time limit for keeping the lock, its next waiter must pause before it sends an attempt.
    /// The pause gives other processes a chance to acquire the lock.
    pub(crate) fn released(&mut self, handoff: LocalHandoff, now: Moment) {
        let others_want_it = self
            .others_seen
            .is_some_and(|when| when.until(&now) < REMEMBERED);
        let handoff = if handoff.is_enabled() {
            handoff
        } else {
            LocalHandoff::default()
        };
        let factor = if others_want_it { 1 } else { ALONE_FACTOR };
        let limit = handoff.max_time().saturating_mul(factor);
        let quiet = self.released.until(&now) >= LONG_PAUSE;
        self.released = now;
        if self.since.until(&now) >= limit {
            let pause = if quiet { PAUSE } else { LONG_PAUSE };
            self.since = now;
            self.pause = Some((now, pause));
        }
    }

    /// Returns how long the next queue head must still wait before its first attempt, so that other
    /// processes can acquire the lock. Clears that delay, so that it applies only once.
    pub(crate) fn take_pause(&mut self, now: Moment) -> Duration {
        match self.pause.take() {
            Some((start, pause)) => pause.saturating_sub(start.until(&now)),
            None => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Sleeps for `later`, records a release, and returns the resulting pause.
    async fn pause(streak: &mut HoldStreak, handoff: LocalHandoff, later: Duration) -> Duration {
        tokio::time::sleep(later).await;
        streak.released(handoff, Moment::now());
        streak.take_pause(Moment::now())
    }

    #[tokio::test(start_paused = true)]
    async fn a_streak_ends_earlier_if_others_were_seen() {
        for handoff in [LocalHandoff::default(), LocalHandoff::never()] {
            let mut streak = HoldStreak::new(Moment::now());
            assert_eq!(pause(&mut streak, handoff, 10 * MS).await, Duration::ZERO);
            assert!(pause(&mut streak, handoff, 11 * MS).await > Duration::ZERO);
            streak.interrupted(Moment::now());
            assert_eq!(pause(&mut streak, handoff, MS).await, Duration::ZERO);
            for _ in 0..3 {
                assert!(pause(&mut streak, handoff, 6 * MS).await > Duration::ZERO);
            }
            tokio::time::sleep(2 * REMEMBERED).await;
            assert!(pause(&mut streak, handoff, MS).await > Duration::ZERO);
            assert_eq!(
                pause(&mut streak, handoff, 6 * MS).await,
                Duration::ZERO,
                "forgotten"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_is_longer_after_a_short_gap() {
        let mut streak = HoldStreak::new(Moment::now());
        assert!(pause(&mut streak, LocalHandoff::default(), 30 * MS).await <= PAUSE);
        pause(&mut streak, LocalHandoff::default(), 19 * MS).await;
        assert!(pause(&mut streak, LocalHandoff::default(), 2 * MS).await > PAUSE);
    }
}
