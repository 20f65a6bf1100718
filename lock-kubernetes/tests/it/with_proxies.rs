//! The deployment cases, with the client of a URL. They have the default timeouts.

use std::fs;
use std::net::TcpListener;
use std::sync::Arc;

use lock_core::backend::kit::AbortOnDrop;
use lock_core::{BackendError, Locks};
use lock_kubernetes::KubernetesBackend;
use lock_testkit::deployment::{Deployment, Password};
use lock_testkit::server::Authority;
use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::common::{Namespace, SECOND, eventually};
use crate::server::{self, ApiServer};

/// A namespace on the shared server.
struct OneServer(String);

impl Deployment for OneServer {
    type Backend = KubernetesBackend;
    const TOPIC_GAPS: &[(&str, &str)] = &[
        ("latency", "renewing many locks takes several round trips"),
        ("addresses", "a cluster has one address"),
        ("failover", "a cluster has no primary"),
        ("demotion", "a cluster has no primary"),
        ("passwords", "the store has no `with_credentials`"),
        ("users", "the store has no `with_credentials`"),
    ];
    const ROUND_TRIPS: u32 = 3;

    fn is_here() -> bool {
        server::is_here()
    }

    async fn start() -> Self {
        Self(ApiServer::shared().new_namespace())
    }

    fn ports(&self) -> Vec<u16> {
        vec![ApiServer::shared().port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<KubernetesBackend, BackendError> {
        let url = ApiServer::shared().url("admin", ports[0], &self.0);
        KubernetesBackend::builder(url).connect().await
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<KubernetesBackend, BackendError> {
        let url = ApiServer::shared().url("admin", ports[0], &self.0);
        KubernetesBackend::builder(url).connect_lazy()
    }

    async fn misconfigured_clients(&self, ports: &[u16]) -> Vec<(KubernetesBackend, &'static str)> {
        let server = ApiServer::shared();
        fs::write(server.file("stranger"), Authority::new().certificate()).unwrap();
        let untrusting = with_changed_kubeconfig(ports[0], &self.0, "/authority", "/stranger");
        let wrong_token = server.url("hunter2", ports[0], &self.0);
        let client = |url| KubernetesBackend::builder(url).connect_lazy().unwrap();
        vec![
            (client(wrong_token), "401 Unauthorized"),
            (client(untrusting), "certificate-authority"),
        ]
    }

    async fn back_up(&self) {
        let list = ApiServer::shared().admin("GET", &server::leases(&self.0), "");
        fs::write(ApiServer::shared().file(&self.0), list["items"].to_string()).unwrap();
    }

    /// Puts the old Leases back, as a backup tool does. Other tests need the server to run.
    async fn restore(&self) {
        let (server, leases) = (ApiServer::shared(), server::leases(&self.0));
        let backup: Vec<Value> =
            serde_json::from_slice(&fs::read(server.file(&self.0)).unwrap()).unwrap();
        server.admin("DELETE", &leases, "");
        for mut lease in backup {
            lease["metadata"]["resourceVersion"] = Value::Null;
            server.admin("POST", &leases, &lease.to_string());
        }
    }

    /// The token of a user is its name.
    async fn set_password(&self, password: &str) {
        ApiServer::shared().allow_only(password, &self.0);
    }

    async fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> Result<KubernetesBackend, BackendError> {
        let url = ApiServer::shared().url(&password.get(), ports[0], &self.0);
        KubernetesBackend::builder(url).connect().await
    }
}

/// The URL of `admin`, with the text `from` replaced in the kubeconfig file.
fn with_changed_kubeconfig(port: u16, namespace: &str, from: &str, to: &str) -> String {
    let file = ApiServer::shared().kubeconfig("admin", port, namespace);
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(from, to)).unwrap();
    format!("kubernetes://{namespace}?kubeconfig={file}")
}

/// A namespace behind a proxy that takes plain HTTP, like `kubectl proxy`.
struct WithoutTls {
    namespace: String,
    port: u16,
    _proxy: AbortOnDrop,
}

impl Deployment for WithoutTls {
    type Backend = KubernetesBackend;
    const HAS_COSTLY_REQUESTS: bool = true;

    fn is_here() -> bool {
        server::is_here()
    }

    async fn start() -> Self {
        let server = ApiServer::shared();
        let settings = lock_tls::Settings {
            authorities: fs::read(server.file("authority")).ok(),
            ..lock_tls::Settings::default()
        };
        let tls = Arc::new(lock_tls::Connector::new(&settings, &[]).unwrap());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let forward = move |mut client: TcpStream, tls: Arc<lock_tls::Connector>| async move {
            let stream = TcpStream::connect(("127.0.0.1", server.port())).await?;
            copy_bidirectional(&mut client, &mut tls.wrap("localhost", stream).await?).await
        };
        let proxy = Handle::current().spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, Arc::clone(&tls)));
            }
        });
        Self {
            namespace: server.new_namespace(),
            port,
            _proxy: AbortOnDrop(proxy),
        }
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.port]
    }

    async fn client(&self, ports: &[u16]) -> Result<KubernetesBackend, BackendError> {
        let url = with_changed_kubeconfig(ports[0], &self.namespace, "https:", "http:");
        KubernetesBackend::builder(url).connect().await
    }

    fn unknown_error(requests: &[u8]) -> Vec<u8> {
        let count = String::from_utf8_lossy(requests)
            .matches(" HTTP/1.1\r\n")
            .count();
        b"HTTP/1.1 599 Broken\r\nContent-Length: 0\r\n\r\n".repeat(count)
    }
}

mod deployment {
    lock_testkit::backend_tests!(
        deployment = super::OneServer,
        except broken_node, interruptions, late_copies
    );
}

mod without_tls {
    lock_testkit::backend_tests!(
        deployment = super::WithoutTls,
        only broken_node, interruptions, late_copies
    );
}

#[tokio::test]
async fn a_dead_admission_webhook_costs_no_lock() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let locks = || Locks::new(namespace.backend("admin"));
    let held = locks().lock("held").acquire().await.unwrap();
    let dead = TcpListener::bind("127.0.0.1:0").unwrap();
    dead.set_nonblocking(true).unwrap();
    let webhook = json!({
        "name": "dead.example.com", "failurePolicy": "Ignore", "timeoutSeconds": 3,
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"url": format!("https://{}", dead.local_addr().unwrap())},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace.name}},
        "rules": [{
            "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["leases"],
        }],
    });
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let webhooks = json!({"metadata": {"name": namespace.name}, "webhooks": [webhook]});
    namespace.server.admin("POST", path, &webhooks.to_string());
    eventually("a renewal calls the webhook", async || {
        dead.accept().is_ok()
    })
    .await;
    let new = locks().lock("new");
    let (new, ()) = tokio::join!(new.acquire(), tokio::time::sleep(31 * SECOND));
    assert!(held.is_held() && new.unwrap().is_held());
}
