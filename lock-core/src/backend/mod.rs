//! For authors of backends: the interface between this crate and a store.
//!
//! Implement [`LockBackend`], and [`Wakeups`] if the store can wake waiters. A store that can swap
//! a record implements the smaller trait `RecordStore` of the crate `lock-record` instead.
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
    AcquireRequest, Attempt, Busy, Grant, Ownership, Place, Renew, RenewRequest, UNLIMITED,
    WaitKind,
};
pub(crate) use self::messages::{MAX_SILENCE, USUAL_SILENCE};
pub use self::role::Role;
pub use crate::runtime::clock::{Deadline, Moment};
pub use crate::runtime::threads::SharedRuntime;
pub use crate::types::error::{BackendError, BackendErrorCause, BackendErrorKind};
use crate::types::holder::Holder;
pub use crate::types::key::{KeyHasher, LockKey, MAX_KEY_BYTES};
pub use crate::types::owner::{MAX_LABEL_BYTES, Owner};

mod capabilities;
pub mod force;
pub mod kit;
mod messages;
pub mod observed;
#[doc(hidden)]
pub mod plaintext_password;
mod role;
pub mod threaded;

/// A store of locks. Implement this trait to support a new store. Applications call
/// [`Lock`](crate::Lock).
///
/// # Contract
///
/// A backend translates these methods into the store's commands. lock-core decides when to try
/// again, when to renew and when a lock is lost, and it limits the time of each call. So a backend
/// leaves the waiting to lock-core, and starts no request that it has not asked for, except to keep
/// its own connections and data in order.
///
/// The connections are the backend's job, and the [`kit`] does most of it: it opens them in tasks,
/// replaces them, and keeps the subscribers. A backend may send a request again if the first copy
/// was not applied, or if a late copy cannot end a holder's entry. If its client library may repeat
/// other requests, it declares [`Capabilities::resends`]. Any request can reach the store long
/// after its connection broke.
///
/// lock-core drops a call at its timeout, and only then repeats it. Attempts and renewals carry
/// that time as their `patience`. Before the drop, each call is polled once more. The kit learns
/// both the timeout and the last poll from thread-local variables, so use it inside the future of
/// the call, and not in a spawned task: [`Reconnecting`](kit::Reconnecting) then answers that a
/// request without a connection was not sent.
///
/// A backend reports failures as errors. It logs only warnings about the deployment that no error
/// would show, such as a password that is sent without encryption.
///
/// For each key the store has at most one *entry*: an owner, and the instant at which the entry
/// ends. Only locks with several holders have more.
///
/// 1. A request takes effect in one atomic step at the store. A backend that reads first writes
///    only if the store finds the entry unchanged, and otherwise reads again.
///    `exclusion::of_many_concurrent_attempts_one_is_granted`,
///    `exclusion::small_histories_are_linearizable`
/// 2. An entry always has an end, which is set in the same step as the entry.
///    `expiry::every_entry_has_an_end`, `expiry::a_dropped_attempt_leaves_no_entry_without_a_ttl`
/// 3. An entry lasts at least as long as requested, so round a ttl up to the store's resolution. If
///    that is coarser than a millisecond, the test fixture names it. An entry belongs to its owner,
///    and outlives the client that created it. `expiry::an_entry_lasts_at_least_its_ttl`,
///    `expiry::an_entry_outlives_its_guard`, `expiry::an_entry_outlives_the_client_that_took_it`
/// 4. Only [`try_acquire`](LockBackend::try_acquire) creates an entry.
///    `renewal::renewing_after_the_end_does_not_resurrect`,
///    `renewal::renewing_after_a_release_does_not_resurrect`
/// 5. A request changes an entry only if it belongs to the owner in the request. The whole owner is
///    compared. `ownership::a_stranger_cannot_release`, `renewal::a_stranger_cannot_renew`,
///    `ownership::the_whole_owner_is_compared`
/// 6. An error says whether the request may have been applied ([`BackendErrorKind`]). If in doubt,
///    it may have been. `outages::a_request_that_is_reported_as_not_applied_was_not_applied`,
///    `errors::a_store_that_is_down_is_a_failure_and_never_busy`
/// 7. The future of a method may be dropped at any point. The outcome of the request is then
///    unknown. `lifecycle::a_dropped_call_leaves_the_store_usable`
/// 8. If the value at the key is not a lock (another type), the answer is
///    [`BackendErrorKind::Conflict`], and never "busy". The value is not changed.
///    `errors::a_value_that_is_not_a_lock_is_a_conflict`. An entry in the store's lock layout that
///    another program wrote is busy. The store's own tests check that, because no conformance case
///    knows the layout.
///
/// For requests that arrive late, lock-core and [`Quorum`](crate::Quorum) need only two things:
///
/// - A ttl counts from some instant between the call and its effect. It need not be the arrival.
/// - An answer holds for every copy of its request. After "not applied", no copy may ever take
///   effect, so the failure of a retry is unknown. After a confirmed [`Renew::Exactly`], no copy of
///   it may undo a later renewal, unless the backend declares [`Capabilities::resends`].
///
/// Clients may see the end of an entry at different times, but none before its ttl. Until a write
/// removes the entry, a client that has not seen the end may still renew it. That gives no second
/// holder.
///
/// `lock-testkit` tests this contract. Each promise, here and below, is followed by the names of
/// its conformance cases.
///
/// # Locks with several holders
///
/// With [`Capabilities::shared`] or [`Capabilities::counted`], the store has one entry for each
/// holder of a lock. A lock is free when its last entry has ended or was released.
///
/// 1. Each holder and each attempt has a limit, [`AcquireRequest::at_most`]. An attempt is granted
///    only if the lock has fewer holders than the smallest of these limits.
///    `shared::readers_hold_it_together_and_never_with_a_writer`,
///    `shared::concurrent_readers_and_writers_do_not_meet`,
///    `counted::there_are_exactly_as_many_holders_as_allowed`, `counted::the_smallest_limit_counts`
/// 2. Each entry has its own end. `shared::each_reader_has_its_own_ttl`,
///    `counted::a_waiter_takes_the_place_of_a_holder_that_died`
/// 3. A renewal, a release or a repeated attempt concerns only the entry of its owner. If the owner
///    has none and others hold the lock, renewals and releases answer [`Ownership::Taken`].
///    `shared::a_release_ends_one_reader`, `shared::a_repeated_attempt_adds_no_reader`
/// 4. An attempt reserves fencing tokens only if the lock has no other holder. Otherwise its grant
///    has the tokens of the others.
///    `shared::readers_share_a_token_and_the_next_writer_gets_a_greater_one`
/// 5. With [`AcquireRequest::from`], the new owner replaces that one, and gets its limit. The other
///    holders stay. `shared::a_ticket_moves_one_reader`
/// 6. An inspection returns the holder with the entry that lasts longest, and the number of the
///    others in [`Holder::others`]. `shared::an_inspection_counts_the_other_readers`
/// 7. When the lock comes free, all waiters for which it has room get it, not only the first.
///    `shared::readers_that_wait_get_the_lock_together`
/// 8. With [`Capabilities::order`], an attempt is refused unless the lock also has room for all
///    waiters before it. So readers cannot keep a writer waiting forever.
///    `shared::a_waiting_writer_is_served_before_later_readers`
/// 9. [`ForceRelease`](crate::backend::force::ForceRelease) ends all entries of the lock.
///    `shared::force_ends_all_readers`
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
    /// 1. Grants the lock if there is no entry or the entry has ended. Otherwise answers busy, and
    ///    does not change the entry. With [`Capabilities::order`], the answer is also busy while it
    ///    is another waiter's turn. `exclusion::a_held_key_is_busy_for_everybody_else`,
    ///    `expiry::an_entry_ends_by_itself`, `exclusion::a_busy_answer_touches_nothing`. A busy
    ///    answer contains the holder's label, the remaining time of its entry, and an upper bound
    ///    of its fencing token if the store knows one. `lifecycle::a_busy_answer_names_the_holder`
    /// 2. Is idempotent for its owner. If the entry belongs to this owner already, the answer is
    ///    the same grant, and the entry is not changed: a late copy of the request must not shorten
    ///    an entry that was extended since. A copy requests as many tokens as the original.
    ///    `lifecycle::a_repeated_attempt_answers_the_same_grant_and_touches_nothing`,
    ///    `faults::a_late_copy_shortens_nothing`
    /// 3. With `request.from`: grants only while `from` owns the entry, and replaces the owner in
    ///    the same step. Otherwise answers busy. The answer is empty ([`Busy::default`]) only if
    ///    there is no entry; for an entry about which nothing is known, it says when to check
    ///    again. `hand_over::a_hand_over_replaces_the_owner_once`,
    ///    `hand_over::a_hand_over_from_a_stranger_is_refused`,
    ///    `hand_over::a_hand_over_of_a_free_key_is_refused`
    /// 4. With fencing, the grant reserves up to `request.tokens` numbers in the same step.
    ///    They are greater than all numbers that were reserved for this key before, also after a
    ///    release, expiry or loss of data.
    ///    `fencing::a_grant_has_at_least_one_token_and_no_more_than_requested`,
    ///    `fencing::tokens_rise_over_a_thousand_grants`, `fencing::tokens_rise_across_expiry`,
    ///    `fencing::tokens_rise_across_eviction`, `outages::tokens_rise_across_a_restart`
    /// 5. Waits for the holder no longer than [`AcquireRequest::park_for`]. After a busy answer,
    ///    nothing is parked. `waiting::a_wait_of_zero_is_one_attempt`
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError>;

    /// Renews one or thousands of entries, in as few commands as the store allows.
    ///
    /// 1. Answers in the order of the requests. A missing answer counts as unknown. The same key
    ///    may occur several times, for its owner and for an earlier one.
    ///    `renewal::a_thousand_renewals_are_answered_in_order`
    /// 2. [`Renew::AtLeast`] never shortens the remaining time of an entry; [`Renew::Exactly`] sets
    ///    it. `renewal::a_renewal_with_at_least_never_shortens_an_entry`,
    ///    `renewal::a_renewal_with_exactly_can_shorten_an_entry`
    /// 3. Never recreates an entry that has ended.
    ///    `renewal::renewing_after_an_eviction_does_not_resurrect`
    /// 4. A failure for one key does not affect the renewal of the others. If the keys are on
    ///    several servers, neither does a server that does not answer: see
    ///    [`RenewRequest::patience`].
    ///    `renewal::one_key_that_fails_does_not_keep_the_others_from_being_renewed`
    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>>;

    /// Deletes the entry of `key` if `owner` owns it, and wakes waiters.
    ///
    /// 1. [`Ownership::Held`] means that the entry belonged to this owner and is deleted now.
    ///    `ownership::a_release_frees_the_key`, `ownership::releasing_twice_is_harmless`,
    ///    `ownership::a_late_release_leaves_the_next_holder_alone`
    /// 2. If the store has wake-ups, all subscribers of the key are woken.
    ///    `waiting::a_release_wakes_all_subscribers`
    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError>;

    /// Returns the holder of `key`, or `None` if it is free. Reads only. The answer contains the
    /// remaining time of each entry that the store granted.
    /// `lifecycle::an_inspection_returns_the_holder_and_changes_nothing`,
    /// `expiry::every_entry_has_an_end`
    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError>;

    /// Returns each holder of `key`, for [`Election::candidates`](crate::Election::candidates).
    /// Reads only. The default fails as [`Unsupported`](BackendErrorKind::Unsupported). A store
    /// that implements [`details`](force::ForceRelease::details) returns that answer.
    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let _ = key;
        let what = "listing all holders of a lock";
        Err(BackendError::new(BackendErrorKind::Unsupported, what))
    }

    /// The capabilities of this store. They never change.
    /// `lifecycle::capabilities_never_change_and_match_the_behaviour`
    fn capabilities(&self) -> Capabilities;

    /// The wake-ups of this store: `Some` exactly if [`Capabilities::wakeups`] is set.
    ///
    /// There is no default, because a wrapper that forgot to forward it would make every waiter
    /// poll. `lifecycle::capabilities_never_change_and_match_the_behaviour`
    fn wakeups(&self) -> Option<Arc<dyn Wakeups>>;

    /// Where the store is, without secrets. A [`Quorum`](crate::Quorum) refuses two members with
    /// the same address. `None`, which is the default, if it is not known.
    fn address(&self) -> Option<String> {
        None
    }

    /// Asks the server that has `key` about itself. A [`Quorum`](crate::Quorum) gives no vote to a
    /// replica, and one vote to members with the same server. The default [`Role`] is the answer of
    /// a server that does not tell. Called only with [`Capabilities::role`].
    async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
        let _ = key;
        Ok(Role::default())
    }

    /// Waits for the requests that go on after their call has ended, as those of a
    /// [`Quorum`](crate::Quorum) to its slow members. [`Locks::shutdown`](crate::Locks::shutdown)
    /// calls it, and only with [`Capabilities::background`].
    async fn idle(&self) {}
}

/// Wakes the waiters of a key.
#[async_trait]
pub trait Wakeups: Debug + Send + Sync {
    /// Subscribes to the wake-ups of `key`, and with `place` also to those for this place in the
    /// store's queue. Resolves when the subscription is active: every later release is notified.
    /// `waiting::a_release_wakes_all_subscribers`
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError>;

    /// Gives up `place` in the store's queue for `key`, because the waiter has gone.
    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError>;
}

/// One subscription. Dropping it unsubscribes.
/// `waiting::dropping_one_subscription_leaves_the_others`
#[async_trait]
pub trait Wakeup: Debug + Send {
    /// Resolves when the key may have become free. This is a hint: the waiter then asks the store.
    ///
    /// 1. Wake-ups that arrived before the call count.
    ///    `waiting::a_release_between_subscribing_and_waiting_is_not_missed`
    /// 2. Also resolves when a wake-up may have been missed, for example after a reconnect.
    ///    `outages::a_subscription_outlives_cut_connections`
    /// 3. Cancel safe: dropping the future does not lose a wake-up.
    ///    `waiting::an_unfinished_wait_can_be_dropped`
    async fn notified(&mut self);
}
