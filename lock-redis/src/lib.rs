//! Locks on Redis and Valkey, through [redis-rs](redis).
//!
//! ```no_run
//! use lock_redis::RedisBackend;
//!
//! # async fn example() -> Result<(), lock_redis::lock_core::BackendError> {
//! let backend = RedisBackend::connect("redis://127.0.0.1:6379").await?;
//! # Ok(())
//! # }
//! ```
//!
//! The [`guide`] describes keys, servers, failover and the user's permissions. The implementation
//! is in `lock-redis-core`; this crate connects, sends and subscribes.
//!
//! With the feature `tls`, connections use rustls with the system's CAs. The program
//! chooses the crypto provider:
//!
//! - the feature `tls-ring` brings ring,
//! - or the program depends on `rustls` 0.23 with the feature `ring` or `aws_lc_rs`,
//! - or it installs a provider before it connects. It must do so if its crates turn on both.
//!
//! Without a provider, connecting to a `rediss://` URL is an error.

mod client;
mod connection;
mod external;
mod io_task;
mod subscriber;
#[cfg(feature = "tls")]
mod tls;
#[cfg(all(test, unix))]
#[path = "../../lock-redis-core/tests/with_resolver/mod.rs"]
mod with_resolver;

use redis::aio::{ConnectionLike, ConnectionManager};

use client::RedisRs;
use external::External;

pub use lock_core;
pub use lock_redis_core::{
    DEFAULT_CONNECT_TIMEOUT, DEFAULT_RESPONSE_TIMEOUT, DEFAULT_SUBSCRIPTIONS_AT_MOST, guide, prefix,
};
pub use redis;

lock_redis_core::public_types! {
    client: RedisRs,
    crate_name: "lock_redis",
    backend: RedisBackend,
    builder: RedisBackendBuilder,
    certificates: redis::TlsCertificates,
}

#[cfg(all(test, unix))]
use {RedisBackend as Backend, RedisBackendBuilder as Builder};

impl RedisBackend {
    /// Opens its own connections with the settings of a client, such as TLS certificates. It
    /// connects at the first call.
    ///
    /// **Warning:** A client has the address of one server. If you got it from a sentinel, the
    /// backend stays with that server after a failover, and grants locks there while it accepts
    /// writes. Use [`sentinel`](Self::sentinel) instead.
    ///
    /// ```
    /// # use lock_redis::{RedisBackend, lock_core::Locks};
    /// # use lock_redis::redis;
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = redis::Client::open("redis://127.0.0.1:6379")?;
    /// let locks = Locks::new(RedisBackend::from_client(client));
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn from_client(client: redis::Client) -> Self {
        let server = lock_redis_core::Deployment::from_endpoint(client::endpoint(&client));
        Self(lock_redis_core::Backend::managed(
            server,
            DEFAULT_SUBSCRIPTIONS_AT_MOST,
        ))
    }

    /// Uses a connection manager of the application's.
    ///
    /// Waiters are not woken but poll, and a connection that does not answer
    /// is not replaced: both need connections of our own. Prefer [`connect`](Self::connect).
    ///
    /// **Warning:** The manager's response timeout applies to all requests, and redis-rs sets it to
    /// 500 ms by default. If the server answers more slowly, each renewal fails and all locks are
    /// lost. Create the manager with `ConnectionManagerConfig::set_response_timeout(None)`: each
    /// operation on a lock has a timeout of its own.
    ///
    /// **Warning:** The manager reconnects only when its connection breaks. After a failover it can
    /// stay on the demoted primary. It grants locks there while that server accepts writes, and
    /// all requests fail after that.
    ///
    /// ```
    /// # use lock_redis::{RedisBackend, lock_core::Locks};
    /// # use lock_redis::redis::{self, aio::ConnectionManager};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = redis::Client::open("redis://127.0.0.1:6379")?;
    /// let manager = ConnectionManager::new(client).await?;
    /// let locks = Locks::new(RedisBackend::from_manager(manager));
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn from_manager(manager: ConnectionManager) -> Self {
        // A manager never sends a request twice.
        Self(lock_redis_core::Backend::external(
            External::new(manager, false),
            false,
        ))
    }

    /// Uses any connection to a single server. Waiters are not woken, as with
    /// [`from_manager`](Self::from_manager), and the application repairs the connection.
    ///
    /// **Warning:** A `MultiplexedConnection` is never
    /// repaired. When it breaks, this backend stops working.
    ///
    /// **Warning:** The connection's response timeout applies, as with `from_manager`. Create the
    /// connection with `AsyncConnectionConfig::set_response_timeout(None)`.
    ///
    /// **Warning:** The connection can stay on a demoted primary, as with `from_manager`.
    ///
    /// ```
    /// # use lock_redis::{RedisBackend, lock_core::Locks};
    /// # use lock_redis::redis;
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = redis::Client::open("redis://127.0.0.1:6379")?;
    /// let connection = client.get_multiplexed_async_connection().await?;
    /// let locks = Locks::new(RedisBackend::from_connection(connection));
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn from_connection(
        connection: impl ConnectionLike + Clone + Send + Sync + 'static,
    ) -> Self {
        Self(lock_redis_core::Backend::external(
            External::new(connection, true),
            true,
        ))
    }
}
