//! The conformance suite on MinIO and on Azurite.

use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{ForceRelease, LockKey};
use lock_object_store::ObjectStoreBackend;
use lock_record::kit::hashed_name;
use lock_testkit::server::Port;
use lock_testkit::tcp_proxy::TcpProxy;
use lock_testkit::{Ability, Case, Fixture, Gap};

use crate::server::{KEYS, Kind, Server, new_folder};

const KINDS: [Kind; 2] = [Kind::Minio, Kind::Azurite];

/// A folder on the server `KINDS[KIND]`.
struct Folder<const KIND: usize> {
    url: String,
    name: String,
    /// For the cases that cut connections or refuse them.
    network: Option<(TcpProxy, Port)>,
    /// For the cases that pause or restart the server.
    own_server: Option<Mutex<Server>>,
}

impl<const KIND: usize> Folder<KIND> {
    fn new(needs: &[Gap]) -> Self {
        let kind = KINDS[KIND];
        let needs_any = |gaps: [Gap; 2]| gaps.iter().any(|gap| needs.contains(gap));
        let own_server = needs_any([Gap::Restart, Gap::Stall]).then(|| Server::start(kind));
        let server = own_server.as_ref().unwrap_or_else(|| kind.shared());
        let network = needs_any([Gap::Stop, Gap::CutConnections]);
        let network = network.then(|| (TcpProxy::start(server.port()), Port::free()));
        let port = network.as_ref().map_or(server.port(), |it| it.0.port());
        let name = new_folder();
        Self {
            url: server.url(port, &name) + "&margin=0s",
            name,
            network,
            own_server: own_server.map(Mutex::new),
        }
    }

    fn call(&self, method: &str, key: &LockKey, body: &str) -> bool {
        let path = format!("/{}/{}", self.name, hashed_name(key));
        matches!(
            KINDS[KIND].shared().call(method, &path, body),
            200..300 | 404
        )
    }
}

impl<const KIND: usize> Fixture for Folder<KIND> {
    type Backend = ObjectStoreBackend;
    const RESOLUTION: Duration = Duration::from_secs(2);
    const SLOW: bool = true;
    const SKIPS_HEAVY_CASES: bool = crate::SKIPS_HEAVY_CASES;
    const ALSO: &[Ability] = Ability::ALL;
    const GAPS: &[Gap] = match KINDS[KIND] {
        // MinIO accepts a write with a version for a missing object, so a renewal that is on its
        // way undoes a deletion. That can fail each case that deletes.
        Kind::Minio => &[Gap::Wakeups, Gap::Order, Gap::Expire, Gap::Evict],
        // Unlike Azure, this emulator keeps its data only in memory.
        Kind::Azurite => &[Gap::Wakeups, Gap::Order, Gap::Expire, Gap::Restart],
    };

    fn is_here() -> bool {
        KINDS[KIND].is_here()
    }

    async fn start() -> Self {
        Self::new(&[])
    }

    async fn start_for(case: &Case) -> Self {
        Self::new(case.needs)
    }

    async fn client(&self) -> ObjectStoreBackend {
        let builder = ObjectStoreBackend::builder(&self.url).with_variables(KEYS);
        builder.connect().await.unwrap()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        !Self::GAPS.contains(&Gap::Evict) && self.call("DELETE", key, "")
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        self.call("PUT", key, "no lock")
    }

    async fn restart(&self) -> bool {
        if Self::GAPS.contains(&Gap::Restart) {
            return false;
        }
        self.own_server.as_ref().unwrap().lock().unwrap().restart();
        true
    }

    async fn stop(&self) -> bool {
        let (proxy, dead) = self.network.as_ref().unwrap();
        proxy.redirect(([127, 0, 0, 1], dead.number()).into());
        proxy.cut();
        true
    }

    async fn stall(&self, stalled: bool) -> bool {
        let pid = self.own_server.as_ref().unwrap().lock().unwrap().pid();
        let kill = format!("kill -s {} {pid}", if stalled { "STOP" } else { "CONT" });
        Command::new("sh")
            .args(["-c", &kill])
            .status()
            .unwrap()
            .success()
    }

    async fn cut_connections(&self) -> bool {
        // The client repeats a request for 1.2 s, which hides a single cut.
        self.stop().await;
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let (proxy, _) = self.network.as_ref().unwrap();
        proxy.redirect(([127, 0, 0, 1], KINDS[KIND].shared().port()).into());
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.client().await))
    }

    fn address(&self) -> Option<String> {
        Some(self.url.clone())
    }

    async fn join(url: String) -> Option<Self> {
        Some(Self {
            url,
            name: String::new(),
            network: None,
            own_server: None,
        })
    }
}

mod minio {
    lock_testkit::backend_tests!(fixture = super::Folder<0>);
}

mod azurite {
    lock_testkit::backend_tests!(fixture = super::Folder<1>);
}
