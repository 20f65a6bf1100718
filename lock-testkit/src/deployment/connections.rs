//! A client replaces connections that are silent or closed, and knows what it has not sent.

use lock_core::{
    AcquireRequest, BackendError, BackendErrorKind, LockBackend as _, LockKey, RenewalPolicy,
};
use tokio::time::{sleep, timeout};

use super::Servers;
use super::steps::*;
use super::time_limits::{assert_in_time, check_deadline};
use crate::cases::steps::{SECOND, eventually_within, hold, owner};
use crate::runner::erased::Client;
use crate::skip::not_applicable;
use crate::tcp_proxy::TcpProxy;

/// A firewall forgets all connections: they stay open, and nothing passes. New ones work. A lock
/// with the default renewals and a ttl of 20 s stays held, and other locks can be taken.
pub async fn a_held_lock_outlives_a_silent_connection(servers: Servers) {
    let (client, network) = servers.proxied().await;
    let locks = locks(&client);
    // Renewals may have a connection of their own. It must be open before it can fall silent.
    let first = hold_renewed(&locks).await;
    is_renewed(&first).await;
    let _ = first.release().await;
    use_all_connections(&locks).await;
    let other = servers.direct().await;
    assert_in_time(&other, STALL_WITH_DEFAULT_TTL, async {
        let lock = new_lock(&locks).with_ttl(20 * SECOND);
        let guard = hold(&lock.with_renewal(RenewalPolicy::default())).await;

        network.each(TcpProxy::silence);
        let before = guard.deadline();
        let is_lost_or_renewed = async || !guard.is_held() || guard.deadline() > before + SECOND;
        eventually_within(RECOVERY, "the lock is renewed", is_lost_or_renewed).await;
        check_deadline(&guard)?;
        assert_entry_outlives(&other, &guard).await;
        use_all_connections(&locks).await;
        Ok(())
    })
    .await;
}

/// The connection for wake-ups falls silent. The client sends no request that would show it, and
/// still notices it within half a minute.
pub async fn wakeups_arrive_again_after_a_silent_connection(servers: Servers) {
    let (client, network) = servers.proxied().await;
    if !client.capabilities().wakeups {
        return not_applicable("the store has no wake-ups");
    }
    let mut subscriber = Subscriber::new(&client).await;
    network.each(TcpProxy::silence);
    subscriber.hears(&servers.direct().await).await;
}

/// The server closes all connections while the client is idle. Some seconds later, the first call
/// of each kind works: the application sees no error.
pub async fn calls_work_after_an_idle_connection_was_closed(servers: Servers) {
    let idle_client = async || {
        let (client, network) = servers.proxied().await;
        let locks = locks(&client);
        use_all_connections(&locks).await;
        let guard = hold(&new_lock(&locks)).await;
        // Only to open the connection for renewals, if the store has extensions.
        let _ = guard.extend(SECOND).await;
        network.each(TcpProxy::cut);
        sleep(IDLE).await;
        (client, locks, guard, network)
    };
    let attempt = async {
        let (_, locks, _guard, _network) = idle_client().await;
        assert_works_at_once(&servers, "attempt", new_lock(&locks).try_acquire()).await;
    };
    let status = async {
        let (_, locks, _guard, _network) = idle_client().await;
        assert_works_at_once(&servers, "inspection", new_lock(&locks).status()).await;
    };
    let extension = async {
        let (client, _, guard, _network) = idle_client().await;
        if client.capabilities().any_ttl {
            assert_works_at_once(&servers, "extension", guard.extend(SECOND)).await;
        }
    };
    let release = async {
        let (_, _, guard, _network) = idle_client().await;
        assert_works_at_once(&servers, "release", guard.release()).await;
    };
    tokio::join!(
        Box::pin(attempt),
        Box::pin(status),
        Box::pin(extension),
        Box::pin(release)
    );
}

/// The server refuses connections, or accepts them and stays silent. An attempt that fails before
/// the login is a transient error and not an unknown outcome: in a new client, and in one that was
/// connected before.
pub async fn a_request_that_was_never_sent_is_not_unknown(servers: Servers) {
    let new_client = async |dead: DeadPort| {
        let error = match servers.try_connect(&[dead.address().port()], None).await {
            Ok(lazy) => failed_attempt(&lazy).await,
            Err(error) => error,
        };
        assert_transient(&error);
    };
    let old_client = async |dead: DeadPort| {
        let (client, network) = servers.proxied().await;
        use_all_connections(&locks(&client)).await;
        network.each(|proxy| {
            proxy.redirect(dead.address());
            proxy.cut();
        });
        // This one may be sent over a connection whose end the client has not noticed.
        failed_attempt(&client).await;
        assert_transient(&failed_attempt(&client).await);
    };
    tokio::join!(
        Box::pin(new_client(DeadPort::refusing())),
        Box::pin(new_client(DeadPort::silent())),
        Box::pin(old_client(DeadPort::refusing())),
        Box::pin(old_client(DeadPort::silent())),
    );
}

/// The error of an attempt, always for the same key.
async fn failed_attempt(client: &Client) -> BackendError {
    let (key, me) = (LockKey::new("k").expect("a valid key"), owner());
    let attempt = client.try_acquire(AcquireRequest::new(&key, &me, LASTING));
    let answer = timeout(RECOVERY, attempt).await;
    let answer = answer.unwrap_or_else(|_| panic!("connecting does not end in {RECOVERY:?}"));
    answer.expect_err("no server can respond")
}

fn assert_transient(error: &BackendError) {
    let is_transient = error.kind() == BackendErrorKind::Transient;
    assert!(is_transient, "nothing was sent, but the error is {error:?}");
}
