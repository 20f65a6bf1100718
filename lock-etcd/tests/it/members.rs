//! What a new leader of etcd, a restart and compaction do to a lock.

use lock_core::{BackendErrorKind, LockBackend as _, Locks, Moment};
use lock_etcd::EtcdBackend;
use lock_testkit::server::{EtcdCluster, EtcdServer, Port};
use tokio::time::timeout;

use crate::support::*;

#[tokio::test]
async fn a_new_leader_restarts_a_lease_and_a_member_without_one_is_refused() {
    need_etcd!();
    let cluster = EtcdCluster::start();
    let mut clients = Vec::new();
    for member in &cluster.members {
        clients.push(connect(&member.url()).await);
    }
    let (locks, key) = (locks(&cluster.members[0].url()).await, key("nightly"));
    let guard = locks.lock("nightly").acquire().await.unwrap();
    guard.keep_for(12 * LASTING).await.unwrap();
    let earlier = remaining(&clients[0], &key).await - 4 * SECOND;
    eventually("time passes", async || {
        remaining(&clients[0], &key).await <= earlier
    })
    .await;
    let start = Moment::now();

    // On a busy machine, the leader may have changed since the start.
    let leader = cluster.leader();
    cluster.cut_off(Some(leader));
    let client = &clients[(leader + 1) % 3];
    eventually("the lease begins again", async || {
        // The end of the lease must move. etcd may not respond to reads for seconds after an
        // election.
        let beyond_old_end = earlier + 2 * SECOND - start.elapsed();
        let holder = timeout(SECOND, client.inspect(&key)).await;
        matches!(holder, Ok(Ok(Some(holder))) if holder.remaining > Some(beyond_old_end))
    })
    .await;
    eventually("the old leader is refused", async || {
        let error = EtcdBackend::connect(cluster.members[leader].url())
            .await
            .unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Transient);
        error.to_string().ends_with("no leader")
    })
    .await;

    let down = Port::free();
    let both = format!(
        "{},127.0.0.1:{}",
        cluster.members[leader].url(),
        down.number()
    );
    eventually("the error names both members", async || {
        let error = EtcdBackend::connect(&both).await.unwrap_err().to_string();
        error.contains("no leader; ") && error.contains(&down.number().to_string())
    })
    .await;
}

#[tokio::test]
async fn a_lock_and_its_watch_outlive_compaction_and_a_restart() {
    need_etcd!();
    let mut server = EtcdServer::start();
    let (client, key) = (connect(&server.url()).await, key("k"));
    let owner = take(&client, &key, LASTING).await;
    let mut wakeup = client
        .wakeups()
        .unwrap()
        .subscribe(&key, None)
        .await
        .unwrap();
    for _ in 0..3 {
        server.cli(&["put", "other", "data"]);
    }
    server.cli(&["compact", "--physical", "5"]);
    wait_until_saved(&server);
    server.restart();
    let watches = || server.metric("etcd_debugging_mvcc_watcher_total ");
    eventually("the watch is back", async || watches() == Some(1.0)).await;
    renew(&client, &key, &owner, LASTING).await;
    // The gap has caused wake-ups.
    while timeout(SECOND, wakeup.notified()).await.is_ok() {}
    client.release(&key, &owner).await.unwrap();
    timeout(BOUND, wakeup.notified()).await.unwrap();
}

/// A leader that was frozen revokes the leases that it knew, by its own times. Whether it does so
/// is a race in etcd, so the test revokes them.
#[tokio::test]
async fn no_lock_relies_on_a_lease_that_a_former_leader_knew() {
    need_etcd!();
    let mut server = EtcdServer::start();
    let client = connect(&server.url()).await;
    let [usual, extended, released] = ["usual", "extended", "released"].map(key);
    let mut owners = Vec::new();
    for key in [&usual, &extended, &released] {
        owners.push(take(&client, key, LASTING).await);
    }
    renew(&client, &extended, &owners[1], 3 * LASTING).await;
    let known = leases_in(&server.cli(&["get", "--prefix", "-w=fields", ""]));
    assert_eq!(known.len(), 3);
    client.release(&released, &owners[2]).await.unwrap();

    wait_until_saved(&server);
    server.restart();
    eventually("etcd answers", async || {
        client.inspect(&usual).await.is_ok()
    })
    .await;
    renew(&client, &usual, &owners[0], LASTING).await;
    renew(&client, &extended, &owners[1], LASTING).await;
    take(&client, &released, LASTING).await;
    for lease in &known {
        server.cli(&["lease", "revoke", lease]);
    }
    assert!(remaining(&client, &usual).await > LASTING / 2);
    assert!(remaining(&client, &extended).await > 2 * LASTING);
    assert!(remaining(&client, &released).await > LASTING / 2);
}

#[tokio::test]
async fn the_request_after_a_timeout_goes_to_another_member() {
    need_etcd!();
    let frozen = SHARED.grpc_proxy();
    let client = connect(&format!("{},127.0.0.1:{}", frozen.url(), SHARED.port())).await;
    frozen.pause();
    let _ = timeout(2 * SECOND, client.inspect(&key("k"))).await;
    let answer = timeout(10 * SECOND, client.inspect(&key("k"))).await;
    answer.unwrap().unwrap();
}

#[tokio::test]
async fn a_closed_port_is_named_and_retryable() {
    let closed = Port::free();
    let address = format!("127.0.0.1:{}", closed.number());
    let backend = EtcdBackend::connect_lazy(format!("etcd://app:hunter2@{address}")).unwrap();
    let lock = Locks::new(backend).lock("k").with_ttl(LASTING);
    let error = lock.with_op_timeout(BOUND).try_acquire().await.unwrap_err();
    let text = format!("{error} {error:?}");
    assert!(
        text.contains(&address) && text.contains("refused"),
        "{text}"
    );
    assert!(error.is_retryable() && !text.contains("hunter2"), "{text}");
}
