//! The table with and without the columns for shared locks and the queue.

use std::assert_matches;

use lock_core::{ForceRelease as _, LockBackend as _, LockError, Ownership};
use lock_postgres::PostgresBackend;
use tokio::runtime::Handle;

use crate::support::*;

const COLUMNS: &str =
    "SELECT count(*) FROM pg_attribute WHERE attrelid = 'fencelock'::regclass AND attnum > 0";

#[tokio::test]
async fn a_running_process_gets_shared_locks_with_the_migration_and_keeps_its_locks() {
    let server = unmigrated_server();
    let backend = client_of(&server.url()).await;
    assert_eq!(server.sql(COLUMNS), "4", "`create_table` changes no table");
    let (held, me) = (key("held"), owner());
    take(&backend, &held, &me).await;
    for several in [lock(&backend).shared(), lock(&backend).permits(2)] {
        let error = several.acquire().await.unwrap_err();
        assert_matches!(error, LockError::Unsupported { .. });
        assert_says(&error, "MIGRATION");
    }
    for _ in 0..2 {
        server.sql(PostgresBackend::MIGRATION);
        let reader = lock(&backend).shared();
        let _both = (
            reader.acquire().await.unwrap(),
            reader.acquire().await.unwrap(),
        );
        let renewed = renew(&backend, &[&held], &me).await;
        assert_matches!(renewed[..], [Ok(Ownership::Held)], "{renewed:?}");
    }
}

#[tokio::test]
async fn each_kind_of_request_notices_the_migration() {
    let server = unmigrated_server();
    let mut old = Vec::new();
    for _ in 0..4 {
        old.push(client_of(&server.url()).await);
    }
    let new = client_of(&server.url()).await;
    let (held, k) = (key("held"), key("k"));
    take(&new, &held, &owner()).await;
    new.migrate().await.unwrap();
    let reader = lock(&new).shared();
    let _both = (
        reader.acquire().await.unwrap(),
        reader.acquire().await.unwrap(),
    );

    let me = owner();
    let refused = busy(&old[0], lock_core::AcquireRequest::new(&held, &me, TTL)).await;
    assert!(refused.place.is_some());
    assert_eq!(old[1].inspect(&k).await.unwrap().unwrap().others, 1);
    assert_eq!(old[2].list("k", 9).await.unwrap()[0].1.others, 1);
    let forced = old[3].force_release(&k).await.unwrap().unwrap();
    assert_eq!(forced.holder.others, 1);
}

#[tokio::test]
async fn locks_work_while_the_migration_waits_for_a_transaction() {
    let server = unmigrated_server();
    let backend = client_of(&server.url()).await;
    let guard = lock(&backend).acquire().await.unwrap();
    let mut client = connect(&server.url()).await;
    let transaction = backend.begin_checked(&mut client, &guard).await.unwrap();
    let operator = backend.clone();
    let migration = Handle::current().spawn(async move { operator.migrate().await });
    let pausing = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    until(&server, pausing, "1").await;
    while let Err(error) = guard.extend(SECOND).await {
        assert!(error.is_retryable(), "{error}");
    }
    assert_eq!(server.sql(COLUMNS), "4");
    transaction.commit().await.unwrap();
    migration.await.unwrap().unwrap();
    assert_eq!(server.sql(COLUMNS), "6");
    guard.extend(SECOND).await.unwrap();
}

#[tokio::test]
async fn only_a_migration_that_is_needed_needs_the_right_to_it() {
    let server = unmigrated_server();
    server.sql("CREATE USER app; GRANT SELECT, INSERT, UPDATE ON fencelock TO app");
    let backend = client_of(&server.url_for("app", "postgres")).await;
    assert_says(
        &backend.migrate().await.unwrap_err(),
        "PostgresBackend::MIGRATION",
    );
    server.sql(PostgresBackend::MIGRATION);
    backend.migrate().await.unwrap();
    assert!(lock(&backend).shared().acquire().await.unwrap().is_held());
}

/// As after a restore of an older backup.
#[tokio::test]
async fn exclusive_locks_go_on_if_the_columns_are_gone() {
    let (server, backend) = server_and_client().await;
    round_trip(&backend).await;
    server.sql("ALTER TABLE fencelock DROP holders, DROP waiters");
    lock(&backend)
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    round_trip(&backend).await;
}

#[tokio::test]
async fn the_columns_have_the_documented_format() {
    let (server, backend) = server_and_client().await;
    server.sql(
        r#"INSERT INTO fencelock VALUES (
          'k', '00000000000000000000000000000000:shared', '3000-01-01', 7,
          '[{"id": "\\x6f", "ends": "3000-01-01T00:00:00+00:00", "at_most": 3, "later": true}]',
          '[{"place": 1798000000000000123, "ends": "3000-01-01T00:00:00+00:00", "at_most": 3}]')"#,
    );
    let guard = lock(&backend).shared().try_acquire().await.unwrap();
    assert_eq!(guard.fencing_token().unwrap().get(), 7);
    let third = lock(&backend).shared().try_acquire().await;
    assert!(
        third.unwrap_err().is_busy(),
        "the last place is the waiter's"
    );
    let fields = "SELECT string_agg(name, ' ' ORDER BY name) \
                  FROM fencelock, jsonb_object_keys(holders -> 1) AS name";
    assert_eq!(server.sql(fields), "at_most ends id since");
}
