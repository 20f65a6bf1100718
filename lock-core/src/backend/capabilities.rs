//! The optional capabilities of a store.

use std::time::Duration;

/// The capabilities of a store. lock-core uses only those that are declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Capabilities {
    /// Grants carry fencing tokens.
    pub fencing: bool,
    /// A release wakes waiters: [`LockBackend::wakeups`](super::LockBackend::wakeups) is `Some`.
    pub wakeups: bool,
    /// The store serves waiters in the order of their first attempt, and
    /// [`Busy::recheck`](super::Busy::recheck) says how soon to retry. A waiter has its place at
    /// the latest when the store responds to its second attempt. Waiters that neither retry nor
    /// leave are skipped: together they delay the others by at most a minute.
    /// `waiting::waiters_are_served_in_the_order_they_came`,
    /// `waiting::dead_waiters_delay_the_queue_by_at_most_a_minute`
    pub order: bool,
    /// [`AcquireRequest::from`](super::AcquireRequest::from) is supported.
    pub hand_over: bool,
    /// [`LockBackend::renew`](super::LockBackend::renew) accepts any ttl, longer or shorter than
    /// that of the grant.
    pub any_ttl: bool,
    /// An attempt may ask for more than [`MAX_TTL`](crate::MAX_TTL). A scheduled job then writes
    /// its result and its history without a renewal.
    /// `expiry::the_longest_ttl_works_and_a_ttl_out_of_bounds_is_refused`
    pub long_grants: bool,
    /// Entries survive a restart of the store.
    pub survives_restart: bool,
    /// The client library may silently resend any request, so an old copy may arrive late. Without
    /// this capability, a backend resends only requests whose late copy cannot remove or shorten a
    /// holder's entry, and never reports a request as not applied if a copy may have been applied.
    pub resends: bool,
    /// All calls work on any tokio runtime, even while other runtimes are blocked. Locks are then
    /// renewed on lock-core's background thread, and stay held while the application computes. That
    /// thread also renews and releases the locks of a runtime that has shut down.
    /// `renewal::a_lock_stays_held_while_its_holder_computes`
    pub any_runtime: bool,
    /// Any number of readers can hold a lock concurrently:
    /// [`AcquireRequest::at_most`](super::AcquireRequest::at_most) can be
    /// [`UNLIMITED`](super::UNLIMITED).
    pub shared: bool,
    /// Semaphores are supported: [`AcquireRequest::at_most`](super::AcquireRequest::at_most) can be
    /// any other number.
    pub counted: bool,
    /// [`LockBackend::role`](super::LockBackend::role) asks the server for its role.
    pub role: bool,
    /// Requests can keep running after their call has returned or was dropped, and
    /// [`LockBackend::idle`](super::LockBackend::idle) waits for them.
    pub background: bool,
    /// Each machine has its own store at the same address, as with files. A
    /// [`Quorum`](crate::Quorum) rejects such a store, because two machines could each reach a
    /// majority.
    pub one_machine: bool,
    /// The store's preferred delay between attempts for a busy lock, because requests cost money or
    /// are rate-limited. It grows to a sixth of the ttl in long waits. It replaces only the delays
    /// of the default retry policy and the default recheck interval.
    pub pause: Option<Duration>,
    /// One call of [`renew`](super::LockBackend::renew) for thousands of entries is no slower than
    /// concurrent calls for the same entries, as if it were one transaction. lock-core then sends
    /// one call at a time, and the renewals and extensions that arrive in the meantime share the
    /// next one.
    ///
    /// Do not declare it if a call sends a request for each entry, or goes to several servers: one
    /// slow request would delay the renewals of all other locks.
    pub merged_renewals: bool,
    /// A hundred concurrent calls of [`inspect`](super::LockBackend::inspect) take about as long as
    /// one, because they share requests or are pipelined. [`AnyLock`](crate::AnyLock) then reads
    /// its locks in groups, and tries only those that look free.
    ///
    /// Do not declare it if each call needs a connection of its own, or if requests cost money.
    pub batched_reads: bool,
    /// A client considers an entry expired only after it has watched the entry for its whole ttl,
    /// because the store's timestamps are not used. Scheduled jobs reject such a store, because
    /// the entries that record their earlier runs would appear not to have expired.
    pub watched_expiry: bool,
    /// For a store with [`order`](Self::order): clients without wake-ups poll outside its queue. So
    /// that they do not starve, a process that keeps acquiring a lock checks once a second whether
    /// such a client has written a *claim*, as on a store without a queue. A claim is a helper
    /// entry with which a waiter asks to get the lock next.
    ///
    /// A candidate with a [standby interval](crate::Election::with_standby_interval) waits outside
    /// the queue of such a store too, and relies on a subscription without a place.
    pub unqueued_waiters: bool,
    /// After it may have lost entries, the store grants no new lock for this long. A lock is then
    /// renewed at least three times within that time, so that its holder learns of a loss first.
    pub recovery_pause: Option<Duration>,
    /// During its [`recovery_pause`](Self::recovery_pause), the store gives lost entries back to
    /// their holders: see [`LockBackend::reclaim`](super::LockBackend::reclaim).
    pub reclaim: bool,
}

impl Capabilities {
    /// A store without optional capabilities.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            fencing: false,
            wakeups: false,
            order: false,
            hand_over: false,
            any_ttl: false,
            long_grants: false,
            survives_restart: false,
            resends: false,
            any_runtime: false,
            shared: false,
            counted: false,
            role: false,
            background: false,
            one_machine: false,
            pause: None,
            merged_renewals: false,
            batched_reads: false,
            watched_expiry: false,
            unqueued_waiters: false,
            recovery_pause: None,
            reclaim: false,
        }
    }

    /// Declares whether grants carry fencing tokens.
    #[must_use]
    pub const fn with_fencing(mut self, fencing: bool) -> Self {
        self.fencing = fencing;
        self
    }

    /// Declares whether a release wakes waiters.
    #[must_use]
    pub const fn with_wakeups(mut self, wakeups: bool) -> Self {
        self.wakeups = wakeups;
        self
    }

    /// Declares whether waiters are served in FIFO order.
    #[must_use]
    pub const fn with_order(mut self, order: bool) -> Self {
        self.order = order;
        self
    }

    /// Declares whether an entry can move to a new owner.
    #[must_use]
    pub const fn with_hand_over(mut self, hand_over: bool) -> Self {
        self.hand_over = hand_over;
        self
    }

    /// Declares whether an entry can be renewed with any ttl.
    #[must_use]
    pub const fn with_any_ttl(mut self, any_ttl: bool) -> Self {
        self.any_ttl = any_ttl;
        self
    }

    /// Declares whether an attempt may ask for more than [`MAX_TTL`](crate::MAX_TTL).
    #[must_use]
    pub const fn with_long_grants(mut self, long_grants: bool) -> Self {
        self.long_grants = long_grants;
        self
    }

    /// Declares whether entries survive a restart of the store.
    #[must_use]
    pub const fn with_survives_restart(mut self, survives_restart: bool) -> Self {
        self.survives_restart = survives_restart;
        self
    }

    /// Declares whether the client library may resend a request on its own.
    #[must_use]
    pub const fn with_resends(mut self, resends: bool) -> Self {
        self.resends = resends;
        self
    }

    /// Declares whether all calls work on any tokio runtime, even while other runtimes are blocked.
    #[must_use]
    pub const fn with_any_runtime(mut self, any_runtime: bool) -> Self {
        self.any_runtime = any_runtime;
        self
    }

    /// Declares whether any number of readers can hold a lock concurrently.
    #[must_use]
    pub const fn with_shared(mut self, shared: bool) -> Self {
        self.shared = shared;
        self
    }

    /// Declares whether a limited number of owners can hold a lock concurrently.
    #[must_use]
    pub const fn with_counted(mut self, counted: bool) -> Self {
        self.counted = counted;
        self
    }

    /// Declares whether the server can be asked for its [`Role`](super::Role).
    #[must_use]
    pub const fn with_role(mut self, role: bool) -> Self {
        self.role = role;
        self
    }

    /// Declares whether requests can keep running after their call has returned or was dropped.
    #[must_use]
    pub const fn with_background(mut self, background: bool) -> Self {
        self.background = background;
        self
    }

    /// Declares whether only the processes of one machine share the store.
    #[must_use]
    pub const fn with_one_machine(mut self, one_machine: bool) -> Self {
        self.one_machine = one_machine;
        self
    }

    /// Declares the store's preferred delay between attempts for a busy lock.
    #[must_use]
    pub const fn with_pause(mut self, pause: Option<Duration>) -> Self {
        self.pause = pause;
        self
    }

    /// Declares whether renewals wait for the call in flight, and share the next one.
    #[must_use]
    pub const fn with_merged_renewals(mut self, merged_renewals: bool) -> Self {
        self.merged_renewals = merged_renewals;
        self
    }

    /// Declares whether many concurrent inspections take about as long as one.
    #[must_use]
    pub const fn with_batched_reads(mut self, batched_reads: bool) -> Self {
        self.batched_reads = batched_reads;
        self
    }

    /// Declares whether a client must watch an entry for its whole ttl to consider it expired.
    #[must_use]
    pub const fn with_watched_expiry(mut self, watched_expiry: bool) -> Self {
        self.watched_expiry = watched_expiry;
        self
    }

    /// Declares whether clients without wake-ups poll outside the store's queue.
    #[must_use]
    pub const fn with_unqueued_waiters(mut self, unqueued_waiters: bool) -> Self {
        self.unqueued_waiters = unqueued_waiters;
        self
    }

    /// Declares how long the store grants no new lock after it may have lost entries.
    #[must_use]
    pub const fn with_recovery_pause(mut self, recovery_pause: Option<Duration>) -> Self {
        self.recovery_pause = recovery_pause;
        self
    }

    /// Declares whether the store gives lost entries back to their holders.
    #[must_use]
    pub const fn with_reclaim(mut self, reclaim: bool) -> Self {
        self.reclaim = reclaim;
        self
    }

    /// The ttl of an attempt for an entry that must last for `lifetime`. If it is shorter, a
    /// renewal must follow.
    #[cfg(feature = "calendar")]
    pub(crate) fn first_ttl(&self, lifetime: Duration) -> Duration {
        if self.long_grants {
            lifetime
        } else {
            lifetime.min(crate::policy::MAX_TTL)
        }
    }
}
