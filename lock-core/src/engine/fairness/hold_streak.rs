//! Fairness to other processes with low latency: after this process has held a lock for some time,
//! it pauses briefly so that another process can acquire the lock.
//!
//! The next local waiter learns of a release immediately, while other processes must first get a
//! wake-up from the store. Without a pause, their attempts would always arrive too late. The pause
//! applies only if the store sends wake-ups but has no queue. It is too short for a process with
//! high latency, which needs a claim instead (`claim_check.rs`).
//!
//! A *streak* is the time for which this process has had the lock since its last pause. A streak
//! ends after [`LocalHandoff::within`], or after four times as long if the process has not seen
//! another holder recently.

use std::time::Duration;

use crate::policy::LocalHandoff;
use crate::runtime::clock::Moment;

/// The usual pause. It is long enough for a process with low latency to be woken and to send an
/// attempt.
const PAUSE: Duration = Duration::from_millis(1);

/// The pause if this process has released the lock twice in quick succession. If the first release
/// woke a remote waiter that then found the lock busy, that waiter sleeps for a millisecond, and
/// its timer may fire another millisecond late.
const LONG_PAUSE: Duration = Duration::from_millis(3);

/// After this process has seen another holder, it assumes for this long that the other process
/// wants the lock again.
const REMEMBERED: Duration = Duration::from_secs(1);

/// The time limit of a streak is multiplied by this factor if no other holder was seen recently.
const ALONE_FACTOR: u32 = 4;

/// How long this process has had a lock without a pause.
pub(crate) struct HoldStreak {
    since: Moment,
    /// When this process last released the lock at the store.
    released: Moment,
    /// When another process was last seen to have the lock.
    others_seen: Option<Moment>,
    /// The start and the length of the pause that the next queue head must observe.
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

    /// Ends the streak, because another process has the lock.
    pub(crate) fn interrupted(&mut self, now: Moment) {
        self.since = now;
        self.others_seen = Some(now);
    }

    /// Records a release at the store. If the streak is over, the next waiter of this process must
    /// pause before it requests the lock.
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

    /// Takes the pending pause, and returns how much of it the next queue head must still wait.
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
