//! Many locks with a ttl of 10 s, on a cluster at a distance, and many waiters.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod crowds;
mod measured_gaps;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use futures_util::{StreamExt as _, stream};
use lock_core::{LockGuard, Locks};
use lock_testkit::server::EtcdCluster;
use lock_testkit::tcp_proxy::TcpProxy;
use support::*;
use tokio::sync::Mutex;
use tokio::time::sleep;

/// Each test needs most of a small machine.
static ALONE: Mutex<()> = Mutex::const_new(());

async fn hold(url: &str, count: usize) -> Vec<LockGuard> {
    let locks = Locks::new(connect(url).await).with_ttl(10 * SECOND);
    let take = async |number| locks.lock(("k", number)).acquire().await.unwrap();
    stream::iter(0..count)
        .map(take)
        .buffered(250)
        .collect()
        .await
}

fn lost(guards: &[LockGuard]) -> usize {
    guards.iter().filter(|guard| !guard.is_held()).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn many_distant_locks_outlast_three_changes_of_leader() {
    need_etcd!();
    let (_alone, cluster) = (ALONE.lock().await, EtcdCluster::start());
    let proxies = cluster
        .members
        .each_ref()
        .map(|it| TcpProxy::start(it.port()));
    let hosts = proxies.each_ref().map(|it| it.address().to_string());
    let guards = hold(&format!("etcd://{}", hosts.join(",")), 500).await;
    proxies.iter().for_each(|it| it.set_delay(SECOND / 10));
    for _ in 0..3 {
        let leader = cluster.leader();
        let next = cluster.members[(leader + 1) % 3].cli(&["endpoint", "status"]);
        cluster.members[leader].cli(&["move-leader", next.split(", ").nth(1).unwrap()]);
        sleep(12 * SECOND).await;
        assert_eq!(lost(&guards), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_locks_stay_held_at_a_distant_follower() {
    need_etcd!();
    let (_alone, mut proxies) = (ALONE.lock().await, Vec::new());
    let cluster = EtcdCluster::start_behind(|port| {
        proxies.push(TcpProxy::start(port));
        let proxy = proxies.last().unwrap();
        proxy.set_delay(SECOND / 25);
        proxy.port()
    });
    let guards = hold(&cluster.members[(cluster.leader() + 1) % 3].url(), 2500).await;
    sleep(25 * SECOND).await;
    assert_eq!(lost(&guards), 0);
}
