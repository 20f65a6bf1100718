//! lock-fred, and the features of fred that it turns on.

use lock_fred::fred::clients::{Client, Pool};
use lock_fred::fred::interfaces::PubsubInterface;
use lock_fred::fred::types::config::{Config, Server, ServerConfig};
use lock_fred::lock_core::BackendError;
use lock_fred::{FredBackend, FredBackendBuilder};

redis_store! { lock_fred, FredBackend, FredBackendBuilder }

functions! {
    FredBackend {
        from_client: fn(Client) -> Result<FredBackend, BackendError>,
        from_pool: fn(&Pool) -> Result<FredBackend, BackendError>,
    }
}

/// The feature `i-pubsub`.
fn publishes<C: PubsubInterface>(_: C) {}
const _: fn(Client) = publishes;

/// The feature `unix-sockets`.
#[cfg(unix)]
const _: fn(&str) -> Result<Config, lock_fred::fred::error::Error> = Config::from_url_unix;

#[cfg(any(feature = "fred-cluster", feature = "lock-fred-cluster"))]
fn cluster<S: IntoIterator<Item = U>, U: Into<String>>(nodes: S) -> FredBackendBuilder {
    FredBackend::cluster(nodes)
}

/// The feature `sentinel-auth` adds fields, so it must be off unless a program asks for it.
fn sentinel(hosts: Vec<Server>, service_name: String) -> ServerConfig {
    ServerConfig::Sentinel {
        hosts,
        service_name,
        #[cfg(any(feature = "fred-sentinel-auth", feature = "lock-fred-sentinel-auth"))]
        username: None,
        #[cfg(any(feature = "fred-sentinel-auth", feature = "lock-fred-sentinel-auth"))]
        password: None,
    }
}

#[cfg(any(feature = "fred-tls", feature = "lock-fred-tls"))]
mod tls {
    use lock_fred::FredBackendBuilder;
    use lock_fred::fred::error::Error;
    use lock_fred::fred::types::config::TlsConnector;

    functions! {
        FredBackendBuilder {
            with_certificates: fn(FredBackendBuilder, TlsConnector) -> FredBackendBuilder,
        }
        // The feature `enable-rustls-ring`.
        TlsConnector {
            default_rustls: fn() -> Result<TlsConnector, Error>,
        }
    }
}
