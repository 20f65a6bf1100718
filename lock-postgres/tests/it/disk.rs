//! Which commits wait for the disk and for a standby.

use std::time::Duration;

use lock_core::{Attempt, ForceRelease as _, LockBackend as _, Moment, Ownership};
use lock_postgres::PostgresBackend;
use lock_testkit::server::PostgresServer;
use tokio::time::timeout;

use crate::support::*;

/// The least time of a commit that waits for the disk. A statement that has waited for a row waits
/// only until the end of its `lock_timeout`, and the others for the whole `commit_delay`.
const DISK: Duration = Duration::from_millis(50);

/// How many times a call is tried. One that takes less time than the disk is enough, because a busy
/// machine may delay the others.
const TRIES: usize = 50;

async fn server_with_a_slow_disk() -> (PostgresServer, PostgresBackend) {
    let server = PostgresServer::start_with(&[
        "fsync=on",
        "commit_delay=100000",
        "commit_siblings=0",
        // Otherwise this process may write a commit before it is waited for.
        "wal_writer_delay=10s",
    ]);
    let backend = client_of(&server.url()).await;
    (server, backend)
}

#[tokio::test]
async fn a_release_does_not_wait_for_the_disk() {
    let (_server, backend) = server_with_a_slow_disk().await;
    let (key, me) = (key("k"), owner());
    for _ in 0..TRIES {
        take(&backend, &key, &me).await;
        let sent = Moment::now();
        assert_eq!(backend.release(&key, &me).await.unwrap(), Ownership::Held);
        if sent.elapsed() < DISK {
            return;
        }
    }
    panic!("each release took {DISK:?} or longer");
}

/// It keeps the row locked until its commit, and the winner's release waits for that.
#[tokio::test]
async fn an_attempt_that_lost_a_race_does_not_wait_for_the_disk() {
    let (server, backend) = server_with_a_slow_disk().await;
    let (key, me) = (key("k"), owner());
    take(&backend, &key, &me).await;
    backend.release(&key, &me).await.unwrap();
    let mut winner = connect(&server.url()).await;
    let quick = "SET synchronous_commit = off";
    winner.batch_execute(quick).await.unwrap();
    for _ in 0..TRIES {
        let transaction = winner.transaction().await.unwrap();
        let wins = "UPDATE fencelock SET owner = 'winner', ends = now() + interval '1 day'";
        transaction.batch_execute(wins).await.unwrap();
        let sent = Moment::now();
        let attempt = async { (attempt(&backend, &key, &me).await, sent.elapsed()) };
        let ((answer, took), ()) = tokio::join!(attempt, async {
            // The attempt has found a free lock and waits for its row.
            let waiting = "SELECT FROM pg_locks WHERE NOT granted";
            for _ in 0..TRIES {
                if !transaction.query(waiting, &[]).await.unwrap().is_empty() {
                    break;
                }
            }
            transaction.commit().await.unwrap();
        });
        assert!(matches!(answer.unwrap(), Attempt::Busy(_)));
        if took < DISK {
            return;
        }
        let ends = "UPDATE fencelock SET owner = NULL";
        winner.batch_execute(ends).await.unwrap();
    }
    panic!("each attempt that lost a race took {DISK:?} or longer");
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
