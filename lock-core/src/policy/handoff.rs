//! The limits for the hand-off of a lock from task to task within one process.

use std::time::Duration;

use crate::types::fencing::MAX_TOKENS;

/// How often a released lock passes directly to the next waiter of the same process.
///
/// The waiters for a lock in one process form a queue. When the lock is released, the first of them
/// can get it without a round trip to the store. It gets a fencing token of its own, and the
/// store's entry stays as it is.
///
/// # Fairness
///
/// The limits exist for other processes: when one is reached, the lock is released at the store.
/// If the store wakes waiters but does not serve them in order, the process also pauses for a
/// moment, so that others can ask first. It does so when it has had the lock for
/// [`within`](Self::within), or four times as long if it has seen no other holder within the last
/// second. A waiter that is too far away for such a pause claims its turn at the store instead.
///
/// # Waiters that do not run
///
/// The next waiter holds the lock as soon as its task runs. If the task does not run, because
/// nothing polls it or its thread is blocked, the lock goes to another waiter after 250 ms. If the
/// runtime of the previous holder is not running either, the lock is free when its ttl ends.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::time::Duration;
/// use fencelock::{LocalHandoff, LockOptions};
///
/// let options = LockOptions::default()
///     .with_local_handoff(LocalHandoff::at_most(16).within(Duration::from_millis(2)));
/// assert_ne!(options.local_handoff(), LocalHandoff::never());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LocalHandoff {
    at_most: u16,
    within: Duration,
}

/// Another name of [`LocalHandoff`].
pub type PassingOn = LocalHandoff;

impl Default for LocalHandoff {
    /// At most 64 times, within 5 ms.
    fn default() -> Self {
        Self::at_most(64)
    }
}

impl LocalHandoff {
    /// Every lock is released at the store.
    #[must_use]
    pub const fn never() -> Self {
        Self::at_most(0)
    }

    /// At most `times` in a row; zero is [`never`](Self::never). If the store has fencing tokens,
    /// the limit is 63, because one grant reserves at most 64 tokens.
    #[must_use]
    pub const fn at_most(times: u16) -> Self {
        Self {
            at_most: times,
            within: Duration::from_millis(5),
        }
    }

    /// Only within `time` after the store's grant; zero is [`never`](Self::never). Default: 5 ms.
    #[must_use]
    pub const fn within(mut self, time: Duration) -> Self {
        self.within = time;
        self
    }

    /// Whether a lock that was handed off `times` already may be handed off again, `elapsed` after
    /// the store's grant.
    pub(crate) fn allows(&self, times: u16, elapsed: Duration) -> bool {
        times < self.at_most && elapsed < self.within
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.allows(0, Duration::ZERO)
    }

    pub(crate) fn max_time(&self) -> Duration {
        self.within
    }

    pub(crate) fn max_times(&self) -> u16 {
        self.at_most
    }

    /// The number of fencing tokens that a grant needs for itself and its hand-offs.
    pub(crate) fn tokens(&self) -> u16 {
        if self.is_enabled() {
            self.at_most.saturating_add(1).min(MAX_TOKENS)
        } else {
            1
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_disables_handoffs() {
        for off in [
            LocalHandoff::never(),
            LocalHandoff::at_most(0),
            LocalHandoff::default().within(Duration::ZERO),
        ] {
            assert!(!off.allows(0, Duration::ZERO), "{off:?}");
            assert_eq!(off.tokens(), 1);
        }
    }

    #[test]
    fn handoffs_are_limited_in_number_and_time() {
        let handoff = LocalHandoff::at_most(2).within(Duration::from_secs(1));
        assert!(handoff.allows(1, Duration::from_millis(999)));
        assert!(!handoff.allows(2, Duration::ZERO));
        assert!(!handoff.allows(0, Duration::from_secs(1)));
        assert_eq!(handoff.tokens(), 3);
        assert_eq!(LocalHandoff::default().tokens(), 64);
        assert!(LocalHandoff::default().allows(63, Duration::from_micros(4999)));
        assert!(!LocalHandoff::default().allows(64, Duration::ZERO));
        assert!(!LocalHandoff::default().allows(0, Duration::from_millis(5)));
        assert_eq!(LocalHandoff::at_most(u16::MAX).tokens(), 64);
    }
}
