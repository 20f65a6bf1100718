//! Only the cases in a busy client find a backend whose batches confuse their outcomes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, Holder, LockBackend, LockKey, Owner,
    Ownership, RenewRequest, Wakeups,
};
use lock_testkit::{__run_test, Fixture, Scripted};

/// Reports each release as successful that begins while another one is in progress.
#[derive(Debug)]
struct Batching {
    store: Scripted,
    releases: AtomicUsize,
}

#[async_trait]
impl LockBackend for Batching {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.store.try_acquire(request).await
    }

    async fn renew<'a>(&self, all: &'a [RenewRequest<'a>]) -> Vec<Result<Ownership, BackendError>> {
        self.store.renew(all).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        tokio::task::yield_now().await;
        let is_in_batch = self.releases.fetch_add(1, Ordering::SeqCst) > 0;
        let found = self.store.release(key, owner).await?;
        self.releases.fetch_sub(1, Ordering::SeqCst);
        Ok(if is_in_batch { Ownership::Held } else { found })
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.store.inspect(key).await
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        None
    }
}

struct Store(Scripted);

impl Fixture for Store {
    type Backend = Batching;
    const PAUSED: bool = true;

    async fn start() -> Self {
        Self(Scripted::honest().with_latency(Duration::from_millis(1)))
    }

    async fn client(&self) -> Batching {
        Batching {
            store: self.0.clone(),
            releases: AtomicUsize::new(0),
        }
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.0.evict(key.as_str());
        true
    }
}

#[test]
fn a_lone_task_sees_its_loss() {
    __run_test::<Store>("it::release::a_release_reports_that_the_entry_was_lost");
}

#[test]
#[should_panic(expected = "Some(Absent)")]
fn a_loss_that_a_batch_hides_is_found() {
    __run_test::<Store>("it::in_a_busy_client::release::a_release_reports_that_the_entry_was_lost");
}
