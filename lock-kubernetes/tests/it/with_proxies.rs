//! The deployment cases, with the client of a URL. They have the default timeouts. By the name of
//! this module they run last, when the servers have started and the suite has ended.

use lock_core::BackendError;
use lock_kubernetes::KubernetesBackend;
use lock_testkit::deployment::Deployment;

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
}

// A cluster has one address and no password, and the cases with late copies cannot read TLS.
mod deployment {
    lock_testkit::deployment_cases!(super::OneServer: connections, distance, slowness);
}
