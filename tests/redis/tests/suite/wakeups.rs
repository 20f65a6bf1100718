//! Subscriptions and wake-ups, as the server sees them.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;

use crate::support::*;

async fn start() -> (RedisServer, Backend, Arc<dyn Wakeups>) {
    let (server, backend) = server_and_client().await;
    let wakeups = backend.wakeups().unwrap();
    (server, backend, wakeups)
}

async fn is_quiet(wakeup: &mut Box<dyn Wakeup>) -> bool {
    timeout(100 * MS, wakeup.notified()).await.is_err()
}

async fn take_and_release(backend: &Backend, key: &LockKey) {
    let mine = owner();
    take(backend, key, &mine).await;
    backend.release(key, &mine).await.unwrap();
}

#[tokio::test]
async fn a_release_wakes_the_waiters_of_its_key_only() {
    let (server, backend, wakeups) = start().await;
    let clients = server.cli(&["CLIENT", "LIST"]).text();
    assert!(!clients.contains("subscribe"), "there is no waiter");
    let mut first = wakeups.subscribe(&key("a"), None).await.unwrap();
    let mut other = wakeups.subscribe(&key("b"), None).await.unwrap();
    assert!(is_quiet(&mut first).await, "woken without a release");
    take_and_release(&backend, &key("a")).await;
    soon("a wake-up", first.notified()).await;
    assert!(is_quiet(&mut first).await && is_quiet(&mut other).await);
}

/// Before Redis 7, a client checks its permissions with a message, until it has had a lock.
#[tokio::test]
async fn the_first_attempts_of_a_client_wake_no_waiter() {
    let (server, backend, wakeups) = start().await;
    take(&connected(server.url()).await, &key("a"), &owner()).await;
    let mut wakeup = wakeups.subscribe(&key("a"), None).await.unwrap();
    busy(attempt(&backend, &key("a"), &owner()).await);
    assert!(is_quiet(&mut wakeup).await);
}

#[tokio::test]
async fn a_subscription_is_shared_and_ends_with_the_last_waiter() {
    let (server, _backend, wakeups) = start().await;
    let first = wakeups.subscribe(&key("a"), None).await.unwrap();
    let second = wakeups.subscribe(&key("a"), None).await.unwrap();
    let third = wakeups.subscribe(&key("b"), None).await.unwrap();
    assert_eq!(["a", "b"].map(|key| subscribers(&server, key)), [1, 1]);
    drop((first, third));
    eventually("b is unsubscribed", async || subscribers(&server, "b") == 0).await;
    assert_eq!(subscribers(&server, "a"), 1);
    let before = connections(&server);
    drop(second);
    for _ in 0..50 {
        drop(wakeups.subscribe(&key("a"), None).await.unwrap());
    }
    eventually("no connection was added", async || {
        connections(&server) <= before
    })
    .await;
    eventually("nothing is left", async || channels(&server) == 0).await;
}

#[tokio::test]
async fn dropping_the_backend_closes_its_connections() {
    let (server, backend, wakeups) = start().await;
    let wakeup = wakeups.subscribe(&key("a"), None).await.unwrap();
    drop((backend, wakeups, wakeup));
    eventually("only the test is left", async || connections(&server) == 1).await;
}

#[tokio::test]
async fn a_lost_subscription_wakes_all_waiters_and_is_restored() {
    for protocol in ["resp2", "resp3"] {
        let server = RedisServer::start();
        let backend = connected(format!("{}?protocol={protocol}", server.url())).await;
        let wakeups = backend.wakeups().unwrap();
        let mut waiting = Vec::new();
        for n in 0..20 {
            let key = key(&format!("k{n}"));
            let wakeup = wakeups.subscribe(&key, None).await.unwrap();
            waiting.push((key, wakeup));
        }
        for _ in 0..3 {
            server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
            for (_, wakeup) in &mut waiting {
                soon("a wake-up, to be safe", wakeup.notified()).await;
            }
            eventually("subscribed again", async || channels(&server) == 20).await;
            for (key, wakeup) in waiting.iter_mut().take(2) {
                // There may be another one, from subscribing again.
                while !is_quiet(wakeup).await {}
                take_and_release(&backend, key).await;
                soon("the release", wakeup.notified()).await;
            }
        }
    }
}

#[tokio::test]
async fn subscriptions_are_refused_while_the_server_is_down_and_restored_later() {
    let (mut server, backend, wakeups) = start().await;
    let mut before = wakeups.subscribe(&key("a"), None).await.unwrap();
    server.stop();
    soon("a wake-up, to be safe", before.notified()).await;
    let (a, b) = (key("a"), key("b"));
    let subscribed = soon("a refusal", wakeups.subscribe(&b, None)).await;
    let error = subscribed.unwrap_err();
    assert!(!error.may_have_been_applied(), "{error}");
    server.restart_empty();
    eventually("subscribed again", async || subscribers(&server, "a") == 1).await;
    soon("another wake-up, to be safe", before.notified()).await;
    eventually("connected", async || backend.inspect(&a).await.is_ok()).await;
    take_and_release(&backend, &a).await;
    soon("the release", before.notified()).await;
    wakeups.subscribe(&b, None).await.unwrap();
}

/// The connection for commands still works, so a waiter that is woken can take the lock.
#[tokio::test]
async fn waiters_are_woken_for_as_long_as_the_server_accepts_no_subscriber() {
    for protocol in ["resp2", "resp3"] {
        let server = RedisOptions::new().with_password("pw").start();
        let backend = connected(format!("{}?protocol={protocol}", server.url())).await;
        let mut wakeup = subscribe(&backend, &key("k")).await;
        // Both commands need one connection, because the server accepts no other after the first.
        let mut operator = TcpStream::connect(("127.0.0.1", server.port())).unwrap();
        let commands = b"AUTH pw\r\nCONFIG SET maxclients 1\r\nCLIENT KILL TYPE pubsub\r\n";
        operator.write_all(commands).unwrap();
        for _ in 0..4 {
            soon("a wake-up, to be safe", wakeup.notified()).await;
        }
        take(&backend, &key("k"), &owner()).await;
    }
}

#[tokio::test]
async fn an_unresponsive_subscription_is_replaced_and_its_waiters_are_woken() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = impatient_client(&proxy.url()).await;
    let wakeups = backend.wakeups().unwrap();
    let (mut wakeup, k) = (None, key("a"));
    eventually("a subscription", async || {
        wakeup = wakeups.subscribe(&k, None).await.ok();
        wakeup.is_some()
    })
    .await;
    let (mut wakeup, before) = (wakeup.unwrap(), proxy.connections());
    proxy.blackhole();
    // The connection is checked every 5 s.
    jump_ahead(6 * SECOND).await;
    soon("a wake-up, to be safe", wakeup.notified()).await;
    eventually("messages over a new connection", async || {
        server.cli(&["PUBLISH", "{a}:fencelock:wake", ""]);
        let message = timeout(100 * MS, wakeup.notified()).await;
        proxy.connections() > before && message.is_ok()
    })
    .await;
}

/// The connection is checked every 5 s. The response must not be taken for something else, or for
/// silence.
#[tokio::test]
async fn pings_do_not_replace_a_subscription_that_answers() {
    for protocol in ["resp2", "resp3"] {
        let server = RedisServer::start();
        let connection = || {
            let clients = server.cli(&["CLIENT", "LIST", "TYPE", "pubsub"]).text();
            clients.split(' ').next().unwrap().to_owned()
        };
        let backend = connected(format!("{}?protocol={protocol}", server.url())).await;
        let wakeups = backend.wakeups().unwrap();
        let mut wakeup = wakeups.subscribe(&key("k"), None).await.unwrap();
        let first = connection();
        for _ in 0..4 {
            let before = calls(&server, "ping");
            jump_ahead(6 * SECOND).await;
            eventually("a check", async || calls(&server, "ping") > before).await;
        }
        assert_eq!(connection(), first, "{protocol}");
        server.cli(&["PUBLISH", "{k}:fencelock:wake", ""]);
        soon("a message", wakeup.notified()).await;
    }
}

#[tokio::test]
async fn subscriptions_beyond_the_limit_are_refused() {
    let server = RedisServer::start();
    let limited = |most| unpaused(Backend::builder(server.url())).with_subscriptions_at_most(most);
    let backend = limited(2).connect().await.unwrap();
    let wakeups = backend.wakeups().unwrap();
    let first = wakeups.subscribe(&key("a"), None).await.unwrap();
    // Also several of one lock count.
    let mut second = wakeups.subscribe(&key("a"), None).await.unwrap();
    for name in ["a", "b"] {
        let error = wakeups.subscribe(&key(name), None).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "2 subscriptions");
    }
    drop(first);
    let mut third = wakeups.subscribe(&key("b"), None).await.unwrap();
    for channel in ["{a}:fencelock:wake", "{b}:fencelock:wake"] {
        server.cli(&["PUBLISH", channel, ""]);
    }
    soon("a", second.notified()).await;
    soon("b", third.notified()).await;
    // A waiter that cannot subscribe polls.
    a_waiter_gets_its_turn([backend.clone(), backend]).await;
    let none = limited(0).connect().await.unwrap();
    let refused = none.wakeups().unwrap().subscribe(&key("a"), None).await;
    refused.unwrap_err();
    round_trip(&none).await;
}
