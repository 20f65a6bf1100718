//! The options of a lock.

use std::sync::Arc;
use std::time::Duration;

use super::{GuardPolicy, LocalHandoff, RenewalPolicy, RetryPolicy};

/// The shortest ttl.
pub const MIN_TTL: Duration = Duration::from_millis(10);

/// The longest ttl.
pub const MAX_TTL: Duration = Duration::from_hours(24);

/// The default ttl, and therefore the default recovery pause.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(30);

pub(crate) const DEFAULT_RECHECK: Duration = Duration::from_secs(1);

/// How a lock is acquired, renewed and released. Invalid values are reported when a lock is used.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::time::Duration;
/// use fencelock::{LockOptions, RenewalPolicy};
///
/// let options = LockOptions::default()
///     .with_ttl(Duration::from_secs(10))
///     .with_wait(Duration::from_secs(5))
///     .with_renewal(RenewalPolicy::never())
///     .with_label("web-1");
/// assert_eq!(options.ttl(), Duration::from_secs(10));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockOptions {
    ttl: Duration,
    retry: RetryPolicy,
    renewal: RenewalPolicy,
    guard: GuardPolicy,
    local_handoff: LocalHandoff,
    label: Option<Arc<str>>,
    metric_label: &'static str,
    op_timeout: Option<Duration>,
    min_validity: Option<Duration>,
    recheck: Duration,
    names_key: bool,
    is_candidate: bool,
    standby_interval: Option<Duration>,
    pub(crate) grace: Duration,
}

impl Default for LockOptions {
    /// A ttl of 30 s that is renewed three times within it, a wait of at most 30 s, release on
    /// drop, no label.
    fn default() -> Self {
        Self {
            ttl: DEFAULT_TTL,
            retry: RetryPolicy::default(),
            renewal: RenewalPolicy::default(),
            guard: GuardPolicy::default(),
            local_handoff: LocalHandoff::default(),
            label: None,
            metric_label: "",
            op_timeout: None,
            min_validity: None,
            recheck: DEFAULT_RECHECK,
            names_key: false,
            is_candidate: false,
            standby_interval: None,
            grace: Duration::ZERO,
        }
    }
}

impl LockOptions {
    /// How long a grant lasts without renewal: 10 ms to 24 h. Default: 30 s.
    #[must_use]
    pub const fn with_ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// When to retry and when to give up. Default: exponential backoff from 10 ms to 1 s, for 30 s.
    ///
    /// A time limit that was set earlier is kept, unless `retry` sets its own.
    #[must_use]
    pub const fn with_retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = retry.or_wait_of(self.retry);
        self
    }

    /// The maximum time that `acquire` waits. The same as [`RetryPolicy::give_up_after`] on the
    /// current retry policy.
    #[must_use]
    pub const fn with_wait(mut self, wait: Duration) -> Self {
        self.retry = self.retry.give_up_after(wait);
        self
    }

    /// Whether, how often and for how long the lock is renewed. Default: three times per ttl.
    #[must_use]
    pub const fn with_renewal(mut self, renewal: RenewalPolicy) -> Self {
        self.renewal = renewal;
        self
    }

    /// What dropping the guard does. Default: release the lock.
    #[must_use]
    pub const fn with_guard(mut self, guard: GuardPolicy) -> Self {
        self.guard = guard;
        self
    }

    /// How often a released lock passes directly to the next waiter of the same process. Default:
    /// at most 64 times, within 5 ms.
    #[must_use]
    pub const fn with_local_handoff(mut self, handoff: LocalHandoff) -> Self {
        self.local_handoff = handoff;
        self
    }

    /// A label that others see while the lock is held, such as host and process id: at most 128
    /// bytes without control characters. It is visible to everything that can read the store.
    /// Default: none.
    #[must_use]
    pub fn with_label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into().into());
        self
    }

    /// The kind of the lock, such as `payment`. It is the value of the label `name` in all metrics
    /// of locks, which require the `metrics` feature. Default: empty.
    ///
    /// The value is static, so that the number of series is bounded. Its counters of losses and
    /// reclaims start at zero with the first acquisition. The metrics of a job or an election need
    /// a call of their own `with_metric_label`, which also labels their lock.
    #[must_use]
    pub const fn with_metric_label(mut self, name: &'static str) -> Self {
        self.metric_label = name;
        self
    }

    /// How long one request to the store may take. It must be less than the ttl minus its clock
    /// drift (1 % + 2 ms). Default: a fifth of the ttl, at most 2 s.
    ///
    /// A timeout that you set here applies to all requests, and turns off the adaptation that is
    /// described below. It must cover all round trips of an operation: up to four for an attempt,
    /// and up to six for `extend`, depending on the store.
    ///
    /// # Slow stores
    ///
    /// With the default timeout, an automatic renewal may take 30 % of the ttl, and at most 10 s.
    /// That is 9 s with the default ttl and renewal policy.
    ///
    /// After a request has taken a second or more, the store counts as slow for five minutes.
    /// Requests that the library retries, such as the attempts of `acquire` and background
    /// releases, then get a fifth of the ttl, at most 10 s. The library also limits how many
    /// waiters send an attempt concurrently, so a waiter may get a free lock later.
    ///
    /// The timeouts of `try_acquire`, `status`, `extend`, `renew_for` and `release` do not adapt.
    /// Retry such a call if it times out. It can also fail with
    /// [`LockError::Unknown`](crate::LockError::Unknown) if it shares a batch with renewals or
    /// background releases, and the library replaces their slow connection.
    #[must_use]
    pub const fn with_op_timeout(mut self, timeout: Duration) -> Self {
        self.op_timeout = Some(timeout);
        self
    }

    /// The minimum remaining time of a new guard. It must be less than the ttl minus its clock
    /// drift. Default: half the ttl.
    ///
    /// The ttl counts from the moment at which the request is sent. If the grant arrives with less
    /// time left, it is released, and the attempt fails with
    /// [`LockError::Late`](crate::LockError::Late). Use a longer ttl on such a slow store.
    #[must_use]
    pub const fn with_min_validity(mut self, validity: Duration) -> Self {
        self.min_validity = Some(validity);
        self
    }

    /// How often a waiter polls the store, in case a wake-up was lost. The interval must be at
    /// least 1 ms, and is randomly shortened by up to a quarter. Default: 1 s, and longer on
    /// Kubernetes and object stores.
    ///
    /// A longer interval has no effect on a waiter in the store's queue, as on Redis and
    /// PostgreSQL: that waiter polls each second to keep its place. The candidates of an election
    /// can avoid that with a [standby interval](crate::Election::with_standby_interval).
    #[must_use]
    pub const fn with_recheck(mut self, recheck: Duration) -> Self {
        self.recheck = recheck;
        self
    }

    /// Whether the key is logged at level `info` when the lock is lost, and in the reports of a
    /// recurring job, a candidate or an outage. Default: `false`, because keys can be personal
    /// data. They then appear only at the levels `debug` and `trace`. In a logged error, `<key>`,
    /// `<id>` or `<hidden>` replaces a key or an owner.
    #[must_use]
    pub const fn with_key_in_logs(mut self, allowed: bool) -> Self {
        self.names_key = allowed;
        self
    }

    /// For elections and `fencelock lead`: the caller may wait behind one holder forever.
    pub(crate) const fn for_candidate(mut self) -> Self {
        self.is_candidate = true;
        self
    }

    /// See [`crate::Election::with_standby_interval`].
    pub(crate) const fn with_standby_interval(mut self, interval: Option<Duration>) -> Self {
        self.standby_interval = interval;
        self
    }

    pub(crate) const fn is_candidate(&self) -> bool {
        self.is_candidate
    }

    pub(crate) const fn standby_interval(&self) -> Option<Duration> {
        self.standby_interval
    }

    /// See [`with_ttl`](Self::with_ttl).
    #[must_use]
    pub const fn ttl(&self) -> Duration {
        self.ttl
    }

    /// See [`with_retry`](Self::with_retry).
    #[must_use]
    pub const fn retry(&self) -> RetryPolicy {
        self.retry
    }

    /// See [`with_renewal`](Self::with_renewal).
    #[must_use]
    pub const fn renewal(&self) -> RenewalPolicy {
        self.renewal
    }

    /// See [`with_guard`](Self::with_guard).
    #[must_use]
    pub const fn guard(&self) -> GuardPolicy {
        self.guard
    }

    /// See [`with_local_handoff`](Self::with_local_handoff).
    #[must_use]
    pub const fn local_handoff(&self) -> LocalHandoff {
        self.local_handoff
    }

    /// See [`with_label`](Self::with_label).
    #[must_use]
    pub fn label(&self) -> Option<&str> {
        self.label.as_deref()
    }

    pub(crate) fn cloned_label(&self) -> Option<Arc<str>> {
        self.label.clone()
    }

    pub(super) const fn metric_label(&self) -> &'static str {
        self.metric_label
    }

    pub(crate) const fn recheck(&self) -> Duration {
        self.recheck
    }

    pub(crate) fn has_default_recheck(&self) -> bool {
        self.recheck == DEFAULT_RECHECK
    }

    pub(crate) const fn names_key(&self) -> bool {
        self.names_key
    }

    /// The value that the user set, without the default applied.
    pub(super) const fn op_timeout(&self) -> Option<Duration> {
        self.op_timeout
    }

    /// The value that the user set, without the default applied.
    pub(super) const fn min_validity(&self) -> Option<Duration> {
        self.min_validity
    }
}
