//! lock-redis, and the features of redis-rs that it turns on.

use std::panic::{RefUnwindSafe, UnwindSafe};

use lock_redis::redis::aio::{ConnectionLike, ConnectionManager, MultiplexedConnection};
use lock_redis::redis::{Client, RedisResult};
use lock_redis::{RedisBackend, RedisBackendBuilder};

use crate::sends;

redis_store! { lock_redis, RedisBackend, RedisBackendBuilder }

types! {
    RedisBackendBuilder: UnwindSafe, RefUnwindSafe;
}

functions! {
    RedisBackend {
        from_client: fn(Client) -> RedisBackend,
        from_manager: fn(ConnectionManager) -> RedisBackend,
    }
}

fn from_connection<C>(connection: C) -> RedisBackend
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    RedisBackend::from_connection(connection)
}

/// The features `tokio-comp` and `connection-manager`.
fn always(client: &Client) {
    sends::<RedisResult<MultiplexedConnection>>(client.get_multiplexed_async_connection());
    sends::<RedisResult<ConnectionManager>>(client.get_connection_manager());
}

#[cfg(any(feature = "redis-cluster", feature = "lock-redis-cluster"))]
mod cluster {
    use lock_redis::redis::RedisResult;
    use lock_redis::redis::cluster::ClusterClient;
    use lock_redis::redis::cluster_async::ClusterConnection;
    use lock_redis::{RedisBackend, RedisBackendBuilder};

    fn cluster<S: IntoIterator<Item = U>, U: Into<String>>(nodes: S) -> RedisBackendBuilder {
        RedisBackend::cluster(nodes)
    }

    /// The feature `cluster-async`.
    fn client(client: &ClusterClient) {
        crate::sends::<RedisResult<ClusterConnection>>(client.get_async_connection());
    }
}

#[cfg(any(feature = "redis-tls", feature = "lock-redis-tls"))]
mod tls {
    use lock_redis::RedisBackendBuilder;
    use lock_redis::redis::{Client, ClientTlsConfig, RedisResult, TlsCertificates};

    functions! {
        RedisBackendBuilder {
            with_certificates: fn(RedisBackendBuilder, TlsCertificates) -> RedisBackendBuilder,
        }
    }

    /// The feature `tls-rustls`, a part of `tokio-rustls-comp`.
    fn client(client_tls: Option<ClientTlsConfig>) -> RedisResult<Client> {
        let certificates = TlsCertificates {
            client_tls,
            root_cert: None,
        };
        Client::build_with_tls("rediss://localhost", certificates)
    }
}
