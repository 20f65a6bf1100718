//! Events that lose no lock, or none that is still held, cause no pause.

use std::hash::{DefaultHasher, Hash, Hasher};

use lock_testkit::server::RedisReplicas;

use crate::support::recovery::*;
use crate::support::*;

#[tokio::test]
async fn new_processes_connections_and_prefixes_do_not_wait() {
    let server = RedisServer::start();
    let key = prefixed("k");
    let mut backend = pausing_at(server.url());
    is_granted_soon(&backend, &key).await;
    for number in 0..3 {
        // A rolling deployment: the next process starts before the last one ends.
        let next = pausing_at(server.url());
        assert_eq!(wait_for(&next, &key).await, Duration::ZERO);
        backend = next;

        server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        assert_eq!(wait_for(&backend, &key).await, Duration::ZERO);

        let unused = LockKey::with_prefix(&format!("new{number}:"), "k").unwrap();
        is_granted_soon(&backend, &unused).await;
    }
    // Only a server that is younger than the pause waits for the reports under a new prefix.
    let backend = backend.with_recovery_pause(2 * BRIEF);
    let unused = LockKey::with_prefix("last:", "k").unwrap();
    assert_eq!(wait_for(&backend, &unused).await, Duration::ZERO);
}

#[tokio::test]
async fn the_first_use_of_a_promoted_server_does_not_pause() {
    let servers = RedisReplicas::start(1);
    let promoted = servers.promote(0);
    is_granted_soon(&pausing_at(promoted.url()), &prefixed("k")).await;
}

#[tokio::test]
async fn a_job_that_last_ran_hours_before_a_failover_does_not_pause() {
    let servers = RedisReplicas::start(1);
    use_hours_ago(&servers.primary).await;
    is_replicated(&servers.primary, &servers.replicas[0]).await;
    let promoted = servers.promote(0);
    is_granted_soon(&pausing_at(promoted.url()), &prefixed("k")).await;
    let next = pausing_at(promoted.url());
    assert_eq!(wait_for(&next, &prefixed("k")).await, Duration::ZERO);
}

/// By default, that happens an hour after the failover. It clears the second replication ID.
#[tokio::test]
async fn a_promoted_server_that_frees_its_backlog_does_not_pause() {
    let servers = RedisReplicas::start(1);
    let promoted = servers.promote(0);
    let key = prefixed("k");
    let connected = pausing_at(promoted.url());
    is_granted_soon(&connected, &key).await;
    promoted.cli(&["CONFIG", "SET", "repl-backlog-ttl", "1"]);
    let cleared = format!("master_replid2:{:040}", 0);
    let is_freed = async || promoted.cli(&["INFO"]).text().contains(&cleared);
    eventually("the backlog is freed", is_freed).await;
    promoted.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    for backend in [pausing_at(promoted.url()), connected] {
        assert_eq!(wait_for(&backend, &key).await, Duration::ZERO);
    }
}

/// The marker of a primary is in its lowest slot, and moves with it. Here it becomes the marker of
/// a primary that has just started, and of one that was promoted.
#[tokio::test]
async fn a_slot_that_moves_with_a_marker_causes_no_pause() {
    const SECOND_SLOTS: u16 = 16384 / 3;
    let cluster = RedisCluster::start_with_replicas();
    cluster.nodes[5].cli(&["CLUSTER", "FAILOVER"]);
    cluster.wait_for_failover(16383, 2);
    let is_on = |node| {
        let keys = (0..).map(|number| prefixed(&format!("k{number}")));
        let mut keys = keys.filter(|key| cluster.master_of(cluster.slot_of(key.as_str())) == node);
        keys.next().unwrap()
    };
    let keys = [0, 1, 5].map(is_on);
    let old = pausing(Backend::cluster(cluster.urls()));
    let all_are_granted = async || {
        let new = pausing(Backend::cluster(cluster.urls()));
        for key in &keys {
            is_granted_soon(&new, key).await;
            is_granted_soon(&old, key).await;
        }
    };
    all_are_granted().await;
    for (slot, to) in [(SECOND_SLOTS, 5), (0, 1)] {
        cluster.begin_move(slot, to);
        assert_eq!(cluster.move_keys(slot, to, 10), 1, "the marker");
        all_are_granted().await;
        cluster.end_move(slot, to);
        all_are_granted().await;
        jump_ahead(61 * SECOND).await;
        all_are_granted().await;
    }
}

/// The proxy has a thread for each connection.
fn fake_identity(request: &mut [Vec<u8>]) {
    let mut hasher = DefaultHasher::new();
    std::thread::current().id().hash(&mut hasher);
    fake_info(request, "run_id", &format!("'{:040x}'", hasher.finish()));
}

/// Each process makes single attempts, also after its connection was cut.
async fn processes_get_their_locks(rewrite: fn(&mut Vec<Vec<u8>>)) {
    let server = RedisServer::start();
    let url = behind(&server, rewrite);
    for _ in 0..3 {
        let backend = pausing_at(&url);
        let lock = Locks::new(backend.clone()).with_options(lasting());
        let lock = lock.with_prefix("lock:").lock("k");
        let guard = soon("a grant", lock.try_acquire()).await.unwrap();
        guard.release().await.unwrap();
        server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        is_granted_soon(&backend, &prefixed("k")).await;
    }
}

#[tokio::test]
async fn a_new_identity_on_each_connection_causes_no_pause() {
    processes_get_their_locks(|request| fake_identity(request)).await;
}

#[tokio::test]
async fn an_uptime_that_stands_still_causes_no_pause() {
    processes_get_their_locks(|request| fake_info(request, "uptime_in_seconds", "0")).await;
}

#[tokio::test]
async fn a_server_that_seems_to_start_with_each_connection_causes_no_pause() {
    processes_get_their_locks(|request| {
        fake_identity(request);
        fake_info(request, "uptime_in_seconds", "0");
    })
    .await;
}
