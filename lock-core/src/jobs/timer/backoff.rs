//! The backoff of a repeated job with a limit on its starts. This module has no I/O and no clock.
//!
//! Invariant: the time between two starts follows from the count in the store, so more replicas do
//! not use up the starts sooner. It is at most a tenth of the period, and at most half of what was
//! left of the window at the earlier start.
//!
//! A replica that may be broken waits up to a quarter longer, within those bounds. Otherwise the
//! replica with the lowest latency would get every start.

use std::time::Duration;

use crate::runtime::duration::{divide, scale};

/// The backoff after the first start, unless a hundredth of the period is shorter.
const FIRST_BACKOFF: Duration = Duration::from_secs(60);
/// The second backoff is this many times the first, so that three starts survive an outage of more
/// than ten minutes. Each later backoff doubles.
const SECOND_FACTOR: u32 = 13;

/// What one replica knows before a start.
#[derive(Debug, Clone, Copy)]
pub(super) struct StartBackoff {
    /// The counted starts of this period, on all replicas.
    pub(super) starts: u32,
    pub(super) since_last_start: Duration,
    pub(super) period: Duration,
    pub(super) window_left: Duration,
    /// The failed runs of this replica in this period.
    pub(super) own_failures: u32,
    /// How long this replica has been repeating the job.
    pub(super) uptime: Duration,
}

impl StartBackoff {
    /// How much longer this replica must wait.
    pub(super) fn remaining(self) -> Duration {
        let first = divide(self.period, 100).min(FIRST_BACKOFF);
        let factor = match self.starts.checked_sub(2) {
            Some(doublings) => SECOND_FACTOR.saturating_mul(2_u32.saturating_pow(doublings)),
            None => self.starts,
        };
        let window = self.window_left.saturating_add(self.since_last_start);
        let longest = divide(self.period, 10).min(divide(window, 2));
        let shared = first.saturating_mul(factor).min(scale(longest, 0.8));
        let penalty = scale(divide(shared, 4), self.suspicion());
        shared
            .saturating_add(penalty)
            .saturating_sub(self.since_last_start)
    }

    /// From 0 for a replica that looks healthy, towards 1 for one that keeps failing.
    fn suspicion(self) -> f64 {
        // If this process is younger than the last start, that run may have crashed this replica.
        if self.own_failures == 0 && self.uptime < self.since_last_start {
            return 0.25;
        }
        let failures = f64::from(self.own_failures);
        failures / (failures + 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_is_bounded_ends_at_a_fixed_time_and_grows_with_own_failures() {
        let mut random = fastrand::Rng::with_seed(lock_testkit::seed());
        for _ in 0..10_000 {
            let period = Duration::from_secs(60 << random.u32(..16));
            let backoff = StartBackoff {
                starts: random.u32(1..=100),
                since_last_start: Duration::ZERO,
                period,
                window_left: period / random.u32(1..100),
                own_failures: random.u32(..100),
                uptime: period,
            };
            let delay = backoff.remaining();
            assert!(
                delay <= (period / 10).min(backoff.window_left / 2),
                "{backoff:?}"
            );
            let passed = scale(backoff.window_left, random.f64());
            let later = StartBackoff {
                since_last_start: passed,
                window_left: backoff.window_left.saturating_sub(passed),
                ..backoff
            };
            assert_eq!(later.remaining(), delay.saturating_sub(passed));
            let own_failures = backoff.own_failures + 1;
            assert!(
                StartBackoff {
                    own_failures,
                    ..backoff
                }
                .remaining()
                    > delay
            );
            assert!(
                StartBackoff {
                    starts: 0,
                    ..backoff
                }
                .remaining()
                .is_zero()
            );
        }
    }
}
