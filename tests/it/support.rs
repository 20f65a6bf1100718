//! Clients of Redis, and all of `fixtures::redis`.

pub use fencelock::{RedisBackend as Backend, RedisBackendBuilder as BackendBuilder, prefix};
pub use fixtures::redis::*;

/// A client that connects at its first call, for a test that is not about timeouts.
pub fn lazy(url: &str) -> Backend {
    patient(Backend::builder(url)).connect_lazy().unwrap()
}

/// The same, but it has connected.
pub async fn connected(url: impl AsRef<str>) -> Backend {
    patient(Backend::builder(url)).connect().await.unwrap()
}

/// The default timeouts can be too short on a busy machine.
pub fn patient(builder: BackendBuilder) -> BackendBuilder {
    let builder = builder.with_connect_timeout(20 * SECOND);
    builder.with_response_timeout(20 * SECOND)
}

/// Locks on a client of their own, as another process has them.
pub async fn locks(server: &RedisServer) -> Locks {
    Locks::new(connected(server.url()).await).with_options(lasting())
}

/// Locks of each of our client libraries.
#[cfg(feature = "fred")]
pub async fn of_both_clients(server: &RedisServer) -> [Locks; 2] {
    let fred = fencelock::FredBackend::builder(server.url()).with_connect_timeout(20 * SECOND);
    let fred = fred.with_response_timeout(20 * SECOND).connect().await;
    let fred = Locks::new(fred.unwrap()).with_options(lasting());
    [locks(server).await, fred]
}
