//! Owners with requests in flight that may still create an entry. A release must reach such an
//! entry too, although it comes earlier.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use tokio::sync::oneshot;

use crate::key::LockKey;
use crate::owner::Owner;

#[derive(Default)]
pub(super) struct Claims(Mutex<HashMap<Id, Weak<Claim>>>);

type Id = (LockKey, Owner);

/// One owner of a lock. All requests that can create its entries share this.
pub(super) struct Claim {
    id: Id,
    is_released: AtomicBool,
    /// Its drop wakes a release that waits.
    ended: OnceLock<oneshot::Sender<()>>,
    claims: Arc<Claims>,
}

impl Claims {
    /// The claim of `owner`, which is known until it is dropped or released.
    pub(super) fn open(self: &Arc<Self>, key: &LockKey, owner: &Owner) -> Arc<Claim> {
        let id = (key.clone(), owner.clone());
        let mut claims = self.lock();
        let known = claims.entry(id.clone()).or_default();
        if let Some(claim) = known.upgrade() {
            return claim;
        }
        let claim = Arc::new(Claim {
            id,
            ended: OnceLock::new(),
            is_released: AtomicBool::new(false),
            claims: Arc::clone(self),
        });
        *known = Arc::downgrade(&claim);
        claim
    }

    /// Resolves when the requests of `owner` have ended. `None` if there are none, or another
    /// caller has waited for them.
    pub(super) fn ended(&self, key: &LockKey, owner: &Owner) -> Option<oneshot::Receiver<()>> {
        let claim = self.lock().get(&(key.clone(), owner.clone()))?.upgrade()?;
        let (sender, ended) = oneshot::channel();
        claim.ended.set(sender).ok().map(|()| ended)
    }

    /// Records that the release of `owner` has begun.
    pub(super) fn release(&self, key: &LockKey, owner: &Owner) {
        let claim = self.lock().remove(&(key.clone(), owner.clone()));
        // The mutex is unlocked again, because the drop of a claim locks it.
        if let Some(claim) = claim.and_then(|claim| claim.upgrade()) {
            claim.is_released.store(true, Ordering::SeqCst);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Id, Weak<Claim>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Claim {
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

impl Drop for Claim {
    fn drop(&mut self) {
        let mut claims = self.claims.lock();
        // The same owner may have a new claim by now.
        if claims
            .get(&self.id)
            .is_some_and(|claim| claim.strong_count() == 0)
        {
            claims.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_one_owner_share_a_claim_until_it_is_released() {
        let claims = Arc::new(Claims::default());
        let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
        let attempt = claims.open(&key, &owner);
        let renewal = claims.open(&key, &owner);
        claims.release(&key, &owner);
        assert!(attempt.is_released() && renewal.is_released());

        let next = claims.open(&key, &owner);
        drop((attempt, renewal));
        assert!(!next.is_released());
        claims.release(&key, &owner);
        assert!(
            next.is_released(),
            "the drop of the old claim left it alone"
        );
        drop((next, claims.open(&key, &owner)));
        assert!(claims.lock().is_empty());
    }
}
