//! A client with several addresses works although the first one is dead.

use tokio::time::sleep;

use super::Servers;
use super::steps::*;
use crate::tcp_proxy::TcpProxy;

/// The first address refuses connections. Locks, renewals and wake-ups work.
pub async fn a_first_address_that_refuses_is_skipped(servers: Servers) {
    works_although_dead(&servers, DeadPort::refusing()).await;
}

/// The first address accepts connections and never responds, so the time limit for an address must
/// include the login. Locks, renewals and wake-ups work.
///
/// A later connection does not wait for the dead address again: an attempt that needs one succeeds
/// within the default operation timeout.
pub async fn a_first_address_that_stays_silent_is_skipped(servers: Servers) {
    works_although_dead(&servers, DeadPort::silent()).await;
}

async fn works_although_dead(servers: &Servers, dead: DeadPort) {
    let network = servers.network();
    let ports = [vec![dead.address().port()], network.ports()].concat();
    let client = servers.connect(&ports, None).await;
    let (locks, other) = (locks(&client), servers.direct().await);
    let guard = hold_renewed(&locks).await;
    let mut subscriber = Subscriber::new(&client).await;
    tokio::join!(is_renewed(&guard), subscriber.hears(&other));
    drop((guard.release().await, subscriber));

    network.each(TcpProxy::cut);
    sleep(IDLE).await;
    let lock = new_lock(&locks);
    assert_works_at_once(servers, "attempt after a reconnect", lock.try_acquire()).await;
}
