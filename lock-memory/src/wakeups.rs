//! Wake-ups of waiters, and their subscriptions.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use async_trait::async_trait;
use lock_core::backend::{BackendError, LockKey, Moment, Place, Wakeup, Wakeups};

use crate::backend::MemoryBackend;
use crate::queue::{Waiters, number};
use crate::signal::Signal;
use crate::store::Store;

impl Store {
    /// Wakes the waiters of `key`, as after a release.
    pub(crate) fn wake(&self, key: &LockKey) {
        let wakeups = self.shard(key).wakeups(key, &Moment::now());
        wakeups.send();
    }

    /// Changes the waiters of `key`, if there are any. Wakes those that fit now.
    fn update_waiters(&self, key: &LockKey, update: impl FnOnce(&mut Waiters)) {
        let wakeups = {
            let mut shard = self.shard(key);
            let Some(waiters) = shard.waiters.get_mut(key) else {
                return;
            };
            update(waiters);
            if !waiters.has_subscribers() {
                shard.waiters.remove(key);
            }
            shard.wake_leading(key, &Moment::now())
        };
        wakeups.send();
    }
}

#[async_trait]
impl Wakeups for MemoryBackend {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let place = place.and_then(number);
        self.network
            .call(|| self.add_subscription(key, place))
            .await
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        // lock-core sends this in the background. So it must not use up a fault that a test has
        // injected for its next request.
        self.network.connected().await;
        self.store
            .update_waiters(key, |waiters| waiters.leave(number(place)));
        Ok(())
    }
}

impl MemoryBackend {
    fn add_subscription(&self, key: &LockKey, place: Option<u64>) -> Box<dyn Wakeup> {
        let mut shard = self.store.shard(key);
        let waiters = shard.waiters.entry(key.clone()).or_default();
        let changes = waiters.subscribe(place);
        let seen = changes.count();
        drop(shard);
        Box::new(Subscription {
            backend: self.clone(),
            key: key.clone(),
            place,
            changes,
            seen,
        })
    }
}

struct Subscription {
    backend: MemoryBackend,
    key: LockKey,
    place: Option<u64>,
    changes: Signal,
    /// The count of `changes` at the last wake-up that was delivered.
    seen: usize,
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl Wakeup for Subscription {
    async fn notified(&mut self) {
        let has_changed = || self.changes.count() != self.seen;
        self.changes.wait_until(has_changed).await;
        self.backend.network.connected().await;
        // Update this last, so that this future does not lose a delayed wake-up if it is dropped.
        self.seen = self.changes.count();
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let unsubscribe = || {
            self.backend
                .store
                .update_waiters(&self.key, |waiters| waiters.unsubscribe(self.place));
        };
        // The waker of the next waiter may panic. The subscription is removed before that.
        let _ = catch_unwind(AssertUnwindSafe(unsubscribe));
    }
}
