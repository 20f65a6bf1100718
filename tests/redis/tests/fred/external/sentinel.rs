//! A client of the application stays on a former primary until the sentinels demote it.

use super::*;

async fn sentinel_client(sentinel: &RedisSentinel, name: &str, sentinels: usize) -> Client {
    let ports = sentinel.sentinels.iter().map(RedisServer::port);
    let nodes: Vec<_> = ports
        .take(sentinels)
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    let others: String = nodes[1..]
        .iter()
        .map(|node| format!("&node={node}"))
        .collect();
    client(&format!(
        "redis-sentinel://{}?sentinelServiceName={name}{others}",
        nodes[0]
    ))
    .await
}

#[tokio::test]
async fn no_lock_is_granted_on_the_old_primary_after_an_ordered_failover() {
    let sentinel = keep_watching(RedisSentinel::start());
    let client = sentinel_client(&sentinel, RedisSentinel::NAME, 3).await;
    let own = Backend::from_client(client.clone()).unwrap();
    let sharing = sharing_client(&client).await;
    round_trip(&own).await;
    let held = owner();
    take(&sharing, &key("held"), &held).await;
    let mut connections = client.reconnect_rx();

    // The sentinels may not demote the old primary, so that the test has no time limit.
    let (index, old) = (sentinel.primary_index(), sentinel.primary());
    old.cli(&[
        "ACL",
        "SETUSER",
        "default",
        "-slaveof",
        "-replicaof",
        "-client|kill",
    ]);
    eventually("the failover begins", async || {
        let ordered = sentinel.sentinels[0].cli(&["SENTINEL", "FAILOVER", RedisSentinel::NAME]);
        !matches!(ordered, Reply::Error(_))
    })
    .await;
    let new = sentinel.wait_for_failover(index);
    new.cli(&["SET", "only-here", "x"]);
    eventually("both backends have left the old primary", async || {
        let key = key("only-here");
        matches!(own.inspect(&key).await, Ok(Some(_))) && sharing.inspect(&key).await.is_err()
    })
    .await;

    take(&own, &key("a"), &owner()).await;
    assert!(exists(new, "a") && !exists(old, "a"));
    for error in errors_of_all_calls(&sharing, &key("held"), &held).await {
        assert_error(&error, BackendErrorKind::Transient, "not yet connected");
    }
    // A new backend cannot compare the two connections.
    let late = Backend::from_client(client.clone()).unwrap();
    let error = attempt(&late, &key("b"), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "not yet connected");
    assert_eq!(old.cli(&["ROLE"]).array()[0].text(), "master");
    assert_eq!(made(&client, &mut connections).await, 0);

    client.force_reconnection().await.unwrap();
    for backend in [sharing, late] {
        busy(Ok(known(async || {
            attempt(&backend, &key("a"), &owner()).await
        })
        .await));
    }
}

#[tokio::test]
async fn a_slow_reply_of_a_former_primary_does_not_count_on_the_applications_connection() {
    let (sentinel, old, new) = (
        RedisSentinel::start(),
        RedisServer::start(),
        RedisServer::start(),
    );
    let proxy = Proxy::start(old.port()).await;
    let name = |port: u16| {
        let one = &sentinel.sentinels[0];
        one.cli(&["SENTINEL", "REMOVE", "other"]);
        one.cli(&[
            "SENTINEL",
            "MONITOR",
            "other",
            "127.0.0.1",
            &port.to_string(),
            "2",
        ]);
    };
    name(proxy.port());
    let backend = sharing_client(&sentinel_client(&sentinel, "other", 1).await).await;
    round_trip(&backend).await;
    let gate = Gate::new();
    let held = proxy
        .on(Match::acquire())
        .action(Action::hold_replies(&gate));
    let (key, mine) = (key("k"), owner());
    let (reply, ()) = tokio::join!(attempt(&backend, &key, &mine), async {
        eventually("the attempt is sent", async || held.count() == 1).await;
        name(new.port());
        eventually("the backend knows the new primary", async || {
            let inspected = timeout(50 * MS, backend.inspect(&key)).await;
            inspected.is_ok_and(|it| it.is_err_and(|error| !error.may_have_been_applied()))
        })
        .await;
        gate.open();
    });
    assert!(reply.unwrap_err().may_have_been_applied());
}

#[tokio::test]
async fn the_applications_connection_keeps_its_primary_while_no_sentinel_responds() {
    let mut sentinel = RedisSentinel::start();
    let backend = sharing_client(&sentinel_client(&sentinel, RedisSentinel::NAME, 3).await).await;
    sentinel.sentinels.iter_mut().for_each(RedisServer::stop);
    sleep(2 * SECOND).await;
    round_trip(&backend).await;
}

#[tokio::test]
async fn a_lock_survives_the_death_of_the_primary_and_the_only_configured_sentinel() {
    let mut sentinel = keep_watching(RedisSentinel::start());
    let (port, name) = (sentinel.sentinels[0].port(), RedisSentinel::NAME);
    let url = format!("redis-sentinel://127.0.0.1:{port}?sentinelServiceName={name}");
    let client = builder(&url).build().unwrap();
    // The client has not learned any sentinel yet.
    let backend = Backend::from_client(client.clone()).unwrap();
    client.init().await.unwrap();
    let (held, mine) = (key("held"), owner());
    take(&backend, &held, &mine).await;
    eventually("the replica has the lock", async || {
        sentinel.servers.iter().all(|server| exists(server, "held"))
    })
    .await;

    let old = sentinel.kill_primary();
    sentinel.sentinels[0].stop();
    eventually("the new primary renews the lock", async || {
        let renewed = renew(&backend, &held, &mine, TTL, Renew::AtLeast).await;
        matches!(renewed, Ok(Ownership::Held))
    })
    .await;
    let late = Backend::from_client(client).unwrap();
    eventually("a new backend gets a lock", async || {
        attempt(&late, &key("new"), &mine).await.is_ok()
    })
    .await;
    assert!(exists(sentinel.wait_for_failover(old), "new"));
}
