//! A client grants no lock on a former primary.

use super::Servers;
use super::steps::*;
use crate::cases::steps::{hold, with_all};

/// The primary is demoted, and keeps its connections. Each lock that a connected client gets from
/// then on is busy for a client of the new primary.
///
/// Give the clients the most powerful account: a server may accept its writes although it is
/// demoted, and then no error tells the client to switch servers.
pub async fn a_demoted_server_grants_no_lock(servers: Servers) {
    let old = locks(&servers.direct().await);
    use_all_connections(&old).await;
    let used = new_lock(&old);
    let _ = hold(&used).await.release().await;

    servers.0.demote().await;
    // A store may have other requests for a lock that it knows.
    let wanted = (0..16).map(|_| new_lock(&old)).chain([used]);
    let guards = with_all(wanted, async |lock| hold(&lock).await).await;
    let other = servers.direct().await;
    for guard in &guards {
        assert_entry_outlives(&other, guard).await;
    }
}
