//! A backend wrapper that records two things that the lock API does not expose. The enforcer needs
//! the owners of this process's locks to release them. The message about a lost lock includes the
//! error of the latest renewal.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;
use fencelock::backend::kit::lock;
use fencelock::backend::{Holders, LockDetails, ReclaimRequest, Role};
use fencelock::{
    AcquireRequest, Attempt, BackendError, Capabilities, Holder, LockBackend, LockKey, Owner,
    Ownership, RenewRequest, Wakeups,
};

use crate::log;

/// A backend that forwards all calls to another one.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    backend: Arc<dyn LockBackend>,
    record: Arc<Mutex<Record>>,
}

#[derive(Debug, Default)]
struct Record {
    /// The owner of the latest grant of each key.
    owners: HashMap<LockKey, Owner>,
    last_error: Option<BackendError>,
}

impl Recorder {
    pub(crate) fn of(backend: Arc<dyn LockBackend>) -> Self {
        let record = Arc::default();
        Self { backend, record }
    }

    /// The error of the latest renewal, or `None` if the store responded to it.
    pub(crate) fn last_error(&self) -> Option<BackendError> {
        self.record().last_error.clone()
    }

    /// The owner of the latest grant of `key`.
    pub(crate) fn owner_of(&self, key: &LockKey) -> Option<Owner> {
        self.record().owners.get(key).cloned()
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        lock(&self.record)
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for Recorder {
    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        // The notes and records of a job say nothing about its lock.
        if renewals.iter().all(|renewal| renewal.key.__is_helper()) {
            return self.backend.renew(renewals).await;
        }
        let earlier = self.last_error();
        // This placeholder remains if the call times out and is dropped. An earlier error is more
        // informative, so it is not overwritten.
        let silence = || BackendError::unknown("no response to a renewal");
        self.record().last_error.get_or_insert_with(silence);
        let answers = self.backend.renew(renewals).await;
        let error = answers.iter().find_map(|answer| answer.clone().err());
        match (earlier, &error) {
            (None, Some(error)) => log::step(&format_args!("a renewal has failed: {error}")),
            (Some(_), None) => log::step(&"the store responds to renewals again"),
            _ => {}
        }
        self.record().last_error = error;
        answers
    }

    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        // A leader reacquires its lock after a loss, so clear the error of the previous term.
        let (key, owner) = (request.key, request.owner);
        if !key.__is_helper() {
            self.record().last_error = None;
        }
        let answer = self.backend.try_acquire(request).await;
        if let Ok(Attempt::Granted(_)) = answer {
            self.record().owners.insert(key.clone(), owner.clone());
        }
        answer
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.backend.release(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.backend.inspect(key).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.backend.inspect_all(key).await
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

    async fn reclaim<'a>(&self, request: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        self.backend.reclaim(request).await
    }

    fn add_holders(&self, holders: Holders) {
        self.backend.add_holders(holders);
    }
}
