//! The limits for the hand-off of a lock from task to task within one process.

use std::time::Duration;

use crate::types::error::LockError;
use crate::types::fencing::MAX_TOKENS;

/// How often a released lock passes directly to the next waiter of the same process.
///
/// The waiters for a lock in one process form a queue. When the lock is released, the first of them
/// can get it without a round trip to the store. It gets a fencing token of its own, and the
/// store's entry stays as it is. With [`with_linger`](Self::with_linger), a task that requests the
/// lock just after the release can get it in the same way.
///
/// A hand-off needs a holder and a waiter with the same ttl and label. PostgreSQL has no hand-offs:
/// each waiter gets the lock from the server. Higher limits give more throughput, but make other
/// processes wait longer.
///
/// # Fairness
///
/// The limits protect other processes: when one is reached, the lock is released at the store. If
/// the store wakes waiters but does not serve them in order, the process also pauses for a moment,
/// so that others can try first. It does so when it has had the lock for [`within`](Self::within),
/// or four times as long if it has seen no other holder within the last second. A waiter whose
/// latency is too high to benefit from that pause instead writes a helper entry to the store, which
/// asks other processes to let it go next.
///
/// # Waiters that do not run
///
/// The next waiter holds the lock as soon as its task runs. If the task does not run, because
/// nothing polls it or its thread is blocked, the lock goes to another waiter after 250 ms. If the
/// runtime of the previous holder is not running either, or the task stops while it renews the
/// lock, the lock is free when its ttl expires.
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
    linger: Duration,
}

impl Default for LocalHandoff {
    /// At most 64 times, within 5 ms.
    fn default() -> Self {
        Self::at_most(64)
    }
}

impl LocalHandoff {
    /// Disables hand-offs: every lock is released at the store.
    #[must_use]
    pub const fn never() -> Self {
        Self::at_most(0)
    }

    /// Allows at most `times` hand-offs in a row; zero is [`never`](Self::never). If the store has
    /// fencing tokens, the limit is 63, because one grant reserves at most 64 tokens.
    #[must_use]
    pub const fn at_most(times: u16) -> Self {
        Self {
            at_most: times,
            within: Duration::from_millis(5),
            linger: Duration::ZERO,
        }
    }

    /// Allows hand-offs only within `time` after the store's grant; zero is [`never`](Self::never).
    /// Default: 5 ms.
    #[must_use]
    pub const fn within(mut self, time: Duration) -> Self {
        self.within = time;
        self
    }

    /// Keeps a contended lock for up to `linger` after its release, for a task of this process that
    /// acquires it again. Default: zero, which turns this off.
    ///
    /// Use it if several processes take one lock in a loop, and throughput matters more than the
    /// latency of a single call. Without it, each iteration of such a loop moves the lock to
    /// another process. With it, a process runs several iterations in a row without a request,
    /// within the limits of [`at_most`](Self::at_most) and [`within`](Self::within). Each guard has
    /// a greater fencing token. A millisecond is enough for a loop without pauses. With automatic
    /// renewal off, each iteration still sends a renewal, because it needs a whole ttl.
    ///
    /// A lock lingers only if the store returned "busy" to its `acquire` before the grant. So a
    /// lock that was free is released immediately, and so is a shared lock. No lock lingers on a
    /// store that grants one fencing token at a time, as PostgreSQL does. The same applies to a
    /// store that does not work on [any runtime](crate::backend::Capabilities::any_runtime), such
    /// as a backend on your own `kube::Client` or `ObjectStore`.
    ///
    /// The next `acquire` with the same ttl and label takes the lingering lock if its own limits
    /// allow a hand-off, and so does a `try_acquire` that has this option. For any other caller of
    /// this process, the lock is first released at the store.
    ///
    /// # Costs
    ///
    /// - Other processes wait longer. Each process ahead of a waiter can keep the lock for `within`
    ///   and one more hold.
    /// - If no task comes back, the lock is unused for `linger`, and for up to 2 ms more because
    ///   timers are coarse. Then both the library's thread and the holder's runtime send the
    ///   release, because that runtime may be blocked.
    /// - `release` returns before the lock is free in the store. If you then tell another process
    ///   that the work is done, its `try_acquire` may find the lock busy.
    /// - `release` does not contact the store, so it cannot report that the entry was lost.
    ///
    /// A [`shutdown`](crate::Locks::shutdown), the end of the runtime, and the drop of the last
    /// blocking `Locks` release a lingering lock.
    ///
    /// `std::process::exit` does none of these, and a runtime or blocking `Locks` in a `static`
    /// never ends. Call `shutdown` in these cases, or a lock that you have released may stay busy
    /// until its ttl expires.
    ///
    /// # Valid values
    ///
    /// `linger` must not exceed `within` or the operation timeout, and hand-offs must be on.
    /// Otherwise each call for the lock fails with [`LockError::Invalid`].
    ///
    /// ```
    /// # extern crate lock_core as fencelock;
    /// use std::time::Duration;
    /// use fencelock::{LocalHandoff, LockError, Locks};
    ///
    /// async fn drain(locks: &Locks) -> Result<(), LockError> {
    ///     let handoff = LocalHandoff::default().with_linger(Duration::from_millis(1));
    ///     let lock = locks.lock("outbox").with_local_handoff(handoff);
    ///     for _message in 0..1000 {
    ///         let guard = lock.acquire().await?;
    ///         guard.release().await?;
    ///     }
    ///     Ok(())
    /// }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> { drain(&locks).await }
    /// ```
    #[must_use]
    pub const fn with_linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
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

    pub(crate) fn linger(&self) -> Duration {
        self.linger
    }

    /// Rejects a linger time that the other limits would cut short. The operation timeout bounds
    /// it, because a lingering lease is not renewed, and delays its release.
    pub(crate) fn check(&self, op_timeout: Duration) -> Result<(), LockError> {
        let (linger, longest) = (self.linger, self.within.min(op_timeout));
        let advice = if linger.is_zero() {
            return Ok(());
        } else if !self.is_enabled() {
            "use zero, because hand-offs are off".to_owned()
        } else if linger > longest {
            format!("use at most {longest:?}, the shorter of `within` and the operation timeout")
        } else {
            return Ok(());
        };
        Err(LockError::invalid(
            "linger",
            format!("{linger:?}; {advice}"),
        ))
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
