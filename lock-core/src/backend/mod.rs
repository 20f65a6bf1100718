//! For authors of backends: the interface between this crate and a store.
//!
//! Implement [`LockBackend`], and [`Wakeups`] if the store can wake waiters. A store that can
//! compare-and-swap a record implements the smaller trait `RecordStore` of the crate `lock-record`
//! instead.
//!
//! | Module | Content |
//! |---|---|
//! | [`kit`] | connections, addresses, credentials and subscribers, for a store with a server |
//! | [`threaded`] | an adapter for a client that blocks |
//! | [`force`] | an optional trait for operators |
//! | [`observed`] | a wrapper that reports every call |

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;

pub use self::capabilities::Capabilities;
use self::force::LockDetails;
pub use self::messages::{
    AcquireRequest, Attempt, Busy, Grant, Place, Renew, RenewRequest, UNLIMITED, WaitKind,
};
pub(crate) use self::messages::{MAX_SILENCE, USUAL_SILENCE};
pub(crate) use self::recovery::HeldLocks;
pub use self::recovery::{Holders, ReclaimRequest};
pub use self::role::Role;
pub use crate::runtime::clock::{Deadline, Moment};
pub use crate::runtime::threads::SharedRuntime;
pub use crate::types::error::{BackendError, BackendErrorCause, BackendErrorKind};
use crate::types::holder::Holder;
pub use crate::types::key::{KeyHasher, LockKey, MAX_KEY_BYTES};
pub use crate::types::owner::{MAX_LABEL_BYTES, Owner};
pub use crate::types::ownership::Ownership;

mod capabilities;
pub mod force;
pub mod kit;
mod messages;
pub mod observed;
#[doc(hidden)]
pub mod plaintext_password;
mod recovery;
mod role;
pub mod threaded;

/// A store of locks. Implement this trait to support a new store. Applications call
/// [`Lock`](crate::Lock).
///
/// # Skeleton
///
/// Six methods are required. Copy their signatures, because an implementation must name the same
/// lifetimes.
///
/// ```
/// use std::sync::Arc;
///
/// use async_trait::async_trait;
/// use lock_core::backend::{
///     AcquireRequest, Attempt, BackendError, LockKey, Owner, Ownership, RenewRequest,
/// };
/// use lock_core::{Capabilities, Holder, LockBackend, Wakeups};
///
/// #[derive(Debug)]
/// struct MyStore;
///
/// #[async_trait]
/// impl LockBackend for MyStore {
///     async fn try_acquire<'a>(
///         &self,
///         request: AcquireRequest<'a>,
///     ) -> Result<Attempt, BackendError> {
///         todo!("create an entry for {} unless it has one", request.key)
///     }
///
///     async fn renew<'a>(
///         &self,
///         renewals: &'a [RenewRequest<'a>],
///     ) -> Vec<Result<Ownership, BackendError>> {
///         todo!("return {} results, in the order of the requests", renewals.len())
///     }
///
///     async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
///         todo!("delete the entry of {key} if it belongs to {owner:?}")
///     }
///
///     async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
///         todo!("read the entry of {key}")
///     }
///
///     fn capabilities(&self) -> Capabilities {
///         Capabilities::new()
///     }
///
///     fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
///         None
///     }
/// }
/// ```
///
/// # Contract
///
/// For each key the store has at most one *entry*: an owner, and the instant at which the entry
/// expires. Only a lock with several holders has more than one entry.
///
/// 1. A request takes effect in one atomic step at the store. A backend that reads before it writes
///    must make the write conditional on the entry being unchanged, and must read again if the
///    entry has changed. Tests: `exclusion::of_many_concurrent_attempts_one_is_granted`,
///    `exclusion::small_histories_are_linearizable`.
/// 2. An entry always has an expiry, which is set in the same step that creates the entry. Tests:
///    `expiry::every_entry_has_an_end`, `expiry::a_dropped_attempt_leaves_no_entry_without_a_ttl`.
/// 3. An entry lasts at least as long as requested, so round a ttl up to the store's resolution. If
///    the resolution is coarser than a millisecond, declare it in the test fixture. An entry
///    belongs to its owner, and outlives the client that created it. Tests:
///    `expiry::an_entry_lasts_at_least_its_ttl`, `expiry::an_entry_outlives_its_guard`,
///    `expiry::an_entry_outlives_the_client_that_took_it`.
/// 4. Only [`try_acquire`](LockBackend::try_acquire) and [`reclaim`](LockBackend::reclaim) create
///    an entry. Tests:
///    `renewal::renewing_after_the_end_does_not_resurrect`,
///    `renewal::renewing_after_a_release_does_not_resurrect`.
/// 5. A request changes an entry only if it belongs to the owner in the request. The whole owner is
///    compared. Tests: `ownership::a_stranger_cannot_release`, `renewal::a_stranger_cannot_renew`,
///    `ownership::the_whole_owner_is_compared`.
/// 6. An error says whether the request may have been applied ([`BackendErrorKind`]). If in doubt,
///    report that it may have been. Tests:
///    `outages::a_request_that_is_reported_as_not_applied_was_not_applied`,
///    `errors::a_store_that_is_down_is_a_failure_and_never_busy`.
/// 7. The future of a method may be dropped at any point. The outcome of the request is then
///    unknown. Test: `lifecycle::a_dropped_call_leaves_the_store_usable`.
/// 8. If the value at the key is not a lock (for example, it has another type), the result is
///    [`BackendErrorKind::Conflict`], and never "busy". The value is not changed. Test:
///    `errors::a_value_that_is_not_a_lock_is_a_conflict`. If another program has written an entry
///    in the store's lock format, the lock is busy. The store's own tests check that, because no
///    conformance case knows that format.
///
/// The conformance tests of `lock-testkit` check this contract. Each rule in the documentation of
/// this trait and its methods is followed by the names of the tests that check it.
///
/// # Late and repeated requests
///
/// Any request can reach the store long after its connection broke. A backend may resend a request
/// in two cases:
///
/// - The store did not apply the original request.
/// - The request cannot remove or shorten a holder's entry, even if it arrives late.
///
/// If the store's client library may resend requests in any other case, the backend must declare
/// [`Capabilities::resends`].
///
/// To stay safe when a request arrives late, lock-core and [`Quorum`](crate::Quorum) need only two
/// guarantees from a backend:
///
/// - An entry's ttl starts to count at some point between the call of the backend's method and the
///   moment when the request takes effect. It may start before the request reaches the store.
/// - If the backend sends a request more than once, the result that it reports must cover every
///   copy. It may report "not applied" only if no copy can ever take effect. So if the first copy
///   may have arrived and a retry fails, it must report an unknown outcome. After it has reported
///   success for a [`Renew::Exactly`], no late copy of that request may undo a later renewal. A
///   backend that declares [`Capabilities::resends`] is exempt from this last rule.
///
/// Clients may disagree on when an entry has expired, but no client may consider it expired before
/// its ttl has passed. A client that still considers the entry valid may renew it, as long as no
/// other write has removed the entry. Such a late renewal cannot cause a second holder, because
/// another client must first replace the entry to get the lock.
///
/// # Locks with several holders
///
/// With [`Capabilities::shared`] or [`Capabilities::counted`], the store has one entry for each
/// holder of a lock. A lock is free when its last entry has expired or was released.
///
/// 1. Each attempt sets a limit on the number of concurrent holders, [`AcquireRequest::at_most`].
///    An attempt is granted only if the number of current holders is below its own limit, and below
///    the limit of each of those holders. Tests:
///    `shared::readers_hold_it_together_and_never_with_a_writer`,
///    `shared::concurrent_readers_and_writers_do_not_meet`,
///    `counted::there_are_exactly_as_many_holders_as_allowed`,
///    `counted::the_smallest_limit_counts`.
/// 2. Each entry has its own expiry. Tests: `shared::each_reader_has_its_own_ttl`,
///    `counted::a_waiter_takes_the_place_of_a_holder_that_died`.
/// 3. A renewal, a release or a resent attempt affects only the entry of its owner. If that owner
///    has no entry and others hold the lock, renewals and releases return [`Ownership::Taken`].
///    Tests: `shared::a_release_ends_one_reader`, `shared::a_repeated_attempt_adds_no_reader`.
/// 4. An attempt reserves fencing tokens only if the lock has no other holder. Otherwise its grant
///    has the same tokens as the other holders. Test:
///    `shared::readers_share_a_token_and_the_next_writer_gets_a_greater_one`.
/// 5. In a hand-over, the new owner replaces the owner named in [`AcquireRequest::from`], and
///    inherits that owner's `at_most`. The other holders stay. Test:
///    `shared::a_ticket_moves_one_reader`.
/// 6. An inspection returns the holder with the entry that lasts longest, and the number of the
///    others in [`Holder::others`]. Test: `shared::an_inspection_counts_the_other_readers`.
/// 7. When the lock becomes free, it is granted to as many waiters as it has room for, and not only
///    to the first waiter. Test: `shared::readers_that_wait_get_the_lock_together`.
/// 8. With [`Capabilities::order`], an attempt is granted only if the lock also has room for all
///    waiters ahead of the caller in the store's queue. So readers cannot keep a writer waiting
///    forever. Test: `shared::a_waiting_writer_is_served_before_later_readers`.
/// 9. [`ForceRelease`](crate::backend::force::ForceRelease) removes all entries of the lock. Test:
///    `shared::force_ends_all_readers`.
///
/// # Connections, timeouts and logging
///
/// A backend translates these methods into the store's commands. lock-core decides when to retry,
/// when to renew and when a lock is lost, and it applies a timeout to each call. So a backend does
/// not wait for locks. It sends only the requests that lock-core asks for, and those that maintain
/// its own connections and data.
///
/// The backend manages its own connections. The helpers in the module [`kit`] do most of that work:
/// they open connections in background tasks, replace broken connections, and track the subscribers
/// to wake-ups.
///
/// When a call to the backend times out, lock-core polls its future one last time and then drops
/// it. A retry starts only after the drop. The last poll lets the connection helper
/// [`Reconnecting`](kit::Reconnecting) report that the request was never sent, if it was still
/// waiting for a connection. The backend can read the timeout of an attempt or a renewal from the
/// request's `patience` field.
///
/// Use the helpers in `kit` inside the future of the backend method, and not in a spawned task.
/// They read the call's timeout, and whether it has expired, from a thread-local variable.
/// lock-core sets that variable only while it polls the method's future.
///
/// A backend reports failures as errors. It logs only warnings about the deployment that no error
/// would show, such as a password that is sent without encryption.
#[cfg_attr(feature = "mock", mockall::automock)]
#[allow(
    unknown_or_malformed_diagnostic_attributes,
    reason = "`automock` copies the next attribute to the mock's impl, where it has no effect"
)]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a lock backend",
    label = "not a `LockBackend`",
    note = "connect first, and await the connection: \
            `Locks::new(RedisBackend::connect(url).await?)`",
    note = "pass an `Arc<dyn LockBackend>` to `Locks::from_arc`"
)]
#[async_trait]
pub trait LockBackend: Debug + Send + Sync + 'static {
    /// Tries once to make `request.owner` the owner of `request.key` for `request.ttl`.
    ///
    /// 1. Grants the lock if there is no entry or the entry has expired. Otherwise returns busy,
    ///    and does not change the entry. With [`Capabilities::order`], the result is also busy
    ///    while another waiter is ahead in the store's queue. Tests:
    ///    `exclusion::a_held_key_is_busy_for_everybody_else`, `expiry::an_entry_ends_by_itself`,
    ///    `exclusion::a_busy_answer_touches_nothing`. A busy response contains the holder's label,
    ///    the remaining time of its entry, and an upper bound of its fencing token if the store
    ///    knows one. Test: `lifecycle::a_busy_answer_names_the_holder`.
    /// 2. Is idempotent for its owner. If the entry already belongs to this owner, the result is
    ///    the same grant, and the entry is not changed: a late copy of the request must not shorten
    ///    an entry that was extended since. A resent request asks for as many fencing tokens as the
    ///    original. Tests:
    ///    `lifecycle::a_repeated_attempt_answers_the_same_grant_and_touches_nothing`,
    ///    `faults::a_late_copy_shortens_nothing`.
    /// 3. If `request.from` is set (a hand-over), grants the lock only while `from` owns the entry,
    ///    and replaces the owner in the same step. Otherwise returns busy. The busy response is
    ///    empty ([`Busy::default`]) only if there is no entry. If an entry exists but nothing is
    ///    known about it, set [`Busy::recheck`], so that the response is not empty. Tests:
    ///    `hand_over::a_hand_over_replaces_the_owner_once`,
    ///    `hand_over::a_hand_over_from_a_stranger_is_refused`,
    ///    `hand_over::a_hand_over_of_a_free_key_is_refused`.
    /// 4. If the store has fencing tokens, the grant reserves up to `request.tokens` numbers in the
    ///    same step. They are greater than all numbers that were reserved for this key before, even
    ///    after a release, expiry or loss of data. Tests:
    ///    `fencing::a_grant_has_at_least_one_token_and_no_more_than_requested`,
    ///    `fencing::tokens_rise_over_a_thousand_grants`, `fencing::tokens_rise_across_expiry`,
    ///    `fencing::tokens_rise_across_eviction`, `outages::tokens_rise_across_a_restart`.
    /// 5. Waits for the holder no longer than [`AcquireRequest::park_for`]. After a busy response,
    ///    the attempt must no longer be waiting in the store. Test:
    ///    `waiting::a_wait_of_zero_is_one_attempt`.
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError>;

    /// Renews a batch of entries, which may have one entry or thousands, in as few commands as the
    /// store allows.
    ///
    /// 1. Returns the results in the order of the requests. A missing result counts as an unknown
    ///    outcome. The same key may occur several times, for example with its current owner and
    ///    with an earlier owner. Test: `renewal::a_thousand_renewals_are_answered_in_order`.
    /// 2. [`Renew::AtLeast`] never shortens the remaining time of an entry; [`Renew::Exactly`] sets
    ///    it. Tests: `renewal::a_renewal_with_at_least_never_shortens_an_entry`,
    ///    `renewal::a_renewal_with_exactly_can_shorten_an_entry`.
    /// 3. Never recreates an entry that has expired or was removed. Test:
    ///    `renewal::renewing_after_an_eviction_does_not_resurrect`.
    /// 4. A failure for one key does not affect the renewal of the others. If the keys are on
    ///    several servers, an unresponsive server does not affect the keys on the other servers:
    ///    see [`RenewRequest::patience`]. Test:
    ///    `renewal::one_key_that_fails_does_not_keep_the_others_from_being_renewed`.
    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>>;

    /// Deletes the entry of `key` if `owner` owns it, and wakes waiters.
    ///
    /// 1. [`Ownership::Held`] means that the entry belonged to this owner and is deleted now.
    ///    Tests: `ownership::a_release_frees_the_key`, `ownership::releasing_twice_is_harmless`,
    ///    `ownership::a_late_release_leaves_the_next_holder_alone`.
    /// 2. If the store has wake-ups, all subscribers of the key are woken. Test:
    ///    `waiting::a_release_wakes_all_subscribers`.
    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError>;

    /// Returns the holder of `key`, or `None` if the lock is free. It changes nothing in the store.
    /// The result must contain the entry's remaining time, unless another program wrote the entry.
    /// Tests: `lifecycle::an_inspection_returns_the_holder_and_changes_nothing`,
    /// `expiry::every_entry_has_an_end`.
    ///
    /// Concurrent calls may share a request ([`Capabilities::batched_reads`]), but a call must not
    /// use a request that was sent before the call began. A job reads its notes after it has
    /// acquired its lock, and an older response could make it run twice.
    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError>;

    /// Returns each holder of `key`, for [`Election::candidates`](crate::Election::candidates). It
    /// changes nothing in the store. The default implementation fails with
    /// [`Unsupported`](BackendErrorKind::Unsupported). If the backend implements
    /// [`details`](force::ForceRelease::details), this method returns the same result as `details`.
    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let _ = key;
        let what = "listing all holders of a lock";
        Err(BackendError::new(BackendErrorKind::Unsupported, what))
    }

    /// The capabilities of this store. They never change. Test:
    /// `lifecycle::capabilities_never_change_and_match_the_behaviour`.
    fn capabilities(&self) -> Capabilities;

    /// Returns the interface for subscribing to this store's wake-ups. The result is `Some` if and
    /// only if [`Capabilities::wakeups`] is set.
    ///
    /// This method has no default implementation. With a default of `None`, a backend that wraps
    /// another backend could forget to forward the method, and every waiter would have to poll.
    /// Test: `lifecycle::capabilities_never_change_and_match_the_behaviour`.
    fn wakeups(&self) -> Option<Arc<dyn Wakeups>>;

    /// The address of the store, without secrets, or `None` (the default) if it is not known. A
    /// [`Quorum`](crate::Quorum) rejects two members with the same address.
    fn address(&self) -> Option<String> {
        None
    }

    /// Returns whether the server that stores `key` is a replica, and the identity of that server.
    /// lock-core calls this method only if [`Capabilities::role`] is set.
    ///
    /// A [`Quorum`](crate::Quorum) gives no vote to a replica, and only one vote to members that
    /// share a server. The default [`Role`] describes a server that is not a replica, and has no
    /// known identity.
    async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
        let _ = key;
        Ok(Role::default())
    }

    /// Waits for the requests that continue after their call has returned, such as those of a
    /// [`Quorum`](crate::Quorum) to its slow members. [`Locks::shutdown`](crate::Locks::shutdown)
    /// calls it if [`Capabilities::background`] is set.
    async fn idle(&self) {}

    /// Gives a holder the entry back that a restart or a failover has lost. lock-core calls it if
    /// [`Capabilities::reclaim`] is set, and a renewal or a release has not found the entry.
    ///
    /// [`Ownership::Held`] means that the owner has its entry again, and that nobody else has had
    /// the lock. After any other result the lock is lost. The default implementation refuses.
    ///
    /// It must refuse unless the store has begun a recovery pause after
    /// [`confirmed`](ReclaimRequest::confirmed), so that it undoes neither a release nor a
    /// deletion. Test: `renewal::reclaiming_without_a_recovery_does_not_resurrect`.
    ///
    /// The suite cannot restart a store, so test these rules yourself:
    ///
    /// - It refuses if the request reaches the store after its [`end`](ReclaimRequest::end).
    /// - It refuses if the store has issued a greater fencing token for this lock, or has no room
    ///   for the holder. It replaces no entry, and ignores the queue.
    /// - The restored entry lasts until `end`, and later grants get greater tokens.
    /// - With [`only_asks`](ReclaimRequest::only_asks), it returns the same result, and restores
    ///   nothing.
    async fn reclaim<'a>(&self, request: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        let _ = request;
        Ok(Ownership::Absent)
    }

    /// Tells a store with a [`Capabilities::recovery_pause`] whose locks to
    /// [check](Holders::check_all) after a restart or a failover. lock-core calls it once for each
    /// [`Locks`](crate::Locks). A backend that wraps another one forwards it, or else holders learn
    /// of such an event only at their next renewal.
    fn add_holders(&self, holders: Holders) {
        let _ = holders;
    }
}

/// Wakes the waiters of a key.
#[async_trait]
pub trait Wakeups: Debug + Send + Sync {
    /// Subscribes to the wake-ups of `key`. If `place` is given, also subscribes to the wake-ups
    /// that are addressed to that place in the store's queue. Resolves when the subscription is
    /// active, so that every later release causes a wake-up. Test:
    /// `waiting::a_release_wakes_all_subscribers`.
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError>;

    /// Removes `place` from the store's queue for `key`, because its waiter has stopped waiting.
    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError>;
}

/// A subscription to the wake-ups of one lock. Dropping it unsubscribes. Test:
/// `waiting::dropping_one_subscription_leaves_the_others`.
#[async_trait]
pub trait Wakeup: Debug + Send {
    /// Resolves when the key may have become free. This is a hint: the waiter then sends an
    /// attempt.
    ///
    /// 1. Resolves immediately if a wake-up arrived before the call. Test:
    ///    `waiting::a_release_between_subscribing_and_waiting_is_not_missed`.
    /// 2. Also resolves when a wake-up may have been missed, for example after a reconnect. Test:
    ///    `outages::a_subscription_outlives_cut_connections`.
    /// 3. Cancel safe: dropping the future does not lose a wake-up. Test:
    ///    `waiting::an_unfinished_wait_can_be_dropped`.
    async fn notified(&mut self);
}
