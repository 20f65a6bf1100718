//! Remembers why the latest renewal failed, for the message of a lost lock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use fencelock::backend::Role;
use fencelock::{
    AcquireRequest, Attempt, BackendError, Capabilities, Holder, LockBackend, LockKey, Owner,
    Ownership, RenewRequest, Wakeups,
};

/// A backend that passes all calls on to another one.
#[derive(Debug, Clone)]
pub(crate) struct Renewals {
    backend: Arc<dyn LockBackend>,
    last_error: Arc<Mutex<Option<BackendError>>>,
}

impl Renewals {
    pub(crate) fn of(backend: Arc<dyn LockBackend>) -> Self {
        let last_error = Arc::default();
        Self {
            backend,
            last_error,
        }
    }

    /// `None` if the store has answered the latest renewal.
    pub(crate) fn last_error(&self) -> Option<BackendError> {
        self.slot().clone()
    }

    fn slot(&self) -> MutexGuard<'_, Option<BackendError>> {
        let slot = self.last_error.lock();
        slot.unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for Renewals {
    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        // This stays if the call is dropped at its time limit. An earlier error says more.
        let silence = || BackendError::unknown("no answer to a renewal");
        self.slot().get_or_insert_with(silence);
        let answers = self.backend.renew(renewals).await;
        *self.slot() = answers.iter().find_map(|answer| answer.clone().err());
        answers
    }

    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        // A leader takes its lock again after a loss.
        *self.slot() = None;
        self.backend.try_acquire(request).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.backend.release(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.backend.inspect(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.backend.capabilities()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.backend.wakeups()
    }

    fn address(&self) -> Option<String> {
        self.backend.address()
    }

    async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
        self.backend.role(key).await
    }

    async fn idle(&self) {
        self.backend.idle().await;
    }
}
