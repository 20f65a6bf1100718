//! For operators: removing a lock from a holder that is dead or stuck, and listing locks.
//! Applications do not need it.

use async_trait::async_trait;

use crate::backend::LockBackend;
use crate::types::error::{BackendError, BackendErrorKind};
use crate::types::fencing::FencingToken;
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// A store in which an operator can remove a lock from a holder that is dead or stuck.
///
/// Use it only in tools that people run, such as `fencelock release --force`.
///
/// **Warning:** the old holder relies on its lock until its next renewal, so the next holder may
/// run at the same time. Only fencing tokens keep their writes in order.
#[async_trait]
pub trait ForceRelease: LockBackend {
    /// Deletes the entry of `key` for any owner, wakes waiters, and returns the former holder;
    /// `None` if there was no entry.
    ///
    /// 1. One atomic step at the store.
    ///    `force::force_frees_the_lock_and_names_its_holder`,
    ///    `force::force_on_a_free_lock_reports_no_holder`, `force::force_wakes_all_waiters`
    /// 2. If the store has fencing, it reserves a token in the same step, greater than all tokens
    ///    that were reserved for this key before. A resource that has seen it rejects the old
    ///    holder's writes. `force::tokens_rise_across_force`
    /// 3. A value that is not a lock is a [`Conflict`](crate::BackendErrorKind::Conflict), and is
    ///    not changed. `force::force_does_not_delete_a_value_that_is_not_a_lock`
    ///
    /// # Errors
    ///
    /// The same as for [`LockBackend::release`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entry may or may not have been deleted.
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError>;

    /// Like [`force_release`](Self::force_release), but keeps a value that is plainly data, for
    /// keys that a person has typed. On Redis, any string can be the lock of another library. A
    /// JSON object or array, and a string of more than 512 bytes, are taken for data.
    ///
    /// # Errors
    ///
    /// As `force_release`. For such data, a [`Conflict`](crate::BackendErrorKind::Conflict) with a
    /// message that begins with `a string`.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entry may or may not have been deleted.
    async fn force_release_unless_data(
        &self,
        key: &LockKey,
    ) -> Result<Option<Forced>, BackendError> {
        self.force_release(key).await
    }

    /// Ends the [blocker](Holder::blocker) of `key`, such as a transaction, which is rolled back.
    /// Returns the former holder; `None` if nothing blocks the lock, which is the default.
    ///
    /// # Errors
    ///
    /// [`Permanent`](crate::BackendErrorKind::Permanent) if the blocker is not known, or the user
    /// has no right to end it; otherwise those of [`LockBackend::release`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the blocker may or may not have been ended.
    async fn end_blocker(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let _ = key;
        Ok(None)
    }

    /// Returns the locks that are held and have a key that starts with `prefix`, sorted by key. If
    /// there are more than `at_most`, returns any `at_most` of them.
    ///
    /// The store is searched in small steps, so a lock that is taken or released meanwhile may be
    /// missing.
    ///
    /// # Errors
    ///
    /// [`Unsupported`](crate::BackendErrorKind::Unsupported) if the store cannot do it, which is
    /// the default; otherwise those of [`LockBackend::inspect`].
    ///
    /// # Cancel safety
    ///
    /// Reads only.
    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        let _ = (prefix, at_most);
        let what = "listing locks";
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
