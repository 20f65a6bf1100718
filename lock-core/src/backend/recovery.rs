//! What a store and the engine tell each other after the store has lost entries.

use std::fmt;
use std::sync::Weak;

use crate::runtime::clock::{Deadline, Moment};
use crate::types::fencing::FencingToken;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// A holder's request for an entry that the store has lost: see
/// [`LockBackend::reclaim`](super::LockBackend::reclaim).
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct ReclaimRequest<'a> {
    /// The lock.
    pub key: &'a LockKey,
    /// The owner of the lost entry.
    pub owner: &'a Owner,
    /// The last fencing token that the grant has reserved.
    pub token: FencingToken,
    /// The holder's limit, as in [`AcquireRequest::at_most`](super::AcquireRequest::at_most).
    pub at_most: u32,
    /// When the holder sent the last request that the store has confirmed.
    pub confirmed: Moment,
    /// When the request becomes invalid, and the restored entry expires. It is at most one recovery
    /// pause after `confirmed`.
    pub end: Deadline,
    /// Whether the holder has finished, and only asks whether it would get the entry back.
    pub only_asks: bool,
}

impl<'a> ReclaimRequest<'a> {
    /// Creates a request to restore the entry of an exclusive lock.
    #[must_use]
    pub const fn new(
        key: &'a LockKey,
        owner: &'a Owner,
        token: FencingToken,
        confirmed: Moment,
        end: Deadline,
    ) -> Self {
        Self {
            key,
            owner,
            token,
            at_most: 1,
            confirmed,
            end,
            only_asks: false,
        }
    }
}

/// The locks that one [`Locks`](crate::Locks) and its clones hold. It does not keep them alive.
#[derive(Clone)]
pub struct Holders(pub(crate) Weak<dyn HeldLocks>);

/// The engine's side of [`Holders`].
pub(crate) trait HeldLocks: Send + Sync {
    fn holds_any(&self) -> bool;

    fn check_all(&self);
}

impl Holders {
    /// Whether any lock is held now.
    #[must_use]
    pub fn hold_any(&self) -> bool {
        self.0.upgrade().is_some_and(|locks| locks.holds_any())
    }

    /// Makes lock-core renew each held lock immediately, so that its holder reclaims a lost entry,
    /// or learns of the loss. A lock without automatic renewal keeps its deadline.
    pub fn check_all(&self) {
        if let Some(locks) = self.0.upgrade() {
            locks.check_all();
        }
    }

    /// Whether the `Locks` and all its guards were dropped.
    #[must_use]
    pub fn are_gone(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl fmt::Debug for Holders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Holders")
    }
}
