//! Locks over the application's connection, where its settings lead to another database.

use lock_fred::fred::interfaces::PubsubInterface;

use super::*;
use crate::suite::scale::a_hundred_waiters_do_not_delay_releases;

async fn client_and_sharing_backend(url: &str) -> (Client, Backend) {
    let client = client(url).await;
    let backend = sharing_client(&client).await;
    (client, backend)
}

#[tokio::test]
async fn the_clients_of_a_pool_take_turns() {
    let server = RedisServer::start();
    let pool = pool(&server.url(), 2).await;
    let backend = sharing(pool.clients(), Backend::from_pool(&pool)).await;
    for _ in 0..2 {
        round_trip(&backend).await;
    }
    let clients = server.cli(&["CLIENT", "LIST"]).text();
    assert_eq!(clients.matches("cmd=evalsha").count(), 2, "{clients}");
    // One that has lost its connection for good is left out.
    pool.clients()[0].quit().await.unwrap();
    for _ in 0..4 {
        round_trip(&backend).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_waiters_on_one_connection_do_not_delay_its_releases() {
    let server = RedisServer::start();
    let pool = pool(&server.url(), 1).await;
    // Two wait queues, so that a hundred waiters ask the server.
    let first = sharing(pool.clients(), Backend::from_pool(&pool)).await;
    let second = sharing(pool.clients(), Backend::from_pool(&pool)).await;
    let clients = [first, second].map(|backend| Locks::new(backend).with_options(lasting()));
    a_hundred_waiters_do_not_delay_releases(clients, async || {
        // Each has one for all waiters, and one for this client.
        eventually("all wait", async || channels(&server) == 200).await;
        let clients = server.cli(&["CLIENT", "LIST"]).text();
        assert_eq!(clients.matches("cmd=evalsha").count(), 1, "{clients}");
    })
    .await;
}

/// By default the client sends commands again when a connection breaks. It must not do that with
/// ours.
#[tokio::test]
async fn a_client_that_repeats_commands_does_not_repeat_lock_requests() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (client, backend) = client_and_sharing_backend(&proxy.url()).await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    backend.release(&key, &mine).await.unwrap();

    // A command of the application, for comparison.
    let increment = proxy.on(Match::command(["INCR"]));
    increment.action(Action::cut_after_forwarding());
    let incr = cmd!("INCR");
    let count: i64 = client.custom(incr, vec!["n"]).await.unwrap();
    assert_eq!(count, 2, "the client does not send twice any more");

    let mine = owner();
    let lose_reply_to = |requests: Match| {
        let first = proxy.on(requests).nth(1);
        first.action(Action::cut_after_forwarding());
        calls(&server, "evalsha")
    };
    let sent_since = |before| calls(&server, "evalsha") - before;

    let before = lose_reply_to(Match::acquire());
    let error = attempt(&backend, &key, &mine).await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    // Our own entry is never busy for us.
    let answer = known(async || attempt(&backend, &key, &mine).await).await;
    granted(Ok(answer));
    assert_eq!(sent_since(before), 2, "sent by itself");

    let before = lose_reply_to(Match::renew());
    let renewal = async || renew(&backend, &key, &mine, TTL, Renew::AtLeast).await;
    let error = renewal().await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    assert_eq!(known(renewal).await, Ownership::Held);
    assert_eq!(sent_since(before), 2, "sent by itself");

    let before = lose_reply_to(Match::release());
    let release = async || backend.release(&key, &mine).await;
    let error = release().await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    assert_eq!(known(release).await, Ownership::Absent);
    assert_eq!(sent_since(before), 2, "sent by itself");
}

#[tokio::test]
async fn an_external_client_reconnects_once_after_an_outage() {
    let mut server = RedisServer::start();
    let (client, backend) = client_and_sharing_backend(&server.url()).await;
    round_trip(&backend).await;
    let mut connections = client.reconnect_rx();
    server.stop();
    eventually("the client knows", async || !client.is_connected()).await;
    for _ in 0..20 {
        for error in errors_of_all_calls(&backend, &key("k"), &owner()).await {
            assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        }
    }
    server.restart_empty();
    eventually("it is connected again", async || client.is_connected()).await;
    assert_eq!(made(&client, &mut connections).await, 1);
    take(&backend, &key("k"), &owner()).await;
    assert_eq!(made(&client, &mut connections).await, 0);
}

#[tokio::test]
async fn a_client_that_stopped_reconnecting_is_skipped_until_it_is_initialised_again() {
    let mut server = RedisServer::start();
    let mut builder = builder(&server.url());
    builder.set_policy(ReconnectPolicy::new_constant(1, 10));
    let pool = builder.build_pool(2).unwrap();
    let connected = pool.init().await.unwrap();
    let backend = sharing(pool.clients(), Backend::from_pool(&pool)).await;
    round_trip(&backend).await;
    server.stop();
    // One attempt of each, after 10 ms.
    let ended = soon("the end of both clients", connected).await.unwrap();
    assert!(ended.is_err());
    server.restart_empty();
    for _ in 0..4 {
        let error = attempt(&backend, &key("a"), &owner()).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "policy");
    }

    pool.clients()[0].init().await.unwrap();
    for n in 0..4 {
        take(&backend, &key(&format!("again {n}")), &owner()).await;
    }
}

#[tokio::test]
async fn a_client_that_waits_to_reconnect_gets_no_requests() {
    let server = RedisServer::start();
    let client = slow_to_reconnect(&server.url(), LASTING).await;
    let backend = sharing_client(&client).await;
    round_trip(&backend).await;
    let mut errors = client.error_rx();
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    let ended = soon("the end of the connection", errors.recv()).await;
    ended.unwrap();
    assert!(client.is_connected(), "it does not say that it is not");
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
}

#[tokio::test]
async fn a_dropped_call_is_not_sent_later() {
    let server = RedisServer::start();
    let client = slow_to_reconnect(&server.url(), 3 * SECOND).await;
    let backend = sharing_client(&client).await;
    round_trip(&backend).await;
    let mut connections = client.reconnect_rx();
    let mut busy = JoinSet::new();
    let told = client.clone();
    busy.spawn(async move { told.force_reconnection().await });
    sleep(100 * MS).await;
    assert!(client.is_connected(), "it does not say that it is not");
    let (key, mine) = (key("late"), owner());
    let call = attempt(&backend, &key, &mine);
    assert!(timeout(50 * MS, call).await.is_err());
    assert!(connections.try_recv().is_err(), "it was not busy");
    let busy = soon("the connection", busy.join_next()).await;
    busy.unwrap().unwrap().unwrap();
    made(&client, &mut connections).await;
    assert!(!exists(&server, "late"));
}

/// A client that pauses for `delay` before it connects again.
async fn slow_to_reconnect(url: &str, delay: Duration) -> Client {
    let mut builder = builder(url);
    let delay = u32::try_from(delay.as_millis()).unwrap();
    builder.set_policy(ReconnectPolicy::new_constant(0, delay));
    let client = builder.build().unwrap();
    client.init().await.unwrap();
    client
}

#[tokio::test]
async fn a_client_that_subscribed_over_resp2_is_refused_with_advice() {
    let server = RedisServer::start();
    let (client, backend) = client_and_sharing_backend(&server.url()).await;
    round_trip(&backend).await;
    client.subscribe("news").await.unwrap();
    for error in errors_of_all_calls(&backend, &key("k"), &owner()).await {
        assert_error(&error, BackendErrorKind::Permanent, "RESP3");
    }
}
