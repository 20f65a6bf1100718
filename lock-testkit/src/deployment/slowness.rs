//! A slow store does not cause the loss of a lock. These cases have the default ttl and the default
//! timeouts.

use std::net::Ipv4Addr;
use std::time::Duration;

use lock_core::{LockBackend as _, Locks, RenewalPolicy};
use tokio::time::sleep;

use super::Servers;
use super::steps::*;
use super::time_limits::{assert_in_time, check_deadline, missed_limit};
use crate::cases::scaled;
use crate::cases::steps::{SECOND, eventually_within, hold, with_all};
use crate::skip::skip;
use crate::tcp_proxy::{LateCopy, TcpProxy};

/// How long each operation takes.
const LATENCY: Duration = Duration::from_secs(4);

/// Each operation takes 4 s, for longer than a ttl; with `FENCELOCK_LONG`, for two minutes. A
/// holder, a reader and a holder of 32 locks keep them, a caller that waits gets a free lock, and
/// its release gets through. Each client has connected before.
pub async fn locks_outlast_slow_answers(servers: Servers) {
    let slow_down = |proxy: &TcpProxy| proxy.set_delay(LATENCY / 2 / servers.0.round_trips());
    let other = servers.direct().await;
    let holder = async |count: usize, is_reader: bool| {
        let (client, network) = servers.proxied().await;
        let (locks, mut guards) = (Locks::new(client), Vec::new());
        for _ in 0..count {
            let lock = new_lock(&locks);
            guards.push(hold(&if is_reader { lock.shared() } else { lock }).await);
        }
        network.each(slow_down);
        sleep(scaled(35, 120) * SECOND).await;
        // A missed deadline must not hide a possible second holder of another lock.
        let mut result = Ok(());
        for guard in &guards {
            match check_deadline(guard) {
                Ok(()) => assert_entry_outlives(&other, guard).await,
                missed => result = missed,
            }
        }
        result
    };
    let waiter = async {
        let (client, network) = servers.proxied().await;
        let locks = Locks::new(client);
        let _ = hold(&new_lock(&locks)).await.release().await;
        network.each(slow_down);
        // Only a release ends this entry.
        let lock = new_lock(&locks).with_ttl(LASTING);
        let guard = lock.acquire().await;
        drop(guard.map_err(|error| missed_limit("a free lock is not granted", &error))?);
        eventually_within(RECOVERY, "the release gets through", async || {
            remaining(&other, lock.key()).await.is_none()
        })
        .await;
        Ok(())
    };
    assert_in_time(&other, STALL_WITH_DEFAULT_TTL, async {
        let (one, many, reader, waiter) = tokio::join!(
            Box::pin(holder(1, false)),
            Box::pin(holder(32, false)),
            Box::pin(holder(1, other.capabilities().shared)),
            Box::pin(waiter)
        );
        one.and(many).and(reader).and(waiter)
    })
    .await;
}

/// The write of an attempt stalls for 20 s, while reads and releases find no entry. Then it lands,
/// with a ttl of 10 minutes. The same process gets the lock within 10 s.
pub async fn a_stalled_write_does_not_block_its_own_process(servers: Servers) {
    const LABEL: &str = "stalled-owner";
    let ((client, network), other) = (servers.proxied().await, servers.direct().await);
    let lock = new_lock(&Locks::new(client))
        .with_label(LABEL)
        .with_ttl(600 * SECOND);
    // The server learns scripts and statements, and the client the lock's version.
    let _ = hold(&lock).await.release().await;
    // TLS hides the label. The first request of the attempt stalls then.
    for needle in [LABEL, ""] {
        let mut writes = Vec::new();
        network.each(|proxy| writes.push(proxy.stall_next(needle)));
        let attempt = lock.try_acquire().await;
        writes.retain(LateCopy::is_kept);
        if let Ok(guard) = attempt {
            let _ = guard.release().await;
        } else if !writes.is_empty() {
            let trial = async {
                sleep(18 * SECOND).await;
                with_all(&mut writes, LateCopy::deliver).await;
                // The server's first response can come before it has applied the write.
                sleep(SECOND).await;
                let granted = lock.with_wait(9 * SECOND).acquire().await.map(drop);
                granted.map_err(|error| missed_limit("the process blocks itself", &error))
            };
            return assert_in_time(&other, STALL_WITH_DEFAULT_TTL, trial).await;
        }
    }
    skip("the client has retried its attempt");
}

/// A proxy closes all connections. For 7 s it accepts new ones and does not respond, as in a
/// failover. These logins hang forever, and later ones work. A lock that is renewed ten times per
/// ttl always has a third of it left, which `fencelock run` needs.
pub async fn a_held_lock_outlasts_logins_that_hang(servers: Servers) {
    let ((client, network), dead) = (servers.proxied().await, DeadPort::silent());
    let lock = new_lock(&Locks::new(client)).with_renewal(RenewalPolicy::per_ttl(10));
    assert_in_time(&servers.direct().await, STALL_WITH_DEFAULT_TTL, async {
        let guard = hold(&lock).await;
        is_renewed(&guard).await;
        network.each(|proxy| {
            proxy.redirect(dead.address());
            // On a silent connection, the renewal would wait until logins work again.
            proxy.cut();
        });
        sleep(7 * SECOND).await;
        let (mut ports, before) = (servers.0.ports().into_iter(), guard.deadline());
        network.each(|proxy| {
            let port = ports.next().expect("each proxy has a port");
            proxy.redirect((Ipv4Addr::LOCALHOST, port).into());
        });
        let mut is_late = false;
        eventually_within(RECOVERY, "the lock is renewed", async || {
            is_late = guard.remaining() <= 10 * SECOND;
            is_late || guard.deadline() > before + SECOND
        })
        .await;
        check_deadline(&guard)?;
        if is_late {
            return Err("the renewal is too late".to_owned());
        }
        Ok(())
    })
    .await;
}
