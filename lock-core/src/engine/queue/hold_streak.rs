//! Fairness between processes: a process that has had a lock for some time pauses for a moment, so
//! that others can get it.
//!
//! The next waiter of this process learns of a release at once, while other processes must be woken
//! first. Without a pause they would always come too late. The pause is needed only if the store
//! wakes waiters but does not serve them in order.
//!
//! A process pauses after [`LocalHandoff::within`], or after four times as long while no other
//! holder was seen. `LocalHandoff` also limits the hand-offs of a single grant.

use std::time::Duration;

use crate::policy::LocalHandoff;
use crate::runtime::clock::Moment;

/// Long enough for others to be woken and to send an attempt.
const PAUSE: Duration = Duration::from_millis(1);

/// The pause if others may just have sent an attempt in vain. They retry after a millisecond, and
/// timers are late by up to another.
const LONG_PAUSE: Duration = Duration::from_millis(3);

/// A holder that was seen may want the lock again for this time.
const REMEMBERED: Duration = Duration::from_secs(1);

/// The factor by which a streak is longer while no other holder was seen.
const ALONE_FACTOR: u32 = 4;

/// How long this process has had a lock that others may want.
pub(super) struct HoldStreak {
    since: Moment,
    /// The last release at the store.
    released: Moment,
    /// When another process was last seen to have the lock.
    others_seen: Option<Moment>,
    /// The start and the length of the pause of the next head.
    pause: Option<(Moment, Duration)>,
}

impl HoldStreak {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            since: now,
            released: now,
            others_seen: None,
            pause: None,
        }
    }

    /// Another process has the lock.
    pub(super) fn interrupted(&mut self, now: Moment) {
        (self.since, self.others_seen) = (now, Some(now));
    }

    /// The lock was released at the store, and the next waiter of this process is about to request
    /// it.
    pub(super) fn released(&mut self, handoff: LocalHandoff, now: Moment) {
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
            (self.since, self.pause) = (now, Some((now, pause)));
        }
    }

    /// How long the next head must still pause.
    pub(super) fn take_pause(&mut self, now: Moment) -> Duration {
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

    /// The pause after a release that comes `later`.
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
