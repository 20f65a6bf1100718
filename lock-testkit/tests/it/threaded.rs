//! A store with a client that blocks keeps every promise on the threads of `Threaded`.

use std::sync::{Arc, Mutex, MutexGuard};

use lock_core::{
    AcquireRequest, Attempt, BackendError, BlockingBackend, Capabilities, Holder, LockKey, Owner,
    Ownership, RenewRequest, Threaded,
};
use lock_testkit::{Ability, Fixture, Gap, Honest};

#[derive(Debug, Clone)]
struct Blocking(Arc<Mutex<Honest>>);

impl Blocking {
    fn store(&self) -> MutexGuard<'_, Honest> {
        self.0.lock().unwrap()
    }
}

impl BlockingBackend for Blocking {
    fn try_acquire(&self, request: AcquireRequest<'_>) -> Result<Attempt, BackendError> {
        Ok(self.store().try_acquire(&request))
    }

    fn renew(&self, renewals: &[RenewRequest<'_>]) -> Vec<Result<Ownership, BackendError>> {
        let renew = |renewal| Ok(self.store().renew(renewal));
        renewals.iter().map(renew).collect()
    }

    fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        Ok(self.store().release(key.as_str(), owner))
    }

    fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        Ok(self.store().inspect(key.as_str()))
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_fencing(true)
            .with_hand_over(true)
            .with_any_ttl(true)
            .with_any_runtime(true)
            .with_shared(true)
            .with_counted(true)
    }
}

impl Fixture for Blocking {
    type Backend = Threaded<Self>;
    const ALSO: &[Ability] = &[Ability::Shared, Ability::Counted];
    const GAPS: &[Gap] = &[
        Gap::Wakeups,
        Gap::Order,
        Gap::SurvivesRestart,
        Gap::Expire,
        Gap::Obstruct,
        Gap::Restart,
        Gap::Stop,
        Gap::Stall,
        Gap::CutConnections,
        Gap::ForceRelease,
        Gap::Processes,
    ];

    async fn start() -> Self {
        Self(Arc::new(Mutex::new(Honest::new())))
    }

    async fn client(&self) -> Threaded<Self> {
        Threaded::new(self.clone(), 4).unwrap()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.store().evict(key.as_str());
        true
    }
}

mod conformance {
    lock_testkit::backend_tests!(fixture = super::Blocking, only conformance);
}
