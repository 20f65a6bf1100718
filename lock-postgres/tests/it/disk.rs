//! Which commits wait for the disk and for a standby.

use std::assert_matches;

use futures_util::future::join_all;
use lock_core::backend::UNLIMITED;
use lock_core::backend::force::ForceCondition;
use lock_core::{
    AcquireRequest, Attempt, ForceRelease as _, LockBackend as _, LockKey, Owner, Ownership, Place,
};
use lock_postgres::PostgresBackend;
use lock_testkit::server::PostgresServer;
use tokio::time::timeout;

use crate::queue::enter;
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

#[tokio::test]
async fn a_crash_keeps_a_grant_although_synchronous_commit_is_off() {
    let settings = ["synchronous_commit=off", "wal_writer_delay=10s"];
    let mut server = PostgresServer::start_with(&settings);
    let backend = client_of(&server.url()).await;
    server.sql("CHECKPOINT");
    take(&backend, &key("k"), &owner()).await;
    server.restart();
    assert_eq!(server.sql("SELECT count(owner) FROM fencelock"), "1");
}

/// Records the setting with which each grant, renewal and forced release commits.
pub(crate) const RECORD_COMMITS: &str = "
    CREATE TABLE commits (setting text, statement text);
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      IF NEW.key LIKE '%:fencelock:recovery' THEN RETURN NULL; END IF;
      IF NEW.token > coalesce(OLD.token, 0) OR NEW.owner IS NOT NULL AND NEW.ends <> OLD.ends THEN
        INSERT INTO commits SELECT current_setting('synchronous_commit'), query
        FROM pg_stat_activity WHERE pid = pg_backend_pid();
      END IF;
      RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER record AFTER INSERT OR UPDATE ON fencelock INITIALLY DEFERRED
      FOR EACH ROW EXECUTE FUNCTION record()";

#[tokio::test]
async fn each_grant_and_renewal_raises_synchronous_commit_from_off_and_never_lowers_it() {
    let (server, _) = server_and_client().await;
    server.sql(RECORD_COMMITS);
    for (setting, expected) in [("off", "local"), ("remote_apply", "remote_apply")] {
        let url = format!("{}?options=-csynchronous_commit%3D{setting}", server.url());
        let backend = client_of(&url).await;
        let [me, reader, heir] = [(); 3].map(|()| owner());
        let [k, shared, queued] = ["k", "shared", "queued"].map(key);
        let grant = async |request| {
            let attempt = backend.try_acquire(request).await.unwrap();
            assert_matches!(attempt, Attempt::Granted(_));
        };
        take(&backend, &k, &me).await;
        backend.release(&k, &me).await.unwrap();
        // The lock now counts as uncontended, and gets the shortest statement.
        take(&backend, &k, &me).await;
        let batch = Vec::from_iter((0..9).map(|number| key(&format!("k{number}"))));
        join_all(batch.iter().map(|key| take(&backend, key, &me))).await;
        renew(&backend, &[&k], &me).await.remove(0).unwrap();
        grant(AcquireRequest::new(&shared, &reader, TTL).with_at_most(UNLIMITED)).await;
        grant(AcquireRequest::new(&k, &heir, TTL).with_from(Some(&me))).await;

        take(&backend, &queued, &me).await;
        let (place, _wakeup) = enter(&backend, &queued, 1).await;
        backend.release(&queued, &me).await.unwrap();
        let mut after_wakeup = AcquireRequest::new(&queued, &heir, TTL).with_place(Some(&place));
        after_wakeup.park_for = Some(MS);
        grant(after_wakeup).await;
        let condition = ForceCondition::new().with_label("tester");
        backend.force_release_if(&queued, &condition).await.unwrap();
        backend.force_release(&k).await.unwrap().unwrap();

        // Seven statements grant, renew or force. `parking.rs` tests the eighth.
        let settings = "SELECT string_agg(DISTINCT setting, ' '), count(DISTINCT statement)";
        let found = server.sql(&format!("{settings} FROM commits"));
        assert_eq!(found, format!("{expected}|7"));
        server.sql("DELETE FROM commits; DELETE FROM fencelock");
    }
}
