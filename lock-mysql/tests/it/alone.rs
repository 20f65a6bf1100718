//! Many locks that must be renewed in time, so no other program may run at the same time.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use futures_util::{StreamExt as _, stream};
use lock_core::Locks;
use lock_mysql::MysqlBackend;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::support::*;

/// The tests take turns, because they share the machine and the threads of the library.
static ALONE: Mutex<()> = Mutex::const_new(());

/// The proxy makes each statement take 10 ms.
#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_locks_share_eight_connections() {
    let _alone = ALONE.lock().await;
    let server = start();
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(SECOND / 200);
    let locks = Locks::new(MysqlBackend::connect(url(proxy.port())).await.unwrap());
    let take = async |number: u32| locks.lock(("k", number)).acquire().await.unwrap();
    let guards: Vec<_> = stream::iter(0..1000).map(take).buffered(50).collect().await;
    sleep(31 * SECOND).await;
    assert!(guards.iter().all(|guard| guard.is_held()));
    // One connection is that of this query.
    assert!(status(&server, "Max_used_connections") <= 9);
}

#[tokio::test]
async fn many_locks_stay_held_when_the_latency_rises() {
    let _alone = ALONE.lock().await;
    let hold = async |count: u32, round_trip: std::time::Duration| {
        let proxy = TcpProxy::start(SHARED.port());
        let locks = Locks::new(MysqlBackend::connect(url(proxy.port())).await.unwrap());
        let mut guards = Vec::new();
        for number in 0..count {
            guards.push(locks.lock(("far", count, number)).acquire().await.unwrap());
        }
        proxy.set_delay(round_trip / 2);
        sleep(60 * SECOND).await;
        guards.iter().filter(|guard| !guard.is_held()).count()
    };
    let lost = tokio::join!(hold(300, 2 * SECOND / 5), hold(32, 4 * SECOND / 3));
    assert_eq!(lost, (0, 0));
}
