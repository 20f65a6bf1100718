//! Connections that are closed, forgotten or refused on the way to a server that works.

use futures_util::FutureExt;
use futures_util::future::join_all;
use lock_core::ForceRelease;

use crate::support::*;

const PROTOCOLS: [&str; 2] = ["resp2", "resp3"];

/// Longer than any connection is in use without a pause.
const PAUSE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn all_calls_work_after_the_server_has_closed_an_idle_connection() {
    let server = RedisServer::start();
    for protocol in PROTOCOLS {
        let backend = connected(format!("{}?protocol={protocol}", server.url())).await;
        let (key, mine) = (key(protocol), owner());
        // The client gets no chance to notice.
        let close = async || {
            jump_ahead(PAUSE).await;
            server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        };
        close().await;
        take(&backend, &key, &mine).await;
        close().await;
        still_held(renew(&backend, &key, &mine, TTL, Renew::Exactly).await);
        close().await;
        assert!(backend.inspect(&key).await.unwrap().is_some());
        close().await;
        still_held(backend.release(&key, &mine).await);
        take(&backend, &key, &mine).await;
        close().await;
        assert!(backend.force_release(&key).await.unwrap().is_some());
    }
}

/// All of them meet the connection that has ended.
#[tokio::test]
async fn calls_at_the_same_time_work_after_the_server_has_closed_an_idle_connection() {
    let server = RedisServer::start();
    for protocol in PROTOCOLS {
        let backend = connected(format!("{}?protocol={protocol}", server.url())).await;
        jump_ahead(PAUSE).await;
        server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        let calls = ["a", "b", "c"].map(async |name| {
            take(&backend, &key(&format!("{protocol}:{name}")), &owner()).await;
        });
        join_all(calls).await;
    }
}

/// The kernel's table has the timer of each connection: `02` is that of a keepalive.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn connections_have_tcp_keepalive() {
    let (server, backend) = server_and_client().await;
    let _wakeup = subscribe(&backend, &key("k")).await;
    let port = format!(":{:04X}", server.port());
    eventually("the connection and its subscriptions have it", async || {
        let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
        let rows = table
            .lines()
            .map(|row| row.split_whitespace().collect::<Vec<_>>());
        let ours = rows.filter(|row| row[2].ends_with(&port) && row[5].starts_with("02:"));
        ours.count() >= 2
    })
    .await;
}

/// Shortly after the last request, the client can only know it if it has noticed. redis-rs does so
/// over RESP3.
#[tokio::test]
async fn a_connection_that_is_known_to_be_closed_is_not_used() {
    let server = RedisServer::start();
    let backend = connected(format!("{}?protocol=resp3", server.url())).await;
    let key = key("k");
    eventually("no call meets the connection that has ended", async || {
        while backend.inspect(&key).await.is_err() {}
        server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        sleep(100 * MS).await;
        backend.inspect(&key).await.is_ok()
    })
    .await;
}

/// Credentials can expire at a proxy while the connection stays open.
#[tokio::test]
async fn a_request_over_a_connection_that_is_logged_out_is_repeated() {
    let (_server, proxy, backend) = server_behind_proxy().await;
    let (key, mine, before) = (key("k"), owner(), proxy.connections());
    let refused = Action::inject("-NOAUTH Authentication required.\r\n");
    let log_out = |request: Match| drop(proxy.on(request).action(refused.clone()));
    log_out(Match::acquire());
    take(&backend, &key, &mine).await;
    log_out(Match::renew());
    still_held(renew(&backend, &key, &mine, TTL, Renew::Exactly).await);
    log_out(Match::release());
    assert_eq!(backend.release(&key, &mine).await.unwrap(), Ownership::Held);
    assert_eq!(proxy.connections(), before + 3);
    // The new connection is refused too.
    let _ = proxy.on(Match::inspect()).always().action(refused);
    let error = backend.inspect(&key).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
}

/// The first copy of the release has worked, so the second one finds nothing.
#[tokio::test]
async fn a_repeated_release_that_finds_nothing_proves_no_loss() {
    let (server, proxy, backend) = server_behind_proxy().await;
    // So that the server knows the script.
    round_trip(&backend).await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    jump_ahead(PAUSE).await;
    let releases = proxy.on(Match::release());
    let releases = releases.action(Action::cut_after_forwarding());
    // The second one may reach a new primary, which does not know the script.
    let by_digest = Match::release().and(|request| request[0].eq_ignore_ascii_case(b"EVALSHA"));
    let unknown = Action::inject("-NOSCRIPT No matching script.\r\n");
    let _ = proxy.on(by_digest).nth(2).action(unknown);
    let error = backend.release(&key, &mine).await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    assert_eq!(releases.count(), 2);
    assert!(!exists(&server, "k"));
}

/// The second copy of the release reaches the old primary after a failover.
#[tokio::test]
async fn the_connection_of_a_repeated_request_is_replaced_too() {
    let (_server, proxy, backend) = server_behind_proxy().await;
    round_trip(&backend).await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    let before = proxy.connections();
    let lost = Action::cut_before_forwarding();
    let _ = proxy.on(Match::release()).action(lost);
    let failed = "*3\r\n$6\r\nfailed\r\n$3\r\nDEL\r\n$8\r\nREADONLY\r\n";
    let refused = Action::inject(format!("*3\r\n$8\r\nreleased\r\n$1\r\n?\r\n{failed}"));
    let _ = proxy.on(Match::release()).nth(2).action(refused);
    let error = backend.release(&key, &mine).await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    assert!(backend.inspect(&key).await.unwrap().is_some());
    assert_eq!(proxy.connections(), before + 2);
}

/// The renewals of a lock with a ttl of 3 s wait for 0.6 s.
#[tokio::test]
async fn one_renewal_without_an_answer_is_enough_to_replace_a_silent_connection() {
    let (_server, proxy, backend) = server_behind_proxy().await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    proxy.blackhole();
    let renewal = async || renew(&backend, &key, &mine, TTL, Renew::AtLeast).await;
    // Sent before its time begins.
    let mut first = Box::pin(renewal());
    assert!(first.as_mut().now_or_never().is_none());
    assert!(timeout(600 * MS, first).await.is_err());
    let renewed = soon("an answer over a new connection", renewal()).await;
    assert_eq!(renewed.unwrap(), Ownership::Held);
}

#[tokio::test]
async fn a_full_server_is_a_transient_error() {
    for options in [RedisOptions::new(), RedisOptions::new().with_password("pw")] {
        let server = options.start();
        let first = connected(server.url()).await;
        server.cli(&["CONFIG", "SET", "maxclients", "1"]);
        for protocol in ["", "?protocol=resp2", "?protocol=resp3"] {
            let url = format!("{}{protocol}", server.url());
            let error = unpaused(Backend::builder(url)).connect().await.unwrap_err();
            assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        }
        drop(first);
        eventually("there is room again", async || {
            Backend::connect(server.url()).await.is_ok()
        })
        .await;
    }
}

#[tokio::test]
async fn a_busy_server_that_refuses_to_select_a_database_is_a_transient_error() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    for protocol in PROTOCOLS {
        let url = format!("{}/3?protocol={protocol}", proxy.url());
        let busy = Action::inject("-BUSY Redis is busy running a script.\r\n");
        let selects = proxy.on(Match::command(["SELECT"])).action(busy);
        let builder = unpaused(Backend::builder(url));
        let error = builder.clone().connect().await.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "BUSY");
        assert_eq!(selects.count(), 1);
        proxy.clear();
        let backend = builder.connect().await.unwrap();
        take(&backend, &key(protocol), &owner()).await;
        let database = format!("{}\r\n", server.cli(&["INFO", "keyspace"]).text());
        assert!(database.contains("db3:"), "{database}");
    }
}

/// After a failover, the address may lead to the new primary.
#[tokio::test]
async fn a_connection_to_a_server_that_is_no_working_primary_is_replaced() {
    let (_server, proxy, backend) = server_behind_proxy().await;
    for reply in [
        "LOADING Redis is loading the dataset in memory",
        "MASTERDOWN Link with MASTER is down",
        "READONLY You can't write against a read only replica.",
    ] {
        let before = proxy.connections();
        let refused = Action::inject(format!("-{reply}\r\n"));
        let _ = proxy.on(Match::inspect()).action(refused);
        let error = backend.inspect(&key("k")).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        assert_eq!(backend.inspect(&key("k")).await.unwrap(), None);
        assert_eq!(proxy.connections(), before + 1, "{reply}");
        proxy.clear();
    }
}

#[tokio::test]
async fn resp2_is_used_behind_a_proxy_that_closes_the_connection_on_hello() {
    if !has_redis_7() {
        return;
    }
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let _direct = connected(server.url()).await;
    assert!(server.cli(&["CLIENT", "LIST"]).text().contains("resp=3"));
    let greetings = proxy.on(Match::command(["HELLO"])).always();
    let greetings = greetings.action(Action::cut_before_forwarding());
    let backend = connected(proxy.url()).await;
    assert!(greetings.count() > 0);
    round_trip(&backend).await;
    let _wakeup = subscribe(&backend, &key("k")).await;
    // Unless it is told to use RESP3.
    let error = Backend::connect(format!("{}?protocol=resp3", proxy.url()));
    let error = soon("a refusal", error).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
}

/// `WAIT` and `ASKING` rely on the order. In tokio, a task without budget yields at each await.
#[tokio::test]
async fn commands_that_are_sent_together_keep_their_order_in_a_task_without_budget() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let builder = unpaused(Backend::builder(proxy.url())).with_native_commands();
    let backend = builder.connect().await.unwrap();
    let (sender, received) = std::sync::mpsc::channel();
    let record =
        move |request: &[Vec<u8>]| request[0] == b"SET" && sender.send(request[1].clone()).is_ok();
    let _ = proxy
        .on(Match::request(record))
        .always()
        .action(Action::inject("+OK\r\n"));
    let keys: Vec<_> = (0..50).map(|n| key(&format!("k{n}"))).collect();
    let mine = owner();
    let renewal = |key| RenewRequest::new(key, &mine, TTL, Renew::AtLeast);
    let renewals: Vec<_> = keys.iter().map(renewal).collect();
    while tokio::task::coop::has_budget_remaining() {
        tokio::task::coop::consume_budget().await;
    }
    backend
        .renew(&renewals)
        .await
        .into_iter()
        .for_each(still_held);
    let sent: Vec<_> = keys.iter().map(|key| key.as_str().as_bytes()).collect();
    assert_eq!(received.try_iter().collect::<Vec<_>>(), sent);
}
