//! The deployment cases, with the client of a URL. They have the default timeouts. By the name of
//! this module they run last, when the servers have started and the suite has ended.

use std::net::TcpListener;

use lock_core::{BackendError, Locks};
use lock_kubernetes::KubernetesBackend;
use lock_testkit::deployment::{Deployment, Password};
use serde_json::json;

use crate::common::{Namespace, SECOND, eventually};
use crate::server::{self, ApiServer};

/// A namespace on the shared server.
struct OneServer(String);

impl Deployment for OneServer {
    type Backend = KubernetesBackend;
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

// A cluster has one address, and the cases with late copies cannot read TLS.
mod deployment {
    lock_testkit::deployment_cases!(
        super::OneServer: connections, distance, slowness, refusals, capacity, silence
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
