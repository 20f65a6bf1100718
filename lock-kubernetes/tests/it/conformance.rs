//! The conformance suite, with the client of a URL.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{ForceRelease, LockKey};
use lock_kubernetes::KubernetesBackend;
use lock_record::kit::hashed_name;
use lock_testkit::server::Port;
use lock_testkit::tcp_proxy::TcpProxy;
use lock_testkit::{Ability, Case, Fixture, Gap};
use serde_json::json;

use crate::server::{self, ApiServer, leases, signal};

struct Cluster {
    url: String,
    namespace: String,
    /// For the cases that cut connections or refuse them.
    network: Option<(TcpProxy, Port)>,
    /// For the cases that pause or restart the server.
    own_server: Option<Mutex<ApiServer>>,
}

impl Cluster {
    fn new(needs: &[Gap]) -> Self {
        let needs_any = |gaps: [Gap; 2]| gaps.iter().any(|gap| needs.contains(gap));
        let own_server = needs_any([Gap::Restart, Gap::Stall]).then(|| ApiServer::start(""));
        let server = own_server.as_ref().unwrap_or_else(|| ApiServer::shared());
        let network = needs_any([Gap::Stop, Gap::CutConnections]);
        let network = network.then(|| (TcpProxy::start(server.port()), Port::free()));
        let port = network.as_ref().map_or(server.port(), |it| it.0.port());
        let namespace = server.new_namespace();
        Self {
            url: server.url("admin", port, &namespace) + "&margin=0s",
            namespace,
            network,
            own_server: own_server.map(Mutex::new),
        }
    }

    /// Sends a request about the Lease of `key`, and returns its name.
    fn call(&self, method: &str, key: &LockKey, body: &str) -> String {
        let is_plain = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let name = match key.as_str().bytes().all(is_plain) {
            true => key.as_str().to_owned(),
            false => hashed_name(key),
        };
        let path = format!("{}/{name}", leases(&self.namespace));
        ApiServer::shared().call("admin", method, &path, body);
        name
    }
}

impl Fixture for Cluster {
    type Backend = KubernetesBackend;
    const RESOLUTION: Duration = Duration::from_secs(2);
    const SLOW: bool = true;
    const SKIPS_HEAVY_CASES: bool = crate::SKIPS_HEAVY_CASES;
    const ALSO: &[Ability] = Ability::ALL;
    const GAPS: &[Gap] = &[Gap::Order, Gap::Expire];

    fn is_here() -> bool {
        server::is_here()
    }

    async fn start() -> Self {
        Self::new(&[])
    }

    async fn start_for(case: &Case) -> Self {
        Self::new(case.needs)
    }

    async fn client(&self) -> KubernetesBackend {
        KubernetesBackend::builder(&self.url)
            .connect()
            .await
            .unwrap()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.call("DELETE", key, "");
        true
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        let annotations = json!({"fencelock-record": "no lock"});
        let patch = json!({"metadata": {"annotations": annotations}});
        let name = self.call("PATCH", key, &patch.to_string());
        let lease = json!({"metadata": {"name": name, "annotations": annotations}});
        ApiServer::shared().call(
            "admin",
            "POST",
            &leases(&self.namespace),
            &lease.to_string(),
        );
        true
    }

    async fn restart(&self) -> bool {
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
        signal(pid, if stalled { "STOP" } else { "CONT" });
        true
    }

    async fn cut_connections(&self) -> bool {
        self.network.as_ref().unwrap().0.cut();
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
            namespace: String::new(),
            network: None,
            own_server: None,
        })
    }
}

lock_testkit::backend_tests!(fixture = Cluster);
