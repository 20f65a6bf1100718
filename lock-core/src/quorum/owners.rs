//! Tracks the owners with requests in flight that may still create an entry. A release can overtake
//! such a request. The request then sees that its owner is marked as released, and releases the
//! entry itself.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use tokio::sync::oneshot;

use crate::runtime::mutex::lock;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

#[derive(Default)]
pub(super) struct ActiveOwners(Mutex<HashMap<Id, Weak<ActiveOwner>>>);

pub(super) type Id = (LockKey, Owner);

/// One owner of a lock. All requests that can create an entry for this owner share the value.
pub(super) struct ActiveOwner {
    id: Id,
    is_released: AtomicBool,
    /// Dropped when the last request of this owner ends, which wakes a release that waits for that.
    answered: OnceLock<oneshot::Sender<()>>,
    owners: Arc<ActiveOwners>,
}

impl ActiveOwners {
    /// Registers `owner`, and returns the state that its requests share. The registration ends with
    /// the last of these requests, or with the owner's release.
    pub(super) fn activate(self: &Arc<Self>, key: &LockKey, owner: &Owner) -> Arc<ActiveOwner> {
        let id = (key.clone(), owner.clone());
        let mut owners = self.lock();
        let known = owners.entry(id.clone()).or_default();
        if let Some(active) = known.upgrade() {
            return active;
        }
        let active = Arc::new(ActiveOwner {
            id,
            answered: OnceLock::new(),
            is_released: AtomicBool::new(false),
            owners: Arc::clone(self),
        });
        *known = Arc::downgrade(&active);
        active
    }

    /// Returns a receiver that resolves when all requests of `owner` have ended. `None` if the
    /// owner has no requests in flight, or another caller has a receiver already.
    pub(super) fn answered(&self, key: &LockKey, owner: &Owner) -> Option<oneshot::Receiver<()>> {
        let active = self.lock().get(&(key.clone(), owner.clone()))?.upgrade()?;
        let (sender, ended) = oneshot::channel();
        active.answered.set(sender).ok().map(|()| ended)
    }

    /// Records that the release of `owner` has begun.
    pub(super) fn release(&self, key: &LockKey, owner: &Owner) {
        let active = self.lock().remove(&(key.clone(), owner.clone()));
        // The mutex must be unlocked here: dropping the last reference to the owner locks it.
        if let Some(active) = active.and_then(|active| active.upgrade()) {
            active.is_released.store(true, Ordering::SeqCst);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Id, Weak<ActiveOwner>>> {
        lock(&self.0)
    }
}

impl ActiveOwner {
    pub(super) const fn id(&self) -> &Id {
        &self.id
    }

    pub(super) const fn key(&self) -> &LockKey {
        &self.id.0
    }

    pub(super) const fn owner(&self) -> &Owner {
        &self.id.1
    }

    pub(super) fn is_released(&self) -> bool {
        self.is_released.load(Ordering::SeqCst)
    }
}

impl Drop for ActiveOwner {
    fn drop(&mut self) {
        let mut owners = self.owners.lock();
        // A new request may have registered the same owner again. That registration stays.
        if owners
            .get(&self.id)
            .is_some_and(|active| active.strong_count() == 0)
        {
            owners.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_one_owner_share_their_state_until_it_is_released() {
        let owners = Arc::new(ActiveOwners::default());
        let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
        let attempt = owners.activate(&key, &owner);
        let renewal = owners.activate(&key, &owner);
        owners.release(&key, &owner);
        assert!(attempt.is_released() && renewal.is_released());

        let next = owners.activate(&key, &owner);
        drop((attempt, renewal));
        assert!(!next.is_released());
        owners.release(&key, &owner);
        assert!(
            next.is_released(),
            "the drop of the old state left it alone"
        );
        drop((next, owners.activate(&key, &owner)));
        assert!(owners.lock().is_empty());
    }
}
