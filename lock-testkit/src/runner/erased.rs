//! One type that stands for all fixtures. This library compiles the cases for it once, so that a
//! test program does not compile them again for each of its fixtures.

use std::sync::Arc;

use async_trait::async_trait;
use lock_core::backend::Role;
use lock_core::backend::force::LockDetails;
use lock_core::backend::{Holders, ReclaimRequest};
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, ForceRelease, Holder, LockBackend,
    LockKey, Owner, Ownership, RenewRequest, Wakeups,
};

use crate::fixture::{Constants, Fixture};
use crate::runner::busy_client::{self, BusyClient};

/// A started fixture of any type.
pub(crate) struct Erased {
    fixture: Box<dyn Hooks>,
    constants: Constants,
    has_busy_clients: bool,
}

impl Erased {
    /// `test` is the path of the test that gets the fixture.
    pub(crate) fn new(fixture: impl Fixture, test: &str) -> Self {
        Self {
            has_busy_clients: busy_client::is_used_by(test),
            constants: fixture.constants(),
            fixture: Box::new(fixture),
        }
    }
}

impl Fixture for Erased {
    type Backend = Client;

    async fn start() -> Self {
        unreachable!("`Erased::new` takes a started fixture")
    }

    fn constants(&self) -> Constants {
        self.constants
    }

    async fn client(&self) -> Client {
        let client = self.fixture.client().await;
        if self.has_busy_clients {
            return Client(Arc::new(BusyClient(client)));
        }
        Client(client)
    }

    fn prefix(&self) -> &str {
        self.fixture.prefix()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.fixture.evict(key).await
    }

    async fn expire(&self, key: &LockKey) -> bool {
        self.fixture.expire(key).await
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        self.fixture.obstruct(key).await
    }

    async fn restart(&self) -> bool {
        self.fixture.restart().await
    }

    async fn stop(&self) -> bool {
        self.fixture.stop().await
    }

    async fn stall(&self, stalled: bool) -> bool {
        self.fixture.stall(stalled).await
    }

    async fn cut_connections(&self) -> bool {
        self.fixture.cut_connections().await
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        self.fixture.operator().await
    }

    fn address(&self) -> Option<String> {
        self.fixture.address()
    }
}

/// The methods of a started [`Fixture`], usable as a trait object.
#[async_trait]
trait Hooks: Send + Sync {
    async fn client(&self) -> Arc<dyn LockBackend>;
    fn prefix(&self) -> &str;
    async fn evict(&self, key: &LockKey) -> bool;
    async fn expire(&self, key: &LockKey) -> bool;
    async fn obstruct(&self, key: &LockKey) -> bool;
    async fn restart(&self) -> bool;
    async fn stop(&self) -> bool;
    async fn stall(&self, stalled: bool) -> bool;
    async fn cut_connections(&self) -> bool;
    async fn operator(&self) -> Option<Arc<dyn ForceRelease>>;
    fn address(&self) -> Option<String>;
}

#[async_trait]
impl<F: Fixture> Hooks for F {
    async fn client(&self) -> Arc<dyn LockBackend> {
        Arc::new(Fixture::client(self).await)
    }

    fn prefix(&self) -> &str {
        Fixture::prefix(self)
    }

    async fn evict(&self, key: &LockKey) -> bool {
        Fixture::evict(self, key).await
    }

    async fn expire(&self, key: &LockKey) -> bool {
        Fixture::expire(self, key).await
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        Fixture::obstruct(self, key).await
    }

    async fn restart(&self) -> bool {
        Fixture::restart(self).await
    }

    async fn stop(&self) -> bool {
        Fixture::stop(self).await
    }

    async fn stall(&self, stalled: bool) -> bool {
        Fixture::stall(self, stalled).await
    }

    async fn cut_connections(&self) -> bool {
        Fixture::cut_connections(self).await
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Fixture::operator(self).await
    }

    fn address(&self) -> Option<String> {
        Fixture::address(self)
    }
}

/// A client of any type. It forwards every method of [`LockBackend`]; a new one with a default body
/// must be added here too.
#[derive(Debug, Clone)]
pub(crate) struct Client(pub(crate) Arc<dyn LockBackend>);

#[async_trait]
impl LockBackend for Client {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.0.try_acquire(request).await
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        self.0.renew(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.0.release(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.0.inspect(key).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.0.inspect_all(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.0.wakeups()
    }

    fn address(&self) -> Option<String> {
        self.0.address()
    }

    async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
        self.0.role(key).await
    }

    async fn idle(&self) {
        self.0.idle().await;
    }

    async fn reclaim<'a>(&self, request: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        self.0.reclaim(request).await
    }

    fn add_holders(&self, holders: Holders) {
        self.0.add_holders(holders);
    }
}
