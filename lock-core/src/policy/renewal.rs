//! When to renew a lock. `engine/lease/renewal.rs` does it.

use std::time::Duration;

use crate::types::error::LockError;

/// The default number of renewals per ttl.
const DEFAULT_PER_TTL: u32 = 3;

/// The maximum number of renewals per ttl.
const MAX_PER_TTL: u32 = 100;

/// Whether, how often and for how long a held lock is renewed.
///
/// A failed renewal does not move the deadline, and is retried until the deadline.
///
/// If the ttl exceeds the store's [recovery pause](crate::Capabilities::recovery_pause), the entry
/// is also checked three times per pause, or twice with `per_ttl(2)`. A check does not extend it.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::time::Duration;
/// use fencelock::RenewalPolicy;
///
/// // Renewed three times per ttl, for an hour at most, and only while the holder calls
/// // `checkpoint()` at least once a minute.
/// let policy = RenewalPolicy::default()
///     .hold_at_most(Duration::from_hours(1))
///     .while_progressing(Duration::from_secs(60));
/// assert_ne!(policy, RenewalPolicy::never());
/// ```
///
/// # How many locks a process can hold
///
/// Hold at most half as many locks as the store can renew in a third of the ttl. Otherwise some of
/// them can be lost at their deadlines.
///
/// | Store | Concurrent renewals |
/// |---|---|
/// | Redis, Valkey, etcd | any number, so only the server's throughput counts |
/// | PostgreSQL, MongoDB | one request renews all locks with a similar ttl, so only the duration of that request counts |
/// | MySQL, MariaDB | two batches of up to 128 renewals each |
/// | Kubernetes, object stores | 32 |
///
/// For example, a Redis server that needs 0.1 s for each request, one at a time, renews 100 locks
/// in 10 s. So hold at most 50 with the default ttl. Except on PostgreSQL, each `extend` and
/// `renew_for` counts as one more renewal.
///
/// If a store commits one write at a time, a renewal and all writes queued before it must fit into
/// the renewal's timeout. One thread renews the locks of all stores, so leave it enough CPU time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RenewalPolicy {
    per_ttl: u32,
    hold_at_most: Option<Duration>,
    progress: Option<Duration>,
}

impl Default for RenewalPolicy {
    /// Three renewals per ttl, for as long as the guard lives.
    fn default() -> Self {
        Self::per_ttl(DEFAULT_PER_TTL)
    }
}

impl RenewalPolicy {
    /// Disables renewal: the lock expires after its ttl, unless the holder extends it.
    #[must_use]
    pub const fn never() -> Self {
        Self {
            per_ttl: 0,
            hold_at_most: None,
            progress: None,
        }
    }

    /// Renews the lock `renewals` times per ttl: 2 to 100. Zero is the same as `never()`. Any other
    /// number causes an error when the lock is acquired. A single renewal per ttl would come too
    /// late.
    #[must_use]
    pub const fn per_ttl(renewals: u32) -> Self {
        Self {
            per_ttl: renewals,
            hold_at_most: None,
            progress: None,
        }
    }

    /// Limits the time that a guard is valid, renewed or not. After `limit` the lock counts as
    /// lost. The entry is released when the guard is dropped, or expires with its ttl.
    ///
    /// Set a limit wherever a task might hang while it holds a lock.
    #[must_use]
    pub const fn hold_at_most(mut self, limit: Duration) -> Self {
        self.hold_at_most = Some(limit);
        self
    }

    /// Renews only while the holder has called `guard.checkpoint()` within the last `period`, so
    /// that a holder that hangs loses the lock. The grant counts as a call.
    #[must_use]
    pub const fn while_progressing(mut self, period: Duration) -> Self {
        self.progress = Some(period);
        self
    }

    pub(crate) fn check(&self) -> Result<(), LockError> {
        if self.per_ttl == 1 || self.per_ttl > MAX_PER_TTL {
            return Err(LockError::invalid(
                "renewal",
                format!(
                    "{} renewals per ttl; use 2 to {MAX_PER_TTL}, or RenewalPolicy::never()",
                    self.per_ttl
                ),
            ));
        }
        for (what, limit) in [
            ("hold_at_most", self.hold_at_most),
            ("progress", self.progress),
        ] {
            if limit.is_some_and(|limit| limit.is_zero()) {
                return Err(LockError::invalid(
                    what,
                    "it is zero; use a duration greater than zero",
                ));
            }
        }
        Ok(())
    }

    /// Renewals per ttl; zero without renewal.
    pub(crate) fn renewals(&self) -> u32 {
        self.per_ttl
    }

    pub(crate) fn hold_limit(&self) -> Option<Duration> {
        self.hold_at_most
    }

    pub(crate) fn progress_period(&self) -> Option<Duration> {
        self.progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_has_two_to_a_hundred_renewals_per_ttl() {
        assert!(RenewalPolicy::per_ttl(1).check().is_err());
        assert!(RenewalPolicy::per_ttl(101).check().is_err());
        assert!(RenewalPolicy::per_ttl(2).check().is_ok());
        assert!(RenewalPolicy::per_ttl(100).check().is_ok());
        assert!(
            RenewalPolicy::default()
                .hold_at_most(Duration::ZERO)
                .check()
                .is_err()
        );
        assert!(
            RenewalPolicy::default()
                .while_progressing(Duration::ZERO)
                .check()
                .is_err()
        );
    }
}
