//! Exponential backoff between connection attempts.

use std::time::Duration;

const FIRST: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_secs(2);

/// Delays that double from 50 ms to 2 s. Each is shortened at random by up to half, so that the
/// clients of a server that has restarted do not all reconnect at the same time.
#[derive(Debug, Clone)]
pub struct Backoff {
    next: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { next: FIRST }
    }
}

impl Backoff {
    /// Returns the delay before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next.mul_f64(0.5 + fastrand::f64() / 2.0);
        self.next = self.next.saturating_mul(2).min(LONGEST);
        pause
    }

    /// Restarts from the shortest delay. Call it when a connection has worked for a while.
    pub fn reset(&mut self) {
        self.next = FIRST;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_begin_again_after_a_reset() {
        let mut backoff = Backoff::default();
        for most in [50, 100, 200, 400, 800, 1600, 2000, 2000].map(Duration::from_millis) {
            assert!((most / 2..=most).contains(&backoff.next_pause()));
        }
        backoff.reset();
        assert!(backoff.next_pause() <= FIRST);
    }
}
