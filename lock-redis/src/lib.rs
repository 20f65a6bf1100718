//! Locks on Redis and Valkey, through [redis-rs](redis).
//!
//! ```
//! use lock_redis::RedisBackend;
//!
//! # #[fixtures::example(redis)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let backend = RedisBackend::connect("redis://127.0.0.1:6379").await?;
//! # fixtures::examples::take_a_lock_on(backend).await }
//! ```
//!
//! The [`guide`] describes keys, servers, failover and the user's permissions. The implementation
//! is in `lock-redis-core`; this crate connects, sends and subscribes.
//!
//! With the feature `tls`, connections use rustls with the system's CAs. The program
//! chooses the crypto provider:
//!
//! - the feature `tls-ring` enables ring,
//! - or the program depends on `rustls` 0.23 with the feature `ring` or `aws_lc_rs`,
//! - or it installs a provider before it connects.
//!
//! If the program has installed none, connections use aws-lc-rs, or ring if no crate enables
//! aws-lc-rs. Without a provider, connecting to a `rediss://` URL is an error. These features
//! enable no TLS in redis-rs, so they do not affect the program's own Redis clients.

mod client;
mod connection;
mod io_task;
mod subscriber;
#[cfg(feature = "tls")]
mod tls;
#[cfg(all(test, unix))]
#[path = "../../lock-redis-core/tests/with_resolver/mod.rs"]
mod with_resolver;

use client::RedisRs;

pub use lock_core;
pub use lock_redis_core::{
    DEFAULT_CONNECT_TIMEOUT, DEFAULT_RESPONSE_TIMEOUT, DEFAULT_SUBSCRIPTIONS_AT_MOST, guide, prefix,
};
pub use redis;
#[cfg(feature = "tls")]
pub use tls::{ClientTlsConfig, TlsCertificates};

lock_redis_core::public_types! {
    client: RedisRs,
    crate_name: "lock_redis",
    backend: RedisBackend,
    builder: RedisBackendBuilder,
    certificates: TlsCertificates,
}

#[cfg(all(test, unix))]
use {RedisBackend as Backend, RedisBackendBuilder as Builder};

impl RedisBackend {
    /// Creates a backend that opens its own connections with the settings of `client`, such as TLS
    /// certificates. It connects on first use. If your application has a `ConnectionManager`, pass
    /// the client from which you made it. The connections use RESP3 if the server supports it.
    ///
    /// A `rediss://` client connects with the TLS feature that your application enables in
    /// redis-rs, such as `tokio-rustls-comp` or `tokio-native-tls-comp`.
    ///
    /// **Warning:** A client has the address of one server. If you got it from a sentinel, the
    /// backend stays with that server after a failover, and grants locks there while it accepts
    /// writes. Use [`sentinel`](Self::sentinel) instead.
    ///
    /// ```
    /// # use lock_redis::{RedisBackend, lock_core::Locks};
    /// # use lock_redis::redis;
    /// # #[fixtures::example(redis)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = redis::Client::open("redis://127.0.0.1:6379")?;
    /// let locks = Locks::new(RedisBackend::from_client(client));
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn from_client(client: redis::Client) -> Self {
        let server = lock_redis_core::Deployment::from_endpoint(client::endpoint(&client));
        Self(lock_redis_core::Backend::new(server))
    }
}
