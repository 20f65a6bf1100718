//! Warnings about servers that may evict locks and about passwords in plain text; and that no
//! secret is logged.

use tracing::Level;

use crate::support::log::Log;
use crate::support::*;

const SECRET: &str = "very-secret";

fn server(policy: &str) -> RedisServer {
    server_with_eviction("100mb", policy)
}

/// The warnings that are logged while `connecting`, which may fail.
async fn warnings<T>(connecting: impl Future<Output = T>) -> String {
    let (log, listening) = Log::start(Level::WARN);
    connecting.await;
    drop(listening);
    log.text()
}

#[tokio::test]
async fn a_server_that_may_evict_locks_is_a_warning() {
    if !has_redis_7() {
        return;
    }
    let server = server("allkeys-lru");
    server.add_user("least", SECRET, &format!("{LEAST_RIGHTS} +info"));
    let log = warnings(connected(server.url_for("least", SECRET))).await;
    is_about(&log, "allkeys-lru", &server.port().to_string());
}

#[tokio::test]
async fn no_warning_if_the_server_does_not_evict_or_may_not_be_asked() {
    let evicts = server("allkeys-lru");
    evicts.add_user("least", "pw", LEAST_RIGHTS);
    let connecting = connected(evicts.url_for("least", "pw"));
    assert_eq!(warnings(connecting).await, "");
    assert_eq!(refusals(&evicts), Vec::<String>::new());
    let keeps = server("noeviction");
    assert_eq!(warnings(connected(keeps.url())).await, "");
}

#[tokio::test]
async fn the_eviction_policy_is_not_read_if_warnings_are_disabled() {
    let server = server("allkeys-lru");
    connected(server.url()).await;
    let (_log, listening) = Log::start(Level::ERROR);
    connected(server.url()).await;
    drop(listening);
    assert_eq!(calls(&server, "evalsha"), 0);
}

#[tokio::test]
async fn a_client_connects_although_the_server_does_not_answer_whether_it_evicts() {
    let server = server("allkeys-lru");
    let proxy = Proxy::start(server.port()).await;
    let gate = Gate::new();
    let asked = proxy.on(Match::command(["EVALSHA"]));
    let asked = asked.action(Action::hold_request(&gate));
    let builder = Backend::builder(proxy.url()).with_connect_timeout(10 * SECOND);
    warnings(async { soon("a connection", builder.connect()).await.unwrap() }).await;
    assert_eq!(asked.count(), 1);
    // Nor does a user need the right to run scripts.
    server.add_user("none", "pw", "-@all +ping");
    let connecting = connected(server.url_for("none", "pw"));
    assert_eq!(warnings(connecting).await, "");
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
        format!("redis://user@{remote}"),
        format!("redis://:{SECRET}@{local}"),
        format!("redis+unix://{}?pass={SECRET}", absent_socket().display()),
        format!("rediss://:{SECRET}@{remote}"),
        format!("valkeys://:{SECRET}@{remote}"),
    ] {
        choose_provider();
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
    let refused = patient(Backend::builder(wrong)).connect().await;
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
