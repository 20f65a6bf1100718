//! A store with limited capacity does not cause the loss of a lock. The case has the default
//! settings.

use std::time::Duration;

use lock_core::{LockBackend as _, Locks};

use super::Servers;
use super::steps::*;
use super::time_limits::assert_in_time;
use crate::cases::scaled;
use crate::cases::steps::{SECOND, with_all};
use crate::deployment::held_locks::HeldLocks;

/// The time between two renewals of a lock, with the default settings.
const INTERVAL: Duration = Duration::from_secs(10);

/// The store serves [one write at a time](crate::tcp_proxy::TcpProxy::set_service_time), for 45 s;
/// with `FENCELOCK_LONG`, for two minutes. No lock is lost.
///
/// | The backend | A renewal takes | Locks |
/// |---|---|---|
/// | declares [`merged_renewals`](field@lock_core::Capabilities::merged_renewals) | 1 s | 300 |
/// | does not | 0.1 s | 50: half of what the store can renew in an interval |
///
/// Each of the [writes of a renewal](super::Deployment::WRITES_PER_RENEWAL) takes an equal part of
/// that time.
pub async fn many_locks_outlast_a_store_that_serves_one_write_at_a_time(servers: Servers) {
    let ((client, network), other) = (servers.proxied().await, servers.direct().await);
    let (count, renewal_time) = if client.capabilities().merged_renewals {
        (300, SECOND)
    } else {
        (50, INTERVAL / 2 / 50)
    };
    let held = HeldLocks::take(&Locks::new(client), count, INTERVAL / 2).await;
    network.each(|proxy| proxy.set_service_time(renewal_time / servers.0.writes_per_renewal()));
    let before = network.first().writes();
    assert_in_time(&other, STALL_WITH_DEFAULT_TTL, async {
        let result = held.hold_for(scaled(45, 120) * SECOND).await;
        let writes = network.first().writes() - before;
        println!("the client has sent {writes} writes");
        result?;
        network.each(|proxy| proxy.set_service_time(Duration::ZERO));
        with_all(held.guards(), |guard| assert_entry_outlives(&other, guard)).await;
        Ok(())
    })
    .await;
}
