//! More locks than the client has connections, in a bucket with high latency.
#![cfg(all(unix, feature = "azure", feature = "gcs", feature = "s3"))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

use std::time::Duration;

use fixtures::bucket::{KEYS, Kind, Server};
use lock_core::Locks;
use lock_object_store::ObjectStoreBackend;
use lock_testkit::HeldLocks;
use lock_testkit::stall::{fail_unless_stalled, measure_store};
use lock_testkit::tcp_proxy::TcpProxy;

const ROUND_TRIP: Duration = Duration::from_millis(1300);

/// The first renewals take a handshake and four round trips, 32 at a time: 6.5 s of their 8 s.
const TOLERATED_STALL: Duration = Duration::from_secs(1);

/// A request that is dropped costs its connection, and its repetition pays for a handshake.
#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_distant_locks_stay_held_with_fewer_than_fifty_connections() {
    let Some(server) = Kind::Minio.is_here().then(|| Server::start(Kind::Minio)) else {
        return;
    };
    let proxy = TcpProxy::start(server.port());
    let connect = async |port| {
        let builder = ObjectStoreBackend::builder(server.url(port, "folder"));
        builder.with_variables(KEYS).connect().await.unwrap()
    };
    let (distant, near) = (connect(proxy.port()).await, connect(server.port()).await);
    let held = HeldLocks::take(&Locks::new(distant), 100, Duration::ZERO).await;
    proxy.set_delay(ROUND_TRIP / 2);
    proxy.set_handshake_time(ROUND_TRIP);
    let (result, stall) = measure_store(&near, held.hold_for(Duration::from_secs(60))).await;
    let opened = proxy.connections();
    println!("{opened} connections were opened");
    if let Err(losses) = result {
        fail_unless_stalled(stall, TOLERATED_STALL, losses);
    } else if opened >= 50 {
        fail_unless_stalled(stall, TOLERATED_STALL, "too many connections were opened");
    }
}
