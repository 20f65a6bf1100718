//! What several modules need to connect with the client under test, and all of `fixtures::redis`.

pub mod listing;
pub mod log;
pub mod recovery;
pub mod rewriting;
mod rights;
pub mod runtimes;
pub mod stalls;

use std::path::{Path, PathBuf};

pub use fixtures::redis::*;

pub use self::rights::*;
pub use crate::client::*;

/// A server, and a client of it.
pub async fn server_and_client() -> (RedisServer, Backend) {
    let server = RedisServer::start();
    let backend = connected(server.url()).await;
    (server, backend)
}

/// A server, a proxy for it, and a client of the proxy.
pub async fn server_behind_proxy() -> (RedisServer, Proxy, Backend) {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = connected(proxy.url()).await;
    (server, proxy, backend)
}

/// Locks on a client of their own, as another process has them.
pub async fn locks(server: &RedisServer) -> Locks {
    Locks::new(connected(server.url()).await).with_options(lasting())
}

/// An [`unpaused`] client of the server at `url`, for a test that is not about connecting.
pub async fn connected(url: impl AsRef<str>) -> Backend {
    unpaused(Backend::builder(url)).connect().await.unwrap()
}

/// A client with the recovery pause of `url`, or the default one.
pub async fn connected_with_pause(url: impl AsRef<str>) -> Backend {
    patient(Backend::builder(url)).connect().await.unwrap()
}

/// Like [`patient`], for a test that starts its own server and is not about recovery. With a pause,
/// its first attempt would wait 2 s, and the requests that it counts would include the marker's.
pub fn unpaused(builder: BackendBuilder) -> BackendBuilder {
    patient(builder).with_recovery_pause(Duration::ZERO)
}

/// For a test that is not about timeouts. The defaults can be too short on a
/// busy machine.
pub fn patient(builder: BackendBuilder) -> BackendBuilder {
    let builder = builder.with_connect_timeout(20 * SECOND);
    builder.with_response_timeout(20 * SECOND)
}

/// A client that gives up on an unresponsive server after a second.
pub async fn impatient_client(url: &str) -> Backend {
    impatient(Backend::builder(url), SECOND).await
}

/// A client that gives up on an unresponsive server after `limit`. On a busy machine it may need
/// several attempts to connect.
pub async fn impatient(builder: BackendBuilder, limit: Duration) -> Backend {
    let builder = unpaused(builder).with_response_timeout(limit);
    let (builder, mut client) = (builder.with_connect_timeout(limit), None);
    eventually("a connection", async || {
        client = builder.clone().connect().await.ok();
        client.is_some()
    })
    .await;
    client.unwrap()
}

/// A unix socket that is not there.
pub fn absent_socket() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("absent-socket")
}

/// Acquires a lock with the client of one process, and releases it while another one waits.
pub async fn a_waiter_gets_its_turn([first, second]: [Backend; 2]) {
    let [first, second] = [first, second].map(|backend| Locks::new(backend).lock("k"));
    let guard = first.with_options(lasting()).acquire().await.unwrap();
    let waiting = start_waiter(second.with_options(lasting()));
    sleep(100 * MS).await;
    guard.release().await.unwrap();
    is_served(waiting).await;
}
