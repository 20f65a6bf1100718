//! A client asks for its password when it logs in.

use lock_core::LockBackend as _;

use super::steps::*;
use super::{Password, Servers};
use crate::tcp_proxy::TcpProxy;

const OLD: &str = "very-secret-old";
const NEW: &str = "very-secret-new";

/// The password changes, and all connections close. The client keeps its lock, takes others, and
/// gets wake-ups. A client with the old password gets an error that does not contain it.
pub async fn new_connections_use_the_rotated_password(servers: Servers) {
    let (password, network) = (Password::new(OLD), servers.network());
    servers.0.set_password(OLD).await;
    let client = servers.connect(&network.ports(), Some(&password)).await;
    let locks = locks(&client);
    let guard = hold_renewed(&locks).await;
    let mut subscriber = Subscriber::new(&client).await;

    servers.0.set_password(NEW).await;
    password.set(NEW);
    network.each(TcpProxy::cut);
    is_renewed(&guard).await;
    use_all_connections(&locks).await;
    let ports = servers.0.ports();
    let other = servers.connect(&ports, Some(&password)).await;
    subscriber.hears(&other).await;
    assert_entry_outlives(&other, &guard).await;

    let outdated = async {
        let client = servers
            .try_connect(&ports, Some(&Password::new(OLD)))
            .await?;
        client.inspect(guard.key()).await
    };
    let error = outdated.await.expect_err("the old password is rejected");
    let printed = format!("{error} {error:?} {client:?}");
    let is_printed = printed.contains(OLD) || printed.contains(NEW);
    assert!(!is_printed, "a password is printed: {printed}");
}
