//! The reference model as a backend, with wake-ups.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use lock_core::backend::Role;
use lock_core::backend::force::{ForceCondition, ForceOutcome, LockDetails};
use lock_core::backend::{Holders, ReclaimRequest};
use lock_core::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, Capabilities, ForceRelease, Forced,
    Holder, LockBackend, LockKey, Owner, Ownership, Place, RenewRequest, Wakeup, Wakeups,
};

use super::Honest;
use crate::doubles::faulty::{Subscribers, Subscription};

/// An in-memory store that keeps every promise and responds immediately: the [`Honest`] model as a
/// backend. Clones share the store.
///
/// [`Scripted`](crate::Scripted) adds faults to it. Use it directly to build a broken backend.
#[derive(Clone)]
pub struct HonestStore(Arc<Mutex<State>>);

struct State {
    model: Honest,
    capabilities: Capabilities,
    subscribers: Subscribers,
}

impl HonestStore {
    /// Creates an empty store. It supports everything except surviving a restart, and serves
    /// waiters in FIFO order only after that is declared.
    #[must_use]
    pub fn new() -> Self {
        let state = State {
            model: Honest::new(),
            capabilities: Capabilities::new()
                .with_fencing(true)
                .with_wakeups(true)
                .with_hand_over(true)
                .with_any_ttl(true)
                .with_shared(true)
                .with_counted(true),
            subscribers: Subscribers::default(),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    pub(crate) fn set_capabilities(&self, capabilities: Capabilities) {
        let mut state = self.state();
        state.capabilities = capabilities;
        state.model.set_fencing(capabilities.fencing);
        state.model.set_order(capabilities.order);
    }

    /// Passes the model to `look`, which may change it without the clients' knowledge.
    pub fn with_model<T>(&self, look: impl FnOnce(&mut Honest) -> T) -> T {
        look(&mut self.state().model)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for HonestStore {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for HonestStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HonestStore").finish_non_exhaustive()
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for HonestStore {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let mut state = self.state();
        if request.from.is_some() && !state.capabilities.hand_over {
            let kind = BackendErrorKind::Unsupported;
            return Err(BackendError::new(kind, "the store cannot hand locks over"));
        }
        let answer = state.model.try_acquire(&request);
        if request.at_most > 1 && matches!(answer, Attempt::Granted(_)) {
            // There may be room for the next waiter too.
            state.subscribers.wake(request.key.as_str());
        }
        Ok(answer)
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let mut state = self.state();
        let answers = renewals.iter().map(|renewal| state.model.renew(renewal));
        answers.map(Ok).collect()
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        let mut state = self.state();
        let answer = state.model.release(key.as_str(), owner);
        if answer == Ownership::Held {
            state.subscribers.wake(key.as_str());
        }
        Ok(answer)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        Ok(self.state().model.inspect(key.as_str()))
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.details(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.state().capabilities
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        if self.capabilities().wakeups {
            Some(Arc::new(self.clone()))
        } else {
            None
        }
    }

    fn address(&self) -> Option<String> {
        None
    }

    async fn role(&self, _: &LockKey) -> Result<Role, BackendError> {
        Ok(Role::default())
    }

    async fn idle(&self) {}

    async fn reclaim<'a>(&self, _: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        Ok(Ownership::Absent)
    }

    fn add_holders(&self, _: Holders) {}
}

#[async_trait]
impl ForceRelease for HonestStore {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        let mut state = self.state();
        let forced = state.model.force_release(key.as_str());
        if forced.is_some() {
            state.subscribers.wake(key.as_str());
        }
        Ok(forced)
    }

    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let mut state = self.state();
        if condition.token.is_some() && !state.capabilities.fencing {
            let kind = BackendErrorKind::Unsupported;
            return Err(BackendError::new(kind, "the store has no fencing tokens"));
        }
        let outcome = state.model.force_release_if(key.as_str(), condition);
        if matches!(outcome, ForceOutcome::Released(_)) {
            state.subscribers.wake(key.as_str());
        }
        Ok(outcome)
    }

    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        Ok(self.state().model.revoke(key.as_str(), condition))
    }

    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        Ok(self.state().model.details(key.as_str()))
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Wakeups for HonestStore {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let mut state = self.state();
        let subscription = state.subscribers.add(key);
        let Some(place) = place else {
            return Ok(Box::new(subscription));
        };
        state.model.join(key.as_str(), place);
        Ok(Box::new(QueuedSubscription {
            store: self.clone(),
            key: key.clone(),
            place: place.clone(),
            subscription,
        }))
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        self.leave_queue(key, place);
        Ok(())
    }
}

impl HonestStore {
    /// Removes a waiter from the queue, and wakes the others if there are any, so that the next one
    /// can try.
    fn leave_queue(&self, key: &LockKey, place: &Place) {
        let mut state = self.state();
        if state.model.leave(key.as_str(), place) {
            state.subscribers.wake(key.as_str());
        }
    }
}

/// The subscription of a queued waiter. Dropping it also leaves the queue.
#[derive(Debug)]
struct QueuedSubscription {
    store: HonestStore,
    key: LockKey,
    place: Place,
    subscription: Subscription,
}

#[async_trait]
impl Wakeup for QueuedSubscription {
    async fn notified(&mut self) {
        self.subscription.notified().await;
    }
}

impl Drop for QueuedSubscription {
    fn drop(&mut self) {
        self.store.leave_queue(&self.key, &self.place);
    }
}
