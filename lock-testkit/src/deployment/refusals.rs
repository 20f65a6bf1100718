//! A temporary rejection by the server does not end a wait.

use tokio::time::sleep;

use super::steps::*;
use super::{Password, Servers};
use crate::cases::scaled;
use crate::cases::steps::{SECOND, hold};
use crate::tcp_proxy::TcpProxy;

/// The server rejects the password of a connected client for 5 s; with `FENCELOCK_LONG`, for a
/// minute. A caller that waits, as each candidate does, gets the lock afterwards.
pub async fn a_waiter_outlasts_refused_logins(servers: Servers) {
    let (password, network) = (Password::new("right"), servers.network());
    servers.0.set_password("right").await;
    let client = servers.connect(&network.ports(), Some(&password)).await;
    let locks = locks(&client).with_wait(3 * RECOVERY);
    let _ = hold(&new_lock(&locks)).await.release().await;

    servers.0.set_password("other").await;
    network.each(TcpProxy::cut);
    let lock = new_lock(&locks);
    let (guard, ()) = tokio::join!(lock.acquire(), async {
        sleep(scaled(5, 60) * SECOND).await;
        servers.0.set_password("right").await;
    });
    drop(guard.unwrap_or_else(|error| panic!("the rejection ended the wait: {error}")));
}
