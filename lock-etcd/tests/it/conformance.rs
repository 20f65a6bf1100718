//! The conformance suite. Cases share a server, except for those that stop it.

use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use lock_core::{ForceRelease, LockKey};
use lock_etcd::EtcdBackend;
use lock_testkit::server::EtcdServer;
use lock_testkit::tcp_proxy::TcpProxy;
use lock_testkit::{Ability, Case, Fixture, Gap};
use tokio::task::block_in_place;

use crate::support::{SHARED, connect, leases_in, wait_until_saved};

lock_testkit::backend_tests!(fixture = Etcd);

struct Etcd {
    url: String,
    own: Option<Mutex<EtcdServer>>,
    /// etcd cannot close the connections of its clients.
    proxy: Option<TcpProxy>,
}

impl Etcd {
    fn new(own: Option<EtcdServer>, has_proxy: bool) -> Self {
        let port = own
            .as_ref()
            .unwrap_or_else(|| LazyLock::force(&SHARED))
            .port();
        let proxy = has_proxy.then(|| TcpProxy::start(port));
        let port = proxy.as_ref().map_or(port, TcpProxy::port);
        Self {
            url: format!("etcd://127.0.0.1:{port}/conformance/"),
            own: own.map(Mutex::new),
            proxy,
        }
    }

    fn own(&self) -> MutexGuard<'_, EtcdServer> {
        self.own.as_ref().unwrap().lock().unwrap()
    }

    fn cli(&self, arguments: &[&str]) -> String {
        block_in_place(|| match self.own {
            Some(_) => self.own().cli(arguments),
            None => SHARED.cli(arguments),
        })
    }
}

fn directory(key: &LockKey) -> String {
    format!("/conformance/{}/", key.as_str())
}

impl Fixture for Etcd {
    type Backend = EtcdBackend;
    const GAPS: &'static [Gap] = &[Gap::HolderAge];
    const ALSO: &'static [Ability] = Ability::ALL;
    // etcd counts in seconds, and grants at least two.
    const RESOLUTION: Duration = Duration::from_secs(2);

    fn is_here() -> bool {
        EtcdServer::is_here()
    }

    async fn start() -> Self {
        Self::new(Some(EtcdServer::start()), true)
    }

    async fn start_for(case: &Case) -> Self {
        let needs = |gap| case.needs.contains(&gap);
        let is_stopped = needs(Gap::Restart) || needs(Gap::Stop) || needs(Gap::Stall);
        Self::new(
            is_stopped.then(EtcdServer::start),
            needs(Gap::CutConnections),
        )
    }

    async fn client(&self) -> EtcdBackend {
        connect(&self.url).await
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.cli(&["del", "--prefix", &directory(key)]);
        true
    }

    async fn expire(&self, key: &LockKey) -> bool {
        let fields = self.cli(&["get", "--prefix", "-w=fields", &directory(key)]);
        for lease in leases_in(&fields) {
            self.cli(&["lease", "revoke", &lease]);
        }
        true
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        self.cli(&["put", &format!("{}setting", directory(key)), "data"]);
        true
    }

    async fn restart(&self) -> bool {
        block_in_place(|| {
            wait_until_saved(&self.own());
            self.own().restart();
        });
        true
    }

    async fn stop(&self) -> bool {
        block_in_place(|| wait_until_saved(&self.own()));
        self.own().stop();
        true
    }

    async fn stall(&self, stalled: bool) -> bool {
        if stalled {
            self.own().pause();
        } else {
            self.own().resume();
        }
        true
    }

    async fn cut_connections(&self) -> bool {
        self.proxy.as_ref().unwrap().cut();
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.client().await))
    }

    fn address(&self) -> Option<String> {
        Some(self.url.clone())
    }

    async fn join(url: String) -> Option<Self> {
        let (own, proxy) = (None, None);
        Some(Self { url, own, proxy })
    }
}
