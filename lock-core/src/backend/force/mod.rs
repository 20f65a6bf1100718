//! For operators: inspecting locks, removing one from a holder that is dead or stuck, and checking
//! how a store is set up. Applications do not need it.

mod condition;
mod details;
mod finding;

use std::time::Duration;

use async_trait::async_trait;

pub use self::condition::{ForceCondition, ForceOutcome, ForcedHolders};
pub use self::details::{Age, HolderDetails, LockDetails, WaiterDetails};
pub use self::finding::{Finding, Verdict};
use crate::backend::LockBackend;
use crate::types::error::{BackendError, BackendErrorKind};
use crate::types::fencing::FencingToken;
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// A store in which an operator can remove a lock from a holder that is dead or stuck.
///
/// Use it only in tools that people run, such as `fencelock release --force`.
///
/// **Warning:** after a forced release, the old holder relies on its lock until its next renewal,
/// so the next holder may run at the same time. If it may be alive, [revoke](Self::revoke) its
/// lock instead.
#[async_trait]
pub trait ForceRelease: LockBackend {
    /// Deletes the entry of `key` for any owner, wakes waiters, and returns the former holder;
    /// `None` if there was no entry.
    ///
    /// 1. It is one atomic step in the store. `force::force_frees_the_lock_and_names_its_holder`,
    ///    `force::force_on_a_free_lock_reports_no_holder`, `force::force_wakes_all_waiters`
    /// 2. If the store has fencing, it reserves a token in the same step, greater than all tokens
    ///    that were reserved for this key before. A resource that has seen it rejects the old
    ///    holder's writes. `force::tokens_rise_across_force`
    /// 3. A value that is not a lock is a [`Conflict`](crate::BackendErrorKind::Conflict), and is
    ///    not changed. `force::force_does_not_delete_a_value_that_is_not_a_lock`
    ///
    /// On Redis, a string counts as a lock only if it has this library's format and an expiry. Any
    /// other string may be application data, so its conflict has the cause
    /// [`Data`](crate::backend::BackendErrorCause::Data). To delete such a string, for example the
    /// lock of another library, set [`ForceCondition::deletes_data`].
    ///
    /// # Errors
    ///
    /// The same as for [`LockBackend::release`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entry may or may not have been deleted.
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError>;

    /// Deletes the entries of `key` that match `condition`, and wakes waiters.
    ///
    /// 1. Compares and deletes in one atomic step. If no holder matches, nothing changes.
    ///    `mending::force_with_a_token_spares_the_next_holder`,
    ///    `mending::force_with_a_label_compares_the_whole_label`,
    ///    `mending::force_with_a_condition_wakes_the_waiters`
    /// 2. If no holder is left, it reserves a token as [`force_release`](Self::force_release) does.
    ///    `mending::tokens_rise_across_force_with_a_condition`
    /// 3. The other holders keep their entries and their token. A greater token would make their
    ///    writes stale too. `each_holder::force_with_a_label_leaves_the_other_holders`
    ///
    /// While others hold the lock, no fencing token stops the writes of a removed holder.
    ///
    /// # Errors
    ///
    /// [`Unsupported`](crate::BackendErrorKind::Unsupported) if the store cannot do it, which is
    /// the default, or if the condition has a token and the store has no fencing. Otherwise those
    /// of [`force_release`](Self::force_release).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entries may or may not have been deleted.
    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let _ = (key, condition);
        let what = "releasing a lock by its label or its fencing token";
        Err(BackendError::new(BackendErrorKind::Unsupported, what))
    }

    /// Takes `key` from the holders that match `condition`, without an overlap. The next renewal of
    /// such a holder fails, so its work is cancelled with [`Lost`](crate::LockError::Lost). Its
    /// entry stays until it expires, so no other client takes its place before its deadline.
    ///
    /// [`ForceOutcome::Released`] has these holders with their remaining times, and no token.
    /// Do not revoke a lock that is only kept, as by `keep_for`: it has no holder to stop.
    ///
    /// 1. Replaces each matching owner with [`Owner::revoked`](crate::Owner::revoked), and keeps
    ///    the expiry, in one atomic step. Reading the remaining time first is wrong, because a
    ///    renewal can arrive in between. `revoking::a_revocation_keeps_the_last_renewal`,
    ///    `revoking::a_revocation_marks_the_label`,
    ///    `revoking::the_next_holder_starts_after_the_deadline_of_a_revoked_one`
    /// 2. The other holders keep their entries. `revoking::a_revocation_leaves_the_other_readers`
    ///
    /// ```
    /// # use lock_core::backend::force::ForceCondition;
    /// # use lock_core::{BackendError, ForceRelease, LockKey};
    /// async fn stop_payment(store: &dyn ForceRelease, key: &LockKey) -> Result<(), BackendError> {
    ///     let outcome = store.revoke(key, &ForceCondition::new().with_label("web-1")).await?;
    ///     println!("{outcome:?}");
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Unsupported`](crate::BackendErrorKind::Unsupported) if the store cannot do it, which is
    /// the default, or if another library holds the lock. Otherwise those of
    /// [`force_release_if`](Self::force_release_if).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the holders may or may not have been revoked. The lock is never
    /// freed early.
    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let _ = (key, condition);
        let what = "revoking a lock";
        Err(BackendError::new(BackendErrorKind::Unsupported, what))
    }

    /// Returns the holders and the waiters of `key`. The default implementation returns only the
    /// result of [`LockBackend::inspect`].
    ///
    /// 1. Each holder has its own label and remaining time. `each_holder::details_list_each_holder`
    /// 2. The age of a holder counts from its grant. A store never guesses it.
    ///    `mending::the_age_of_a_holder_counts_from_its_grant`
    /// 3. A store with a queue lists the waiters in it. `mending::details_list_the_waiters`
    ///
    /// # Errors
    ///
    /// Those of [`LockBackend::inspect`].
    ///
    /// # Cancel safety
    ///
    /// The call only reads, so dropping the future has no effect.
    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        Ok(LockDetails::from_holder(self.inspect(key).await?))
    }

    /// Returns the rest of the recovery pause that delays the lock `name` under `prefix`, or `None`
    /// without one, which is the default. Without a name, any lock under `prefix` counts.
    ///
    /// During a pause, a lock without an entry may still have a holder. The call writes nothing,
    /// and ignores the brief wait of a new server.
    ///
    /// # Errors
    ///
    /// Those of [`LockBackend::inspect`].
    ///
    /// # Cancel safety
    ///
    /// The call only reads, so dropping the future has no effect.
    async fn pause_left(
        &self,
        prefix: &str,
        name: Option<&str>,
    ) -> Result<Option<Duration>, BackendError> {
        let _ = (prefix, name);
        Ok(None)
    }

    /// Checks the connection, and the settings that locks depend on. It stops at a failure that
    /// makes further checks useless. The default only inspects `key`.
    ///
    /// The store may acquire and release the lock `key`, to test the user's permissions. It changes
    /// no setting and no other lock.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock `key` may stay held for some seconds.
    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        vec![match self.inspect(key).await {
            Ok(_) => Finding::passed("connection", "the store responds"),
            Err(error) => Finding::not_connected(&error),
        }]
    }

    /// Terminates the [blocker](Holder::blocker) of `key`, such as a transaction, which is rolled
    /// back. Returns the former holder; `None` if nothing blocks the lock, which is the default.
    ///
    /// # Errors
    ///
    /// [`Permanent`](crate::BackendErrorKind::Permanent) if the blocker is not known, or the user
    /// has no permission to terminate it; otherwise those of [`LockBackend::release`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the blocker may or may not have been terminated.
    async fn end_blocker(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let _ = key;
        Ok(None)
    }

    /// Returns the locks that are held and have a key that starts with `prefix`, sorted by key. If
    /// there are more than `at_most`, returns any `at_most` of them.
    ///
    /// The store is searched in small steps, so a lock that is taken or released meanwhile may be
    /// missing. On Redis, an empty `prefix` finds only locks that have a fencing counter. Those of
    /// a quorum and those taken with native commands have none.
    ///
    /// # Errors
    ///
    /// [`Unsupported`](crate::BackendErrorKind::Unsupported) if the store cannot do it, which is
    /// the default; otherwise those of [`LockBackend::inspect`].
    ///
    /// # Cancel safety
    ///
    /// The call only reads, so dropping the future has no effect.
    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        let _ = (prefix, at_most);
        let what = "listing locks";
        Err(BackendError::new(BackendErrorKind::Unsupported, what))
    }

    /// Returns the keys of the scheduled jobs under `prefix`, sorted. Each key has the prefix that
    /// its job uses. If there are more than `at_most`, returns any `at_most` of them. It may
    /// include jobs whose history has expired.
    ///
    /// A store passes the keys of its entries to [`JobKeys`](crate::backend::kit::JobKeys).
    ///
    /// # Errors
    ///
    /// As for [`list`](Self::list).
    ///
    /// # Cancel safety
    ///
    /// The call only reads, so dropping the future has no effect.
    async fn list_jobs(&self, prefix: &str, at_most: usize) -> Result<Vec<LockKey>, BackendError> {
        let _ = (prefix, at_most);
        let what = "listing jobs";
        Err(BackendError::new(BackendErrorKind::Unsupported, what))
    }
}

/// The result of [`ForceRelease::force_release`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forced {
    /// The former holder.
    pub holder: Holder,
    /// The reserved token, which is greater than the holder's. `None` if the store has no fencing.
    pub fencing: Option<FencingToken>,
}

impl Forced {
    /// A lock that was removed from `holder`.
    #[must_use]
    pub const fn new(holder: Holder, fencing: Option<FencingToken>) -> Self {
        Self { holder, fencing }
    }
}
