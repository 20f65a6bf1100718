//! When to retry and when to give up. The retry loop in `acquire/` applies it.

use std::time::Duration;

use crate::runtime::duration::scale;

/// The default limit of a wait.
const DEFAULT_WAIT: Duration = Duration::from_secs(30);

/// The minimum delay, because retrying without a delay would waste a CPU.
pub(crate) const MIN_DELAY: Duration = Duration::from_millis(1);

/// When `acquire` retries and when it gives up.
///
/// If the store wakes waiters, the delays apply only while the store fails, and to policies with
/// [`max_retries`](Self::max_retries). Otherwise a waiter retries when it is woken, and
/// periodically in case a wake-up was lost.
///
/// The default time limit is 30 s. [`max_retries`](Self::max_retries),
/// [`give_up_after`](Self::give_up_after) and [`wait_forever`](Self::wait_forever) replace it.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::time::Duration;
/// use fencelock::RetryPolicy;
///
/// // One attempt, and up to three more, half a second apart.
/// let policy = RetryPolicy::every(Duration::from_millis(500)).max_retries(3);
/// assert_eq!(policy.delays().collect::<Vec<_>>(), [Duration::from_millis(500); 3]);
/// assert_eq!(policy.wait_limit(), None);
/// ```
///
/// # During a recovery pause
///
/// After a restart or a failover, a store may grant no new lock for
/// [a while](crate::backend::BackendErrorCause::RecoveryPause). A waiter sleeps until that pause
/// ends. The pause does not count towards the default time limit.
///
/// A limit from [`give_up_after`](Self::give_up_after) or [`max_retries`](Self::max_retries) still
/// applies, and so does a single attempt. But every caller sleeps through a pause of up to 2 s.
///
/// # If the store rejects the client
///
/// A wrong password, an untrusted certificate or a missing permission is handled as follows:
///
/// - If the store has never responded to an attempt of these [`Locks`](crate::Locks), the call
///   fails immediately, because the setting is probably wrong. Redis still retries a password from
///   `with_credentials`.
/// - Otherwise the rejection counts as an outage. Waiters and candidates back off and retry. They
///   return the error at the end of their wait, or after two minutes of rejections if that is
///   sooner. A single call, such as `try_acquire`, returns it immediately.
///
/// A rejection makes the client log in again, so a credential rotation may delete the old user, as
/// Vault does. Rejections cause at most ten logins a minute, or one a second while these logins
/// fail. The client reads its credentials again for each new connection, or on MongoDB for each new
/// client.
///
/// Until a login has succeeded, a client can take a minute to notice a corrected setting. If the
/// URL asks for TLS on a plaintext port of Redis or etcd, the failure is retried like an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RetryPolicy {
    pace: DelayStrategy,
    at_most: Option<u32>,
    wait: Wait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum DelayStrategy {
    Never,
    Every(Duration),
    Backoff { first: Duration, most: Duration },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Wait {
    Default,
    /// What is left of the default, for a later step of the same call.
    RestOfDefault(Duration),
    AtMost(Duration),
    Forever,
}

impl Default for RetryPolicy {
    /// Backoff from 10 ms to 1 s, for 30 s.
    fn default() -> Self {
        Self::backoff(Duration::from_millis(10), Duration::from_secs(1))
    }
}

impl RetryPolicy {
    /// Makes one attempt, and never retries.
    #[must_use]
    pub const fn never() -> Self {
        Self::with_strategy(DelayStrategy::Never)
    }

    /// A constant delay between attempts; at least 1 ms.
    #[must_use]
    pub const fn every(delay: Duration) -> Self {
        Self::with_strategy(DelayStrategy::Every(delay))
    }

    /// Exponential backoff with full jitter: each delay is a random value between 1 ms and a limit,
    /// which starts at `first` and doubles each time up to `most` (Marc Brooker, "Exponential
    /// Backoff And Jitter", 2015).
    #[must_use]
    pub const fn backoff(first: Duration, most: Duration) -> Self {
        Self::with_strategy(DelayStrategy::Backoff { first, most })
    }

    const fn with_strategy(pace: DelayStrategy) -> Self {
        Self {
            pace,
            at_most: None,
            wait: Wait::Default,
        }
    }

    /// Gives up after `retries` attempts beyond the first. Attempts after a wake-up do not count.
    /// Removes the default time limit.
    #[must_use]
    pub const fn max_retries(mut self, retries: u32) -> Self {
        self.at_most = Some(retries);
        self
    }

    /// Gives up after waiting for `wait`; zero means one attempt. An attempt that has started may
    /// finish, which takes up to the operation timeout longer.
    #[must_use]
    pub const fn give_up_after(mut self, wait: Duration) -> Self {
        self.wait = Wait::AtMost(wait);
        self
    }

    /// Waits without a time limit.
    #[must_use]
    pub const fn wait_forever(mut self) -> Self {
        self.wait = Wait::Forever;
        self
    }

    /// Keeps the time limit of `previous`, unless this policy has one of its own.
    pub(super) const fn or_wait_of(mut self, previous: Self) -> Self {
        if matches!(self.wait, Wait::Default) {
            self.wait = previous.wait;
        }
        self
    }

    /// The time limit of a wait, if there is one.
    #[must_use]
    pub const fn wait_limit(&self) -> Option<Duration> {
        match (self.wait, self.at_most) {
            (Wait::AtMost(wait) | Wait::RestOfDefault(wait), _) => Some(wait),
            (Wait::Forever, _) | (Wait::Default, Some(_)) => None,
            (Wait::Default, None) => Some(DEFAULT_WAIT),
        }
    }

    /// The rest of this policy, after a caller has `waited` and used up `retries`.
    pub(crate) fn after(mut self, waited: Duration, retries: u32) -> Self {
        if let Some(limit) = self.wait_limit() {
            let rest = limit.saturating_sub(waited);
            self.wait = if self.has_default_wait() {
                Wait::RestOfDefault(rest)
            } else {
                Wait::AtMost(rest)
            };
        }
        self.at_most = self.at_most.map(|most| most.saturating_sub(retries));
        self
    }

    /// Whether the caller has set no time limit, so that a recovery pause does not count.
    pub(crate) const fn has_default_wait(&self) -> bool {
        matches!(self.wait, Wait::Default | Wait::RestOfDefault(_))
    }

    /// Whether the number of attempts is limited. Then the delays apply even if wake-ups arrive.
    pub(crate) const fn is_counted(&self) -> bool {
        self.at_most.is_some() || matches!(self.pace, DelayStrategy::Never)
    }

    /// Whether the delays are those of the default policy, without a limit of their number.
    pub(crate) fn has_default_pace(&self) -> bool {
        self.pace == Self::default().pace && !self.is_counted()
    }

    /// Whether the policy allows only one attempt.
    pub(crate) fn is_single(&self) -> bool {
        let none_left = self.at_most == Some(0) || matches!(self.pace, DelayStrategy::Never);
        none_left || self.wait_limit() == Some(Duration::ZERO)
    }

    /// The upper limit of all delays; `None` if there are none.
    pub(crate) fn longest_delay(&self) -> Option<Duration> {
        match self.pace {
            DelayStrategy::Never => None,
            DelayStrategy::Every(delay) | DelayStrategy::Backoff { most: delay, .. } => {
                Some(delay.max(MIN_DELAY))
            }
        }
    }

    /// The delays between attempts. When the iterator ends, `acquire` gives up. With jitter, each
    /// call returns different delays.
    #[must_use]
    pub fn delays(&self) -> Delays {
        self.delays_with_seed(fastrand::u64(..))
    }

    /// Like [`delays`](Self::delays), but the same seed gives the same delays.
    #[must_use]
    pub fn delays_with_seed(&self, seed: u64) -> Delays {
        Delays {
            pace: self.pace,
            left: self.at_most,
            bound: match self.pace {
                DelayStrategy::Backoff { first, most } => first.min(most),
                DelayStrategy::Never | DelayStrategy::Every(_) => Duration::ZERO,
            },
            random: fastrand::Rng::with_seed(seed),
        }
    }
}

/// The delays of a [`RetryPolicy`], each at least 1 ms.
#[derive(Debug, Clone)]
pub struct Delays {
    pace: DelayStrategy,
    left: Option<u32>,
    bound: Duration,
    random: fastrand::Rng,
}

impl Iterator for Delays {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        if let Some(left) = &mut self.left {
            *left = left.checked_sub(1)?;
        }
        let delay = match self.pace {
            DelayStrategy::Never => return None,
            DelayStrategy::Every(delay) => delay,
            DelayStrategy::Backoff { most, .. } => {
                let bound = self.bound;
                self.bound = bound.saturating_mul(2).min(most);
                scale(bound, self.random.f64())
            }
        };
        Some(delay.max(MIN_DELAY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn never_means_one_attempt() {
        assert_eq!(RetryPolicy::never().delays().count(), 0);
        assert_eq!(RetryPolicy::every(MS).max_retries(0).delays().count(), 0);
    }

    #[test]
    fn delays_are_limited_in_number_and_never_zero() {
        let policy = RetryPolicy::every(Duration::ZERO).max_retries(2);
        assert_eq!(policy.delays().collect::<Vec<_>>(), [MS, MS]);
        assert_eq!(
            RetryPolicy::every(Duration::MAX)
                .max_retries(u32::MAX)
                .delays()
                .next(),
            Some(Duration::MAX)
        );
    }

    #[test]
    fn backoff_doubles_its_limit_and_uses_full_jitter() {
        let policy = RetryPolicy::backoff(10 * MS, 1000 * MS);
        let mut below_half = 0;
        for seed in 0..200 {
            let delays: Vec<_> = policy.delays_with_seed(seed).take(12).collect();
            assert_eq!(
                delays,
                policy.delays_with_seed(seed).take(12).collect::<Vec<_>>()
            );
            for (delay, bound) in delays
                .iter()
                .zip([10, 20, 40, 80, 160, 320, 640, 1000, 1000, 1000])
            {
                assert!(
                    (MS..=bound * MS).contains(delay),
                    "{delay:?} above {bound} ms"
                );
            }
            below_half += u32::from(delays[9] < 500 * MS);
        }
        assert!(
            (60..=140).contains(&below_half),
            "not evenly distributed: {below_half} of 200"
        );
        let extreme = RetryPolicy::backoff(Duration::MAX, Duration::MAX);
        assert!(extreme.delays().take(100).all(|delay| delay >= MS));
    }

    #[test]
    fn a_wait_has_a_time_limit_by_default() {
        let policy = RetryPolicy::default();
        assert_eq!(policy.wait_limit(), Some(30_000 * MS));
        assert_eq!(
            policy.give_up_after(MS).max_retries(3).wait_limit(),
            Some(MS)
        );
        assert_eq!(
            policy.max_retries(3).give_up_after(MS).wait_limit(),
            Some(MS)
        );
        assert_eq!(policy.max_retries(3).wait_limit(), None);
        assert_eq!(policy.wait_forever().wait_limit(), None);
    }
}
