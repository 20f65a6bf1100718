//! Tracks the owners of attempts that got no response, and that the store may still apply.
//!
//! If an attempt got no response, its write may be stalled in the store. It can then create its
//! entry even after a release has found no entry to remove. This list remembers the owners of such
//! attempts. If a later attempt finds that one of these owners holds the lock, it releases that
//! owner's entry.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::{Mutex, MutexGuard};

use crate::runtime::mutex::lock;
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// The maximum number of attempts without a response that the client remembers. Beyond this limit,
/// it forgets the oldest attempt. If that attempt has created an entry, the entry expires with its
/// ttl.
const MAX_ATTEMPTS: usize = 1024;

/// An attempt that got no response. The fields are the lock's key, the attempt's owner, and the
/// [`Holder::id`] that is derived from that owner.
type AbandonedAttempt = (LockKey, Owner, NonZeroU32);

#[derive(Default)]
pub(crate) struct AbandonedAttempts(Mutex<VecDeque<AbandonedAttempt>>);

impl AbandonedAttempts {
    pub(crate) fn add(&self, key: &LockKey, owner: &Owner) {
        let mut attempts = self.attempts();
        if attempts.len() >= MAX_ATTEMPTS {
            attempts.pop_front();
        }
        attempts.push_back((key.clone(), owner.clone(), Owner::id_of(owner.expose())));
    }

    pub(crate) fn contains(&self, owner: &Owner) -> bool {
        self.attempts().iter().any(|(_, known, _)| known == owner)
    }

    /// Returns the owners of the recorded attempts for `key`. These attempts got no response, so
    /// the store may still apply them.
    #[cfg(feature = "calendar")]
    pub(crate) fn owners_of(&self, key: &LockKey) -> Vec<Owner> {
        let attempts = self.attempts();
        let of_key = attempts.iter().filter(|(known, ..)| known == key);
        of_key.map(|(_, owner, _)| owner.clone()).collect()
    }

    #[cfg(feature = "calendar")]
    pub(crate) fn remove(&self, owner: &Owner) {
        self.attempts().retain(|(_, known, _)| known != owner);
    }

    /// If an attempt that got no response has become the holder of `key`, returns that attempt's
    /// owner and stops tracking the attempt. `holder` is the current holder, as reported by the
    /// store.
    pub(crate) fn take_holder(&self, key: &LockKey, holder: &Holder) -> Option<Owner> {
        let wanted = holder.id?;
        let mut attempts = self.attempts();
        let is_holder = |(known, _, id): &AbandonedAttempt| *id == wanted && known == key;
        let position = attempts.iter().position(is_holder)?;
        attempts.remove(position).map(|(_, owner, _)| owner)
    }

    fn attempts(&self) -> MutexGuard<'_, VecDeque<AbandonedAttempt>> {
        lock(&self.0)
    }
}
