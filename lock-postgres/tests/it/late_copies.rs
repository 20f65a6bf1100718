//! A statement reaches the server after its connection broke, and after the client has gone on.

use lock_core::{LockError, LockGuard, LockOptions, Locks, Released, RenewalPolicy};
use lock_testkit::server::PostgresServer;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

/// The label of our owners. All statements about our entries contain it.
const LABEL: &str = "late-owner";

/// Our process behind a proxy, and another process that reaches the server directly.
async fn set_up() -> (PostgresServer, TcpProxy, Locks, Locks) {
    let (server, direct) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    let ports = [server.port(), proxy.port()].map(|port| format!(":{port}"));
    let behind = client_of(&server.url().replace(&ports[0], &ports[1])).await;
    let options = LockOptions::default().with_ttl(TTL);
    let options = options.with_op_timeout(20 * SECOND);
    let options = options.with_renewal(RenewalPolicy::never());
    let ours = Locks::new(behind).with_options(options.clone().with_label(LABEL));
    let theirs = Locks::new(direct).with_options(options);
    (server, proxy, ours, theirs)
}

/// The guard is the only holder, for as long as it believes.
async fn assert_holds(theirs: &Locks, guard: LockGuard) {
    let holder = theirs.lock("k").status().await.unwrap().unwrap();
    assert!(guard.is_held() && guard.remaining() <= holder.remaining.unwrap());
    assert_eq!(guard.release().await.unwrap(), Released::Released);
}

#[tokio::test]
async fn a_late_attempt_or_release_changes_no_held_lock() {
    let (_server, proxy, ours, theirs) = set_up().await;
    let mut attempt = proxy.keep_next(LABEL);
    let error = ours.lock("k").try_acquire().await.unwrap_err();
    assert!(matches!(error, LockError::Unknown { .. }), "{error}");
    let guard = theirs.lock("k").try_acquire().await.unwrap();
    attempt.deliver().await;
    assert_holds(&theirs, guard).await;

    let guard = ours.lock("k").try_acquire().await.unwrap();
    let ticket = guard.into_ticket().await.unwrap();
    let mut hand_over = proxy.keep_next(LABEL);
    ours.resume(&ticket).await.unwrap_err();
    let guard = theirs.resume(&ticket).await.unwrap();
    hand_over.deliver().await;
    assert_holds(&theirs, guard).await;

    let guard = ours.lock("k").try_acquire().await.unwrap();
    let mut release = proxy.keep_next(LABEL);
    guard.release().await.unwrap_err();
    let guard = ours.lock("k").with_wait(TTL).acquire().await.unwrap();
    release.deliver().await;
    assert_holds(&theirs, guard).await;
}

#[tokio::test]
async fn a_late_update_ends_no_entry_before_its_guard() {
    let (_server, proxy, ours, theirs) = set_up().await;
    let guard = ours.lock("k").try_acquire().await.unwrap();
    let mut extension = proxy.keep_next(LABEL);
    guard.extend(SECOND).await.unwrap();
    guard.extend(TTL).await.unwrap();
    extension.deliver().await;
    assert_holds(&theirs, guard).await;

    let guard = ours.lock("k").try_acquire().await.unwrap();
    let mut shortening = proxy.keep_next(LABEL);
    guard.renew_for(TTL / 2).await.unwrap();
    let error = guard.renew_for(TTL).await.unwrap_err();
    assert!(matches!(error, LockError::Unknown { .. }), "{error}");
    shortening.deliver().await;
    assert_holds(&theirs, guard).await;
}
