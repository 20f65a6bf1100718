//! What the support of the Redis tests needs to know of the client.

pub use fencelock::{RedisBackend as Backend, RedisBackendBuilder as BackendBuilder, prefix};

use crate::support::*;

/// Commands that the client sends on each new connection, and that may be refused.
pub const ASKED_WHEN_CONNECTING: [&str; 0] = [];

/// The permissions for these commands.
pub const RIGHTS_TO_ASK: &str = "";

/// A client that connects at its first call, for a test that is not about timeouts.
pub fn lazy(url: &str) -> Backend {
    patient(Backend::builder(url)).connect_lazy().unwrap()
}

/// Locks of each of our client libraries.
#[cfg(feature = "fred")]
pub async fn of_both_clients(server: &RedisServer) -> [Locks; 2] {
    let fred = fencelock::FredBackend::builder(server.url()).with_connect_timeout(20 * SECOND);
    let fred = fred.with_response_timeout(20 * SECOND).connect().await;
    let fred = Locks::new(fred.unwrap()).with_options(lasting());
    [locks(server).await, fred]
}
