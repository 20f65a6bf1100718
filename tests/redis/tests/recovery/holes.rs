//! Set-ups in which a rival could get a lock that the server has lost.

use futures_util::stream::{self, StreamExt as _};
use lock_testkit::tcp_proxy::TcpProxy;
use tracing::Level;

use crate::support::log::Log;
use crate::support::recovery::*;
use crate::support::*;

#[tokio::test]
async fn a_server_that_no_client_has_reached_since_its_start_waits_for_reports() {
    let server = RedisServer::start();
    // As a readiness probe does.
    sleep(4 * SECOND).await;
    let wait = wait_for(&pausing_at(server.url()), &prefixed("k")).await;
    assert!(!wait.is_zero() && wait <= BRIEF, "{wait:?}");
}

/// The new server is older than the pause.
#[tokio::test]
async fn a_server_that_has_started_before_its_predecessor_ended_pauses() {
    let old = RedisServer::start();
    let new = RedisServer::start();
    let aged = behind(&new, |request| {
        fake_info(request, "uptime_in_seconds", "'9000'")
    });
    let port: u16 = aged.rsplit(':').next().unwrap().parse().unwrap();
    let address = TcpProxy::start(old.port());
    let backend = pausing_at(fixture::url_at(address.port()));
    is_granted_soon(&backend, &prefixed("k")).await;
    address.redirect(([127, 0, 0, 1], port).into());
    drop(old);
    is_paused(&backend, &prefixed("k")).await;
}

#[tokio::test]
async fn a_server_whose_info_has_no_time_pauses() {
    let mut server = RedisServer::start();
    let url = behind(&server, |request| {
        fake_info(request, "server_time_usec", "'none'")
    });
    let backend = pausing_at(url);
    is_granted_soon(&backend, &prefixed("k")).await;
    server.restart_empty();
    is_paused(&backend, &prefixed("k")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_whose_marker_was_denied_once_still_reports_a_restart() {
    let mut server = RedisServer::start();
    let locks = Locks::new(pausing_at(server.url())).with_options(lasting());
    let lock = locks.with_prefix("lock:").lock("held");
    let guard = lock.acquire().await.unwrap();
    server.cli(&["ACL", "SETUSER", "default", "-eval"]);
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    let is_denied = async || server.cli(&["ACL", "LOG"]) != Reply::Array(Vec::new());
    eventually("a denied update", is_denied).await;
    // The inspection has a second request.
    sleep(SECOND).await;
    server.restart_empty();
    is_paused(&pausing_at(server.url()), &prefixed("k")).await;
    eventually("the reclaim", async || exists(&server, "lock:held")).await;
    guard.release().await.unwrap();
}

/// The rival has another prefix, and so another marker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rival_that_uses_the_whole_key_finds_the_lock_reclaimed() {
    let mut server = RedisServer::start();
    let locks = Locks::new(pausing_at(server.url())).with_options(lasting());
    let guard = locks
        .with_prefix("shop:")
        .lock("order")
        .acquire()
        .await
        .unwrap();
    server.restart_empty();
    let rival = Locks::new(pausing_at(server.url())).with_options(lasting());
    let error = rival.lock("shop:order").try_acquire().await.unwrap_err();
    assert!(error.is_busy() && guard.is_held(), "{error}");
}

/// Like twemproxy without a timeout, when the shard of the marker hangs.
#[tokio::test]
async fn a_proxy_that_closes_on_hello_gets_no_marker_and_one_warning() {
    let (log, _guard) = Log::start(Level::WARN);
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let greetings = proxy.on(Match::command(["HELLO"])).always();
    let _ = greetings.action(Action::cut_before_forwarding());
    let locks = Locks::new(pausing_at(proxy.url())).with_options(lasting());
    let guard = locks
        .with_prefix("lock:")
        .lock("k")
        .acquire()
        .await
        .unwrap();
    sleep(2 * SECOND).await;
    guard.release().await.unwrap();
    assert!(!exists(&server, MARKER));
    assert_eq!(log.text().matches("twemproxy").count(), 1, "{}", log.text());
}

/// A server that is starting may close a connection, too.
#[tokio::test]
async fn one_connection_that_closes_on_hello_is_no_proxy() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let _ = proxy
        .on(Match::command(["HELLO"]))
        .action(Action::cut_before_forwarding());
    is_granted_soon(&pausing_at(proxy.url()), &prefixed("k")).await;
    assert!(exists(&server, MARKER));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_locks_of_thousands_of_prefixes_survive_with_few_reports() {
    let count = scaled(2000, 10_000);
    let mut server = RedisServer::start();
    let locks = Locks::new(pausing_at(server.url())).with_options(lasting());
    let acquire = async |number| {
        let locks = locks.clone().with_prefix(format!("tenant{number}:"));
        locks.lock("k").acquire().await.unwrap()
    };
    let guards = stream::iter(0..count).map(acquire).buffer_unordered(1000);
    let guards: Vec<_> = guards.collect().await;
    // The watcher has then found nothing to report, and looks only at the server.
    sleep(2 * SECOND).await;
    server.restart_empty();
    let are_back = async || server.cli(&["DBSIZE"]) == Reply::Integer(3 * count);
    eventually("each lock, counter and marker", are_back).await;
    assert!(guards.iter().all(LockGuard::is_held));
    let reports = calls(&server, "info");
    assert!(reports < 500, "{reports}");
}
