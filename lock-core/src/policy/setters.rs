//! The setters of [`LockOptions`](crate::LockOptions) for the types that create or describe locks.

/// Generates the setters. The type needs a method `map_options` that applies a function to its
/// `LockOptions` or `OptionOverrides`.
macro_rules! option_setters {
    () => {
        /// How long a grant lasts without renewal: 10 ms to 24 h. Default: 30 s.
        #[must_use]
        pub fn with_ttl(self, ttl: Duration) -> Self {
            self.map_options(|options| options.with_ttl(ttl))
        }

        /// When to retry and when to give up. Default: exponential backoff from 10 ms to 1 s, for
        /// 30 s.
        ///
        /// A time limit that was set earlier is kept, unless `retry` sets its own.
        #[must_use]
        pub fn with_retry(self, retry: RetryPolicy) -> Self {
            self.map_options(|options| options.with_retry(retry))
        }

        /// The maximum time that `acquire` waits. The same as [`RetryPolicy::give_up_after`] on the
        /// current retry policy.
        #[must_use]
        pub fn with_wait(self, wait: Duration) -> Self {
            self.map_options(|options| options.with_wait(wait))
        }

        /// Whether, how often and for how long the lock is renewed. Default: three times per ttl.
        #[must_use]
        pub fn with_renewal(self, renewal: RenewalPolicy) -> Self {
            self.map_options(|options| options.with_renewal(renewal))
        }

        /// What dropping the guard does. Default: release the lock.
        #[must_use]
        pub fn with_guard(self, guard: GuardPolicy) -> Self {
            self.map_options(|options| options.with_guard(guard))
        }

        /// How often a released lock passes directly to the next waiter of the same process.
        /// Default: at most 64 times, within 5 ms.
        #[must_use]
        pub fn with_local_handoff(self, handoff: LocalHandoff) -> Self {
            self.map_options(|options| options.with_local_handoff(handoff))
        }

        /// A label that others see while the lock is held: see [`LockOptions::with_label`].
        /// Default: none.
        #[must_use]
        pub fn with_label(self, label: impl Into<String>) -> Self {
            self.map_options(|options| options.with_label(label))
        }

        /// The kind of the lock in its metrics, such as `payment`: see
        /// [`LockOptions::with_metric_label`]. Default: empty.
        #[must_use]
        pub fn with_metric_label(self, name: &'static str) -> Self {
            self.map_options(|options| options.with_metric_label(name))
        }

        /// How long one request to the store may take: see [`LockOptions::with_op_timeout`].
        /// Default: a fifth of the ttl, at most 2 s.
        #[must_use]
        pub fn with_op_timeout(self, timeout: Duration) -> Self {
            self.map_options(|options| options.with_op_timeout(timeout))
        }

        /// The minimum validity of a new guard: see [`LockOptions::with_min_validity`]. Default:
        /// half the ttl.
        #[must_use]
        pub fn with_min_validity(self, validity: Duration) -> Self {
            self.map_options(|options| options.with_min_validity(validity))
        }

        /// Whether the key is logged when the lock is lost: see [`LockOptions::with_key_in_logs`].
        /// Default: `false`.
        #[must_use]
        pub fn with_key_in_logs(self, allowed: bool) -> Self {
            self.map_options(|options| options.with_key_in_logs(allowed))
        }

        /// Replaces all options.
        #[must_use]
        pub fn with_options(self, options: LockOptions) -> Self {
            self.map_options(|_| options.into())
        }
    };
}
pub(crate) use option_setters;
