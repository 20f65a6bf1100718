//! Warnings about passwords in plain text, and that no secret is logged.

use tracing::Level;

use crate::support::log::Log;
use crate::support::*;

const SECRET: &str = "very-secret";

/// The warnings that are logged while `connecting`, which may fail.
async fn warnings<T>(connecting: impl Future<Output = T>) -> String {
    let (log, listening) = Log::start(Level::WARN);
    connecting.await;
    drop(listening);
    log.text()
}

/// There is one warning, which names the reason and the servers.
fn is_about(log: &str, reason: &str, servers: &str) {
    assert_eq!(log.lines().count(), 1, "{servers}: {log}");
    for part in ["WARN fencelock", reason, servers] {
        assert!(log.contains(part), "{part}: {log}");
    }
    assert!(!log.contains(SECRET), "{log}");
}

/// Addresses that look like those of other machines to the backend, which takes "127.1" for a name.
/// The system reads it as 127.0.0.1, where this port refuses connections.
fn remote() -> [String; 2] {
    ["127.1", "127.0.1"].map(|host| format!("{host}:{}", closed_port()))
}

#[tokio::test]
async fn an_unencrypted_password_for_another_machine_is_a_warning() {
    // A process gives each warning once, so each client has servers of its own.
    let mut ports = Vec::new();
    let mut remote = || {
        ports.push(lock_testkit::server::Port::free());
        ["127.1", "127.0.1"].map(|host| format!("{host}:{}", ports.last().unwrap().number()))
    };
    for user in ["", "user"] {
        for scheme in ["redis", "valkey"] {
            let [remote, _] = &remote();
            let url = format!("{scheme}://{user}:{SECRET}@{remote}");
            is_about(&warnings(Backend::connect(&url)).await, "password", remote);
        }
    }
    for index in 0..configured(":a@b").len() {
        let [remote, _] = &remote();
        let url = &configured(&format!(":{SECRET}@{remote}"))[index];
        is_about(&warnings(async { external(url) }).await, "password", remote);
    }
    {
        let servers = remote();
        let nodes = servers
            .each_ref()
            .map(|it| format!("redis://:{SECRET}@{it}"));
        let connecting = Backend::cluster(nodes).with_connect_timeout(SECOND);
        let log = warnings(connecting.connect()).await;
        is_about(&log, "password", &servers.join(", "));
    }
    let [remote, _] = &remote();
    let url = format!("redis://:{SECRET}@{remote}");
    let connecting = Backend::sentinel([url, format!("redis://{}", closed())], "x");
    let connecting = connecting.with_connect_timeout(SECOND).connect();
    is_about(&warnings(connecting).await, "password", remote);
}

#[tokio::test]
async fn an_encrypted_or_local_password_is_no_warning() {
    let ([remote, _], local) = (remote(), closed());
    for url in [
        format!("redis://{remote}"),
        format!("redis://user:@{remote}"),
        format!("redis://:{SECRET}@{local}"),
        format!("redis+unix://{}?pass={SECRET}", absent_socket().display()),
        format!("rediss://:{SECRET}@{remote}"),
        format!("valkeys://:{SECRET}@{remote}"),
    ] {
        assert_eq!(warnings(Backend::connect(&url)).await, "", "{url}");
        if !url.contains("unix") {
            let connecting = Backend::cluster([&url]).with_connect_timeout(SECOND);
            assert_eq!(warnings(connecting.connect()).await, "", "{url}");
        }
    }
}

#[tokio::test]
async fn nothing_secret_is_logged_at_any_level() {
    let mut server = RedisOptions::new().with_password(SECRET).start();
    let (log, listening) = Log::start(Level::TRACE);
    let wrong = format!("redis://:{SECRET}-not@127.0.0.1:{}", server.port());
    let refused = unpaused(Backend::builder(wrong)).connect().await;
    refused.unwrap_err();
    let [lock, other] = [locks(&server).await, locks(&server).await].map(|locks| {
        let options = brief(6 * SECOND).with_op_timeout(5 * SECOND);
        locks.lock("k").with_options(options)
    });
    // Each acquisition and this release log a line, however few waits there is time for.
    let guard = lock.acquire().await.unwrap();
    let released = server.cli(&["GET", "k"]).text();
    guard.release().await.unwrap();
    let guard = lock.acquire().await.unwrap();
    let entry = server.cli(&["GET", "k"]).text();
    let owner = &entry[..32];
    other.try_acquire().await.unwrap_err();
    guard.extend(SECOND).await.unwrap();
    server.cli(&["SET", "k", "others", "PX", "1"]);
    soon("the loss", guard.loss().lost()).await;
    drop(guard);
    let guard = soon("a grant", other.acquire()).await.unwrap();
    let next = server.cli(&["GET", "k"]).text();
    server.stop();
    let wait = lock.with_wait(300 * MS);
    soon("an end", wait.acquire()).await.unwrap_err();
    soon("the loss", guard.loss().lost()).await;
    drop(listening);
    let log = log.text();
    assert!(log.lines().count() > 5, "{log}");
    for secret in [SECRET, &released[..32], owner, &next[..32]] {
        assert!(!log.contains(secret), "{log}");
    }
}
