//! Locks on Redis and Valkey, through [fred].
//!
//! ```
//! use lock_fred::FredBackend;
//!
//! # #[fixtures::example(redis)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let backend = FredBackend::connect("redis://127.0.0.1:6379").await?;
//! # fixtures::examples::take_a_lock_on(backend).await }
//! ```
//!
//! This crate is for applications that use fred. It behaves like `lock-redis` and shares locks with
//! it. fred was last released in February 2025, so prefer `lock-redis` if you have the choice.
//!
//! The [`guide`] describes keys, servers, failover and the user's permissions. The implementation
//! is in `lock-redis-core`; this crate connects, sends and subscribes.
//!
//! With the feature `tls`, connections use rustls with the system's CAs, and with the crypto
//! provider that the program has installed. If there is none, they use aws-lc-rs if any crate
//! enables it, and otherwise ring, which this feature enables.
//!
//! # Features of fred
//!
//! Cargo builds a crate once for the whole program, so a feature of fred that another crate enables
//! also applies here.
//!
//! - `custom-reconnect-errors`: leave it disabled. With it, fred closes a connection when the
//!   server reports that it is loading its data, is a replica, or is in a cluster that is down. The
//!   outcome of the other requests on that connection is then unknown.
//! - `network-logs`: fred logs everything that it sends and receives at the level `trace`,
//!   including passwords and owners. Do not use it where logs are kept.
//!
//! # Permissions
//!
//! fred sends `CLIENT ID` and `INFO server` on each connection, and continues if they are denied.
//! Grant `+client|id +info` to keep these denials out of the server's ACL log.

mod client;
mod connection;
mod hello;
mod subscriber;
mod tasks;
#[cfg(feature = "tls")]
mod tls;
#[cfg(all(test, unix))]
#[path = "../../lock-redis-core/tests/with_resolver/mod.rs"]
mod with_resolver;

use ::fred::types::config::Config;

use client::Fred;

pub use ::fred;
pub use lock_core;
pub use lock_redis_core::{
    DEFAULT_CONNECT_TIMEOUT, DEFAULT_RESPONSE_TIMEOUT, DEFAULT_SUBSCRIPTIONS_AT_MOST, guide, prefix,
};

lock_redis_core::public_types! {
    client: Fred,
    crate_name: "lock_fred",
    backend: FredBackend,
    builder: FredBackendBuilder,
    certificates: ::fred::types::config::TlsConnector,
}

#[cfg(all(test, unix))]
use {FredBackend as Backend, FredBackendBuilder as Builder};

impl FredBackend {
    /// Creates a backend that opens its own connections with `config`: its servers, database,
    /// credentials, credential provider and TLS. It connects on first use. `client_config()`
    /// returns the `Config` of a client or a pool.
    ///
    /// A `Config` does not show a later `SELECT` or `AUTH` of your client, or the sentinels that
    /// your client has discovered. So put the database and the credentials into it, and list all
    /// sentinels. The backend resolves host names with the system's resolver.
    ///
    /// If your application enables fred's feature `sentinel-auth`, also enable `fred-sentinel-auth`
    /// of fencelock. Without it, the sentinels get the credentials of the primary.
    ///
    /// In a cluster, waiters poll unless the `version` of `config` is RESP3.
    ///
    /// ```
    /// # use lock_fred::{FredBackend, lock_core::Locks};
    /// # use lock_fred::fred::prelude::{Builder, ClientLike, Config};
    /// # #[fixtures::example(redis)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let pool = Builder::from_config(Config::from_url("redis://127.0.0.1:6379")?).build_pool(4)?;
    /// let backend = FredBackend::from_config(pool.client_config());
    /// let locks = Locks::new(backend);
    /// # fixtures::examples::take_a_lock(locks).await }
    /// ```
    #[must_use]
    pub fn from_config(config: Config) -> Self {
        Self(lock_redis_core::Backend::new(client::deployment(config)))
    }
}
