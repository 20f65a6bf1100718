//! The [`Fixture`] and the [`Deployment`] of a [`TcpFixture`](super::TcpFixture).

use std::sync::Arc;
use std::time::Duration;

use lock_core::{BackendError, ForceRelease, LockKey};

use super::Store;
use super::profile::Profile;
use super::server::Server;
use crate::case::Case;
use crate::deployment::Deployment;
use crate::fixture::{Constants, Fixture};
use crate::gap::Gap;
use crate::runner::erased::Client;
use crate::tcp_proxy::TcpProxy;

/// The store as one conformance case sees it.
pub(super) struct Served {
    store: &'static Store,
    constants: Constants,
    server_port: u16,
    /// Only a case that cuts connections has a proxy.
    proxy: Option<TcpProxy>,
    /// Only a case that disturbs the server has its own.
    own_server: Option<Server>,
}

impl Served {
    pub(super) async fn for_case(
        store: &'static Store,
        profile: &'static Profile,
        shared_port: u16,
        case: &Case,
    ) -> Self {
        let needs = |gap| case.needs.contains(&gap);
        let mut own_server = None;
        if needs(Gap::Restart) || needs(Gap::Stop) || needs(Gap::Stall) {
            own_server = Some(Server::start(store).await);
        }
        let server_port = own_server.as_ref().map_or(shared_port, Server::port);
        let constants = Constants::measured::<Self>(&profile.gaps, profile.resolution);
        Self {
            store,
            constants,
            server_port,
            proxy: needs(Gap::CutConnections).then(|| TcpProxy::start(server_port)),
            own_server,
        }
    }

    /// The fixture of a child process, for the [`address`](Fixture::address) of its parent's.
    pub(super) fn in_child_process(store: &'static Store, address: &str) -> Self {
        let (port, nanos) = address.split_once(' ').expect("two numbers");
        let resolution = Duration::from_nanos(nanos.parse().expect("a resolution"));
        Self {
            store,
            constants: Constants::measured::<Self>(&[], resolution),
            server_port: port.parse().expect("a port"),
            proxy: None,
            own_server: None,
        }
    }

    fn client_port(&self) -> u16 {
        self.proxy.as_ref().map_or(self.server_port, TcpProxy::port)
    }

    fn own_server(&self) -> &Server {
        let server = self.own_server.as_ref();
        server.expect("the case declares that it disturbs the server")
    }
}

impl Fixture for Served {
    type Backend = Client;

    async fn start() -> Self {
        unreachable!("the suite starts its fixtures")
    }

    fn constants(&self) -> Constants {
        self.constants
    }

    async fn client(&self) -> Client {
        let client = (self.store.connect)(self.client_port()).await;
        Client(client.expect("a client connects"))
    }

    async fn evict(&self, key: &LockKey) -> bool {
        (self.store.hook)(Gap::Evict, self.server_port, key).await
    }

    async fn expire(&self, key: &LockKey) -> bool {
        (self.store.hook)(Gap::Expire, self.server_port, key).await
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        (self.store.hook)(Gap::Obstruct, self.server_port, key).await
    }

    async fn restart(&self) -> bool {
        self.own_server().restart().await;
        true
    }

    async fn stop(&self) -> bool {
        self.own_server().stop();
        true
    }

    async fn stall(&self, stalled: bool) -> bool {
        self.own_server().set_paused(stalled);
        true
    }

    async fn cut_connections(&self) -> bool {
        let proxy = self.proxy.as_ref();
        proxy.expect("the case declares its cuts").cut();
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        let operator = (self.store.operator)(self.client_port()).await;
        operator.expect("a client connects")
    }

    fn address(&self) -> Option<String> {
        let nanos = self.constants.resolution.as_nanos();
        Some(format!("{} {nanos}", self.server_port))
    }
}

/// The shared server, as a deployment case sees it.
pub(super) struct Deployed {
    store: &'static Store,
    profile: &'static Profile,
    port: u16,
}

impl Deployed {
    pub(super) const fn new(store: &'static Store, profile: &'static Profile, port: u16) -> Self {
        Self {
            store,
            profile,
            port,
        }
    }
}

impl Deployment for Deployed {
    type Backend = Client;

    async fn start() -> Self {
        unreachable!("the suite starts its deployments")
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.port]
    }

    async fn client(&self, ports: &[u16]) -> Result<Client, BackendError> {
        (self.store.connect)(ports[0]).await.map(Client)
    }

    fn __round_trips(&self) -> u32 {
        self.profile.traffic.round_trips
    }

    fn __writes_per_renewal(&self) -> u32 {
        self.profile.traffic.writes_per_renewal
    }
}
