//! Which commits wait for the disk and for a standby.

use lock_core::backend::UNLIMITED;
use lock_core::{
    AcquireRequest, ForceRelease as _, LockBackend as _, LockKey, Owner, Ownership, Place,
};
use lock_postgres::PostgresBackend;
use lock_testkit::server::PostgresServer;
use tokio::time::timeout;

use crate::support::*;

/// A server on which a commit that waits for the disk never returns, because it also waits for a
/// standby that does not exist. The lock `key` is held by `holder`.
async fn server_without_its_standby(
    key: &LockKey,
    holder: &Owner,
) -> (PostgresServer, PostgresBackend) {
    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    let local = server.url() + "?options=-c%20synchronous_commit%3Dlocal";
    take(&client_of(&local).await, key, holder).await;
    let backend = client_of(&server.url()).await;
    (server, backend)
}

/// Fails as soon as the server shows that the commit of `request` waits.
async fn without_waiting<T>(server: &PostgresServer, request: impl Future<Output = T>) -> T {
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        biased;
        answer = request => answer,
        () = until(server, waiting, "1") => panic!("the commit waits for the disk"),
    }
}

#[tokio::test]
async fn a_release_does_not_wait_for_the_disk() {
    let (key, me) = (key("k"), owner());
    let (server, backend) = server_without_its_standby(&key, &me).await;
    let released = without_waiting(&server, backend.release(&key, &me)).await;
    assert_eq!(released.unwrap(), Ownership::Held);
}

/// The attempt keeps the row locked until its commit, and the winner's release waits for that.
#[tokio::test]
async fn an_attempt_that_lost_a_race_does_not_wait_for_the_disk() {
    let (key, me) = (key("k"), owner());
    let (server, backend) = server_without_its_standby(&key, &owner()).await;
    // Like the loser of a race, these attempts lock the row before they see the holder. The reader
    // then changes nothing, and the waiter enters the queue.
    let (request, place) = (AcquireRequest::new(&key, &me, TTL), Place::new("1"));
    for request in [
        request.with_at_most(UNLIMITED),
        request.with_place(Some(&place)),
    ] {
        without_waiting(&server, busy(&backend, request)).await;
    }
}

#[tokio::test]
async fn a_crash_does_not_undo_a_forced_release() {
    let mut server = PostgresServer::start_with(&["wal_writer_delay=10s"]);
    let (backend, key) = (client_of(&server.url()).await, key("k"));
    for _ in 0..3 {
        take(&backend, &key, &owner()).await;
        backend.force_release(&key).await.unwrap().unwrap();
    }
    server.restart();
    assert_eq!(server.sql("SELECT count(owner) FROM fencelock"), "0");
}

#[tokio::test]
async fn a_grant_is_unknown_if_its_wait_for_the_standby_is_cancelled() {
    let (server, backend) = server_and_client().await;
    server.sql("ALTER SYSTEM SET synchronous_standby_names = 'missing'");
    let (key, me) = (key("k"), owner());
    server.sql("SELECT pg_reload_conf()");
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    // The first grants may come before the server waits for the standby.
    let attempts = async {
        loop {
            match attempt(&backend, &key, &me).await {
                Ok(_) => drop(backend.release(&key, &me).await.unwrap()),
                Err(error) => return error,
            }
        }
    };
    let (error, ()) = tokio::join!(timeout(60 * SECOND, attempts), until(&server, cancel, "t"));
    assert!(error.unwrap().may_have_been_applied());
}
