//! The traits that other crates implement. These implementations have each method that has no
//! default, and no other.

use std::sync::Arc;

use async_trait::async_trait;
use lock_core::{
    AcquireRequest, Attempt, BackendCall, BackendError, Busy, Capabilities, ForceRelease, Forced,
    Holder, Lock, LockBackend, LockError, LockGuard, LockKey, LockName, LockProvider, LockSpec,
    NameWriter, Observer, Owner, Ownership, Place, RenewRequest, Wakeup, Wakeups,
};

/// Every lock is held by others.
#[derive(Debug)]
pub(crate) struct Outside(pub(crate) LockKey);

#[async_trait]
impl LockBackend for Outside {
    async fn try_acquire<'a>(&self, _: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        Ok(Attempt::Busy(Busy::default()))
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        renewals.iter().map(|_| Ok(Ownership::Taken)).collect()
    }

    async fn release(&self, _: &LockKey, _: &Owner) -> Result<Ownership, BackendError> {
        Ok(Ownership::Taken)
    }

    async fn inspect(&self, _: &LockKey) -> Result<Option<Holder>, BackendError> {
        Ok(Some(Holder::new()))
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        None
    }
}

#[async_trait]
impl ForceRelease for Outside {
    async fn force_release(&self, _: &LockKey) -> Result<Option<Forced>, BackendError> {
        Ok(None)
    }
}

#[async_trait]
impl Wakeups for Outside {
    async fn subscribe(
        &self,
        key: &LockKey,
        _: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        Ok(Box::new(Self(key.clone())))
    }

    async fn leave(&self, _: &LockKey, _: &Place) -> Result<(), BackendError> {
        Ok(())
    }
}

#[async_trait]
impl Wakeup for Outside {
    async fn notified(&mut self) {}
}

#[async_trait]
impl Lock for Outside {
    fn key(&self) -> &LockKey {
        &self.0
    }

    async fn try_acquire(&self) -> Result<LockGuard, LockError> {
        self.acquire().await
    }

    async fn acquire(&self) -> Result<LockGuard, LockError> {
        Err(std::future::pending().await)
    }

    async fn status(&self) -> Result<Option<Holder>, LockError> {
        Ok(None)
    }
}

impl LockProvider for Outside {
    fn create_lock(&self, _: LockSpec) -> Arc<dyn Lock> {
        Arc::new(Self(self.0.clone()))
    }
}

impl lock_core::BlockingBackend for Outside {
    fn try_acquire(&self, _: AcquireRequest<'_>) -> Result<Attempt, BackendError> {
        Ok(Attempt::Busy(Busy::default()))
    }

    fn renew(&self, renewals: &[RenewRequest<'_>]) -> Vec<Result<Ownership, BackendError>> {
        renewals.iter().map(|_| Ok(Ownership::Taken)).collect()
    }

    fn release(&self, _: &LockKey, _: &Owner) -> Result<Ownership, BackendError> {
        Ok(Ownership::Taken)
    }

    fn inspect(&self, _: &LockKey) -> Result<Option<Holder>, BackendError> {
        Ok(Some(Holder::new()))
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
    }
}

impl Observer for Outside {
    fn call(&self, _: &BackendCall<'_>) {}
}

impl LockName for Outside {
    fn write_to(&self, name: &mut NameWriter<'_>) {
        "outside:".write_to(name);
        name.part(&self.0);
    }
}
