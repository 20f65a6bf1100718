//! A client follows the primary to another server.

use super::Servers;
use super::steps::*;

/// The primary becomes read-only and keeps its connections open. A client that was connected before
/// takes locks at the new primary, renews its held lock there, and gets the wake-ups from there.
pub async fn all_connections_leave_a_demoted_server(servers: Servers) {
    let client = servers.direct().await;
    let locks = locks(&client);
    let guard = hold_renewed(&locks).await;
    let mut subscriber = Subscriber::new(&client).await;
    use_all_connections(&locks).await;
    is_renewed(&guard).await;

    servers.0.demote().await;
    use_all_connections(&locks).await;
    is_renewed(&guard).await;
    let other = servers.direct().await;
    subscriber.hears(&other).await;
    assert_entry_outlives(&other, &guard).await;
}
