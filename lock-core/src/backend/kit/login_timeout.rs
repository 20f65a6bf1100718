//! The timeout of a login, which adapts to the latency of the server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::lock;
use crate::runtime::clock::Moment;

/// The next login may take this many times as long as the last one took, or was allowed to.
const GROWTH: f64 = 1.5;

/// The timeout grows to this many times its first value. That is enough for the stores of this
/// project at a round trip of 4 s.
const MAX_GROWTH: u32 = 4;

/// The fraction of the timeout that a store may give to one step of a login.
const STEP: f64 = 0.2;

/// The timeout of a login. The limit grows each time a login times out, so that a client eventually
/// connects at a high latency, where the round trips of a login do not fit into the first limit.
/// Clones share it.
///
/// | The last login | The next limit |
/// |---|---|
/// | timed out | 1.5 times its limit, up to four times the first limit |
/// | failed after the time of a [`step`](Self::step) | as after a timeout, because a step may have timed out |
/// | failed sooner | unchanged: another host may have refused the connection, which says nothing about latency |
/// | succeeded | 1.5 times its duration, and at least the first limit |
///
/// A higher limit also lets a hung login run for longer. So start further logins concurrently, with
/// [`Connect::hedge_after`](super::Connect::hedge_after).
#[derive(Debug, Clone)]
pub struct LoginTimeout {
    first: Duration,
    longest: Duration,
    current: Arc<Mutex<Duration>>,
}

impl LoginTimeout {
    /// A limit that begins at `first`, the default of a store.
    #[must_use]
    pub fn growing(first: Duration) -> Self {
        Self {
            longest: first.saturating_mul(MAX_GROWTH),
            ..Self::fixed(first)
        }
    }

    /// A limit that never changes, because the user has set it.
    #[must_use]
    pub fn fixed(limit: Duration) -> Self {
        Self {
            first: limit,
            longest: limit,
            current: Arc::new(Mutex::new(limit)),
        }
    }

    /// The limit of a login that begins now.
    #[must_use]
    pub fn get(&self) -> Duration {
        *lock(&self.current)
    }

    /// The shortest timeout that one step of a login may have, such as the TCP handshake. It is a
    /// fifth of the current limit for the whole login.
    #[must_use]
    pub fn step(&self) -> Duration {
        self.get().mul_f64(STEP)
    }

    /// Runs `login` within the limit, and adapts the limit to the outcome.
    ///
    /// # Errors
    ///
    /// The error of `login`, or after a timeout the error that `timed_out` creates from the limit.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime with timers.
    ///
    /// # Cancel safety
    ///
    /// `login` is dropped, and the limit stays as it is.
    pub async fn run<T, E>(
        &self,
        login: impl Future<Output = Result<T, E>>,
        timed_out: impl FnOnce(Duration) -> E,
    ) -> Result<T, E> {
        let (start, limit, step) = (Moment::now(), self.get(), self.step());
        // Boxed, because logins are rare and their futures are large.
        let result = tokio::time::timeout(limit, Box::pin(login)).await;
        let result = result.unwrap_or_else(|_| Err(timed_out(limit)));
        let (took, mut current) = (start.elapsed(), lock(&self.current));
        match &result {
            Ok(_) => *current = self.grown(took),
            // Logins that began with the same limit count as one.
            Err(_) if took >= step => *current = self.grown(limit).max(*current),
            Err(_) => {}
        }
        result
    }

    fn grown(&self, time: Duration) -> Duration {
        let grown = Duration::try_from_secs_f64(time.as_secs_f64() * GROWTH);
        grown
            .unwrap_or(Duration::MAX)
            .clamp(self.first, self.longest)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const FIRST: Duration = Duration::from_secs(16);

    /// Runs a login that ends after `seconds`. Returns its success, and the next limit in seconds.
    async fn log_in(timeout: &LoginTimeout, seconds: u64, is_accepted: bool) -> (bool, u64) {
        let login = async {
            sleep(Duration::from_secs(seconds)).await;
            is_accepted.then_some(()).ok_or(())
        };
        let result = timeout.run(login, drop).await;
        (result.is_ok(), timeout.get().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_grows_until_a_login_fits_and_shrinks_after_a_quick_one() {
        let timeout = LoginTimeout::growing(FIRST);
        for expected in [(false, 24), (false, 36), (true, 45), (true, 45)] {
            assert_eq!(log_in(&timeout, 30, true).await, expected);
        }
        assert_eq!(log_in(&timeout, 1, true).await, (true, 16));
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_has_a_bound_and_a_fixed_one_never_changes() {
        let (growing, fixed) = (LoginTimeout::growing(FIRST), LoginTimeout::fixed(FIRST));
        for expected in [24, 36, 54, 64, 64] {
            assert_eq!(log_in(&growing, 100, true).await, (false, expected));
            assert_eq!(log_in(&fixed, 100, true).await, (false, 16));
        }
        assert_eq!(log_in(&fixed, 15, true).await, (true, 16));
        let endless = LoginTimeout::fixed(Duration::MAX);
        assert_eq!(log_in(&endless, 100, true).await, (true, u64::MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_failure_counts_as_a_timeout_and_a_quick_one_changes_nothing() {
        let timeout = LoginTimeout::growing(FIRST);
        assert_eq!(log_in(&timeout, 4, false).await, (false, 24));
        assert_eq!(log_in(&timeout, 4, false).await, (false, 24));
    }

    #[tokio::test(start_paused = true)]
    async fn logins_that_time_out_together_count_as_one() {
        let timeout = LoginTimeout::growing(FIRST);
        tokio::join!(log_in(&timeout, 100, true), log_in(&timeout, 100, true));
        assert_eq!(timeout.get().as_secs(), 24);
    }
}
