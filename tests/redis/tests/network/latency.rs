//! A server at a round trip of several seconds.

use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

/// With a password, a database and RESP2, a login has two round trips or more. They do not fit into
/// its first time limit.
#[tokio::test]
async fn a_lazy_client_connects_in_the_end() {
    let server = RedisServer::start();
    server.add_user("locks", "pw", "~* &* +@all");
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(2600 * MS);
    let url = format!("redis://locks:pw@{}/1?protocol=resp2", proxy.address());
    let backend = Backend::builder(url).connect_lazy().unwrap();
    let connects = async {
        while let Err(error) = backend.inspect(&key("k")).await {
            assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        }
    };
    timeout(150 * SECOND, connects).await.unwrap();
}

#[tokio::test]
async fn a_slow_confirmation_keeps_the_connection_for_subscriptions() {
    let server = RedisServer::start();
    let proxy = TcpProxy::start(server.port());
    let url = format!("redis://{}", proxy.address());
    let backend = Backend::builder(url).connect_lazy().unwrap();
    let (wakeups, near) = (backend.wakeups().unwrap(), key("near"));
    eventually("a subscription", async || {
        wakeups.subscribe(&near, None).await.is_ok()
    })
    .await;
    let before = proxy.connections();
    proxy.set_delay(1100 * MS);
    let mut wakeup = wakeups.subscribe(&key("far"), None).await.unwrap();
    server.cli(&["PUBLISH", "{far}:fencelock:wake", ""]);
    soon("a wake-up", wakeup.notified()).await;
    assert_eq!(proxy.connections(), before);
}

/// The server may be overloaded, and waiters poll until they have a subscription.
#[tokio::test]
async fn a_slow_login_for_subscriptions_is_not_hedged() {
    let server = RedisServer::start();
    let proxy = TcpProxy::start(server.port());
    proxy.set_handshake_time(600 * SECOND);
    let url = format!("redis://{}", proxy.address());
    let (backend, k) = (Backend::builder(url).connect_lazy().unwrap(), key("k"));
    let wakeups = backend.wakeups().unwrap();
    let subscription = timeout(3 * SECOND, wakeups.subscribe(&k, None));
    let _ = tokio::join!(subscription, tokio::time::sleep(3 * SECOND));
    eventually("a login", async || proxy.connections() > 0).await;
    assert_eq!(proxy.connections(), 1);
}

/// A waiter loses its turn while it logs in and subscribes, which takes many round trips.
#[tokio::test]
async fn short_waits_keep_their_subscription_and_its_connection() {
    let (server, backend) = server_and_client().await;
    let wakeups = backend.wakeups().unwrap();
    for _ in 0..4 {
        drop(wakeups.subscribe(&key("k"), None).await.unwrap());
        let pings = calls(&server, "ping");
        // The connection is checked every 5 s, and has no waiter then.
        jump_ahead(6 * SECOND).await;
        eventually("a check", async || {
            calls(&server, "ping") > pings || subscribers(&server, "k") == 0
        })
        .await;
        assert_eq!(subscribers(&server, "k"), 1);
    }
}

/// The next connection opens before the server has asked for the script of the release.
#[tokio::test]
async fn a_release_outlasts_the_replacement_of_its_slow_connection() {
    let server = RedisServer::start();
    let proxy = TcpProxy::start(server.port());
    let backend = connected(format!("redis://{}", proxy.address())).await;
    let (k, me) = (key("k"), owner());
    take(&backend, &k, &me).await;
    proxy.set_delay(SECOND);
    let _ = timeout(SECOND, backend.inspect(&k)).await;
    assert_eq!(backend.release(&k, &me).await.unwrap(), Ownership::Held);
}

/// The library would repeat the release only after a pause, and a process that exits has no time.
#[tokio::test]
async fn a_background_release_is_repeated_with_its_script_when_its_connection_is_replaced() {
    let (server, proxy, backend) = server_behind_proxy().await;
    let locks = Locks::new(backend.clone()).with_options(lasting());
    let guard = locks.lock("k").acquire().await.unwrap();
    let login = Gate::new();
    let _ = (proxy.on(Match::command(["HELLO"]))).action(Action::hold_request(&login));
    let _ = (proxy.on(Match::inspect()).nth(1)).action(Action::stall_replies());
    let first = (proxy.on(Match::release()).nth(1)).action(Action::blackhole());
    let by_digest = proxy.on(Match::command(["EVALSHA"])).count();
    assert!(timeout(SECOND, backend.inspect(&key("k"))).await.is_err());
    drop(guard);
    first.reach(1).await;
    let sent_by_digest = by_digest.count();
    login.open();
    wait_until_released(&server, "k").await;
    assert_eq!(by_digest.count(), sent_by_digest);
}
