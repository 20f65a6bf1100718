//! A namespace on the shared server, and its clients.

use std::time::Duration;

use kube::config::Kubeconfig;
use lock_core::{LockBackend, Locks};
use lock_kubernetes::KubernetesBackend;
pub(crate) use lock_testkit::eventually;
use serde_json::Value;

use crate::server::{self, ApiServer, leases};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);

pub(crate) struct Namespace {
    pub(crate) server: &'static ApiServer,
    pub(crate) name: String,
}

impl Namespace {
    /// `None` if the test is skipped.
    pub(crate) fn new() -> Option<Self> {
        let server = server::is_here().then(ApiServer::shared)?;
        let name = server.new_namespace();
        Some(Self { server, name })
    }

    pub(crate) fn backend(&self, user: &str) -> KubernetesBackend {
        let url = self.server.url(user, self.server.port(), &self.name);
        KubernetesBackend::builder(url).connect_lazy().unwrap()
    }

    pub(crate) fn locks(&self) -> Locks {
        patient(self.backend("admin"))
    }

    /// The client of an application.
    pub(crate) fn kube(&self) -> kube::Client {
        self.kube_as("admin")
    }

    pub(crate) fn kube_as(&self, user: &str) -> kube::Client {
        let (server, name) = (self.server, &self.name);
        let file = Kubeconfig::read_from(server.kubeconfig(user, server.port(), name));
        let mut config = kube::Config::try_from(file.unwrap()).unwrap();
        config.proxy_url = None;
        lock_tls::ensure_default_provider().unwrap();
        config.try_into().unwrap()
    }

    pub(crate) fn lease(&self, name: &str) -> Value {
        let path = format!("{}/{name}", leases(&self.name));
        self.server.admin("GET", &path, "")
    }
}

/// Locks whose requests may be slow.
pub(crate) fn patient(backend: impl LockBackend) -> Locks {
    Locks::new(backend).with_op_timeout(20 * SECOND)
}
