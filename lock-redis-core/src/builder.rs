//! The settings of a backend. The builders of the client crates wrap this type and document its
//! fields.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::kit::{Boxed, boxed};
use lock_core::backend::{BackendError, BackendErrorKind};

use crate::connect::settings::Settings;
use crate::driver::Client;
use crate::locks::backend::Backend;
use crate::topology::Deployment;

/// The settings of a backend that is not connected yet.
#[derive(Debug, Clone)]
pub struct Builder {
    /// The URLs of the servers: a single server, the sentinels, or some nodes of a cluster.
    pub servers: Servers,
    /// How to connect to each server.
    pub settings: Settings,
    /// How many replicas must acknowledge a grant before it counts.
    pub min_replicas: u16,
    /// Whether the server's data survives a restart.
    pub survives_restart: bool,
    /// Whether to take locks on a server that may evict them.
    pub allows_eviction: bool,
    /// The length of the recovery pause, which overrides that of the URL.
    pub recovery_pause: Option<Duration>,
}

/// The URLs of the servers.
#[derive(Clone)]
pub enum Servers {
    /// One server.
    Server(String),
    /// The sentinels, and the name under which they monitor the primary.
    Sentinel(Vec<String>, String),
    /// Some nodes of a cluster.
    Cluster(Vec<String>),
}

/// Omits the URLs, which may contain a password.
impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Server(_) => "Server",
            Self::Sentinel(..) => "Sentinel",
            Self::Cluster(_) => "Cluster",
        })
    }
}

impl Builder {
    /// Creates a builder with the default settings.
    #[must_use]
    pub fn new(servers: Servers, client: Arc<dyn Client>) -> Self {
        Self {
            servers,
            settings: Settings::new(client),
            min_replicas: 0,
            survives_restart: false,
            allows_eviction: false,
            recovery_pause: None,
        }
    }

    /// Connects to the servers.
    ///
    /// # Errors
    ///
    /// If the settings are invalid, there is no connection within the connect timeout, or a server
    /// may evict locks.
    pub fn connect(self) -> Boxed<'static, Result<Backend, BackendError>> {
        // Boxed, so that the code for connecting stays out of the caller's crate.
        boxed(async move {
            let backend = self.connect_lazy()?;
            backend.connect().await?;
            Ok(backend)
        })
    }

    /// Returns a backend that connects on first use.
    ///
    /// # Errors
    ///
    /// If the settings are invalid.
    pub fn connect_lazy(&self) -> Result<Backend, BackendError> {
        if self.settings.response_timeout.is_zero() {
            return Err(BackendError::new(
                BackendErrorKind::Invalid,
                "the response timeout must be greater than zero",
            ));
        }
        if self.settings.is_native && self.min_replicas > 0 {
            return Err(BackendError::new(
                BackendErrorKind::Unsupported,
                "`with_replicas` cannot be combined with `with_native_commands`, because waiting \
                 for replicas needs scripts: remove one of the two options",
            ));
        }
        let deployment = match &self.servers {
            Servers::Server(url) => Deployment::from_url(url, &self.settings),
            Servers::Sentinel(sentinels, primary) => {
                Deployment::from_sentinel_urls(sentinels, primary, &self.settings)
            }
            Servers::Cluster(nodes) => Deployment::from_cluster_urls(nodes, &self.settings),
        };
        let mut backend = Backend::new(deployment?)
            .with_replicas(self.min_replicas)
            .with_survives_restart(self.survives_restart);
        if self.allows_eviction {
            backend = backend.allow_eviction();
        }
        if let Some(length) = self.recovery_pause {
            backend = backend.with_recovery_pause(length);
        }
        Ok(backend)
    }
}
