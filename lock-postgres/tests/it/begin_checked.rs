//! Transactions that begin with a check of their lock, and locks that such a transaction blocks.

use std::assert_matches;

use futures_util::future::join_all;
use lock_core::{
    AcquireRequest, BackendErrorKind, ForceRelease as _, LockBackend as _, LockError, Locks,
    LossReason,
};
use lock_postgres::LockCheck;
use lock_postgres::tokio_postgres::{IsolationLevel, Transaction};

use crate::support::*;

async fn show(transaction: &Transaction<'_>, what: &str) -> String {
    let row = transaction
        .query_one(&format!("SELECT {what}::text"), &[])
        .await;
    row.unwrap().get(0)
}

#[tokio::test]
async fn a_lost_lock_is_lost_and_leaves_no_transaction_open() {
    let server = unmigrated_server();
    let (backend, mut client) = (client_of(&server.url()).await, connect(&server.url()).await);
    let guard = lock(&backend).acquire().await.unwrap();
    drop(backend.begin_checked(&mut client, &guard).await.unwrap());
    backend.force_release(guard.key()).await.unwrap();
    for expected in [LossReason::Absent, LossReason::Taken] {
        let error = backend
            .begin_checked(&mut client, &guard)
            .await
            .err()
            .unwrap();
        assert_matches!(error, LockError::Lost { reason, .. } if reason == expected);
        let open = "SELECT count(*) FROM pg_stat_activity WHERE state LIKE 'idle in%'";
        until(&server, open, "0").await;
        attempt(&backend, guard.key(), &owner()).await.unwrap();
    }
}

#[tokio::test]
async fn a_term_passes_the_check_until_it_ends() {
    let (server, backend) = server_and_client().await;
    let election = Locks::new(backend.clone()).election("k").with_ttl(TTL);
    let term = election.run(async |term| {
        let mut client = connect(&server.url()).await;
        let transaction = backend.begin_checked(&mut client, &term).await.unwrap();
        transaction.commit().await.unwrap();
        term
    });
    let (term, mut client) = (term.await.unwrap(), connect(&server.url()).await);
    assert_eq!(term.key().as_str(), "k");
    let error = backend
        .begin_checked(&mut client, &term)
        .await
        .err()
        .unwrap();
    assert_matches!(error, LockError::Lost { .. });
}

#[tokio::test]
async fn the_transaction_of_a_reader_keeps_writers_out_and_a_semaphore_is_refused() {
    let (server, backend) = server_and_client().await;
    let (reader, mut client) = (lock(&backend).shared(), connect(&server.url()).await);
    let first = reader.acquire().await.unwrap();
    let transaction = backend.begin_checked(&mut client, &first).await.unwrap();
    let second = reader.try_acquire().await.unwrap();
    second.extend(SECOND).await.unwrap();
    for guard in [first, second] {
        guard.release().await.unwrap();
    }
    assert!(lock(&backend).try_acquire().await.unwrap_err().is_busy());
    transaction.commit().await.unwrap();

    let counted = lock(&backend).permits(2).acquire().await.unwrap();
    let error = backend
        .begin_checked(&mut client, &counted)
        .await
        .err()
        .unwrap();
    assert_matches!(error, LockError::Unsupported { .. });
}

#[tokio::test]
async fn the_transaction_has_its_isolation_and_the_shorter_idle_limit() {
    let (server, backend) = server_and_client().await;
    let (guard, mut client) = (
        lock(&backend).acquire().await.unwrap(),
        connect(&server.url()).await,
    );
    let (usual, limit) = (
        LockCheck::from(&guard),
        "idle_in_transaction_session_timeout",
    );
    for (session, check, expected) in [
        ("0", usual.clone(), "5min"),
        ("1d", usual.clone(), "5min"),
        ("2min", usual.clone(), "2min"),
        ("0", usual.clone().with_idle_limit(Some(2 * TTL)), "10min"),
        ("0", usual.clone().with_idle_limit(None), "0"),
    ] {
        client
            .batch_execute(&format!("SET {limit} = '{session}'"))
            .await
            .unwrap();
        let transaction = backend.begin_checked(&mut client, check).await.unwrap();
        assert_eq!(
            show(&transaction, &format!("current_setting('{limit}')")).await,
            expected
        );
    }
    let check = usual.with_isolation(IsolationLevel::Serializable);
    let transaction = backend.begin_checked(&mut client, check).await.unwrap();
    let isolation = show(&transaction, "current_setting('transaction_isolation')").await;
    assert_eq!(isolation, "serializable");
}

#[tokio::test]
async fn a_holder_that_freezes_in_its_transaction_does_not_block_the_lock_for_ever() {
    let (server, backend) = server_and_client().await;
    let (guard, mut client) = (
        lock(&backend).acquire().await.unwrap(),
        connect(&server.url()).await,
    );
    let check = LockCheck::from(&guard).with_idle_limit(Some(SECOND));
    let transaction = backend.begin_checked(&mut client, check).await.unwrap();
    server.sql("UPDATE fencelock SET ends = clock_timestamp()");
    assert!(lock(&backend).acquire().await.unwrap().is_held());
    assert!(transaction.commit().await.is_err());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_holder_that_stops_reading_an_answer_does_not_block_the_lock_for_ever() {
    let (server, backend) = server_and_client().await;
    let (guard, mut client) = (
        lock(&backend).acquire().await.unwrap(),
        connect(&server.url()).await,
    );
    let check = LockCheck::from(&guard).with_idle_limit(Some(5 * SECOND));
    let transaction = backend.begin_checked(&mut client, check).await.unwrap();
    if server.sql("SET tcp_user_timeout = 1000; SHOW tcp_user_timeout") != "1000" {
        return lock_testkit::not_applicable("the server was built without tcp_user_timeout");
    }
    let large = "SELECT repeat('x', 1000) FROM generate_series(1, 100000)";
    let _unread = transaction.query_raw(large, [0; 0]).await.unwrap();
    server.sql("UPDATE fencelock SET ends = clock_timestamp()");
    assert!(
        lock(&backend)
            .with_wait(60 * SECOND)
            .acquire()
            .await
            .unwrap()
            .is_held()
    );
}

#[tokio::test]
async fn a_transaction_that_blocks_a_lock_is_named_and_can_be_ended() {
    let (server, backend) = server_and_client().await;
    server.sql("CREATE USER app; GRANT ALL ON fencelock TO app");
    let app = client_of(&server.url_for("app", "postgres")).await;
    let (k, me) = (key("k"), owner());
    // A transaction that has checked another lock is not named.
    let other = Locks::new(backend.clone())
        .lock("other")
        .with_ttl(TTL)
        .acquire()
        .await
        .unwrap();
    let mut bystander = connect(&server.url()).await;
    let bystander = backend.begin_checked(&mut bystander, &other).await.unwrap();
    // The row names one transaction, or a group if it was changed after the check.
    for is_released_later in [false, true] {
        let guard = lock(&backend).acquire().await.unwrap();
        if !is_released_later {
            server.sql("UPDATE fencelock SET ends = now() + interval '5s' WHERE key = 'k'");
        }
        let mut client = connect(&(server.url() + "?application_name=web")).await;
        let transaction = backend.begin_checked(&mut client, &guard).await.unwrap();
        let process = show(&transaction, "pg_backend_pid()").await;
        assert_eq!(backend.end_blocker(&k).await.unwrap(), None, "it is held");
        if is_released_later {
            backend.force_release(&k).await.unwrap().unwrap();
        }
        until(
            &server,
            "SELECT ends < now() FROM fencelock WHERE key = 'k'",
            "t",
        )
        .await;
        let status = app.inspect(&k).await.unwrap().unwrap();
        let refused = busy(&app, AcquireRequest::new(&k, &me, TTL)).await.holder;
        let named =
            format!(r#"is still open (process {process}, user "postgres", application "web")"#);
        for holder in [status, refused] {
            assert!(holder.to_string().ends_with(&named), "{holder}");
        }
        let error = app.end_blocker(&k).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent);
        assert_says(&error, "pg_signal_backend");
        assert!(backend.end_blocker(&k).await.unwrap().is_some());
        assert_eq!(app.inspect(&k).await.unwrap(), None);
        assert!(transaction.commit().await.is_err());
    }
    bystander.commit().await.unwrap();
}

#[tokio::test]
async fn attempts_do_not_wait_for_rows_that_transactions_have_checked() {
    let (server, backend) = server_and_client().await;
    let (keys, me): (Vec<_>, _) = ((0..200).map(|n| key(&format!("k{n}"))).collect(), owner());
    join_all(keys.iter().map(|key| take(&backend, key, &me))).await;
    let mut client = connect(&server.url()).await;
    let transaction = client.transaction().await.unwrap();
    transaction
        .batch_execute("SELECT FROM fencelock FOR KEY SHARE")
        .await
        .unwrap();
    server.sql("UPDATE fencelock SET owner = NULL");
    let refused = keys
        .iter()
        .map(|key| busy(&backend, AcquireRequest::new(key, &me, TTL)));
    // An attempt that gives up its wait for a row names no blocker.
    for busy in join_all(refused).await {
        assert!(
            busy.holder.blocker().is_some() && busy.place.is_some(),
            "{busy:?}"
        );
    }
    round_trip(&backend).await;
}

#[tokio::test]
async fn any_client_runs_the_statement_in_the_schema_of_the_locks_with_its_idle_limit() {
    let server = unmigrated_server();
    server.sql("CREATE SCHEMA other");
    let backend = lock_postgres::PostgresBackend::connect(server.url())
        .await
        .unwrap();
    let backend = backend.with_schema("other").unwrap();
    backend.create_table().await.unwrap();
    let lock = Locks::new(backend.clone())
        .lock("k")
        .with_ttl(4 * SECOND)
        .with_wait(TTL);
    let lock = lock.with_renewal(lock_core::RenewalPolicy::never());
    let guard = lock.acquire().await.unwrap();
    let (check, mut client) = (
        backend.check_statement(&guard).unwrap(),
        connect(&server.url()).await,
    );

    // The holder freezes after its check. The server ends its session, and the lock goes on.
    let frozen = client.transaction().await.unwrap();
    let row = frozen.query_one(check.sql(), &[]).await.unwrap();
    check.verdict(row.get("verdict")).unwrap();
    let rival = Locks::new(backend.clone()).lock(guard.key().as_str());
    let next = rival.with_wait(TTL).acquire().await.unwrap();
    frozen.commit().await.unwrap_err();

    // The holder was paused before its check.
    let client = connect(&server.url()).await;
    let error = client.execute(check.sql(), &[]).await.unwrap_err();
    let message = error.as_db_error().unwrap().message();
    assert!(message.contains("the lock is lost: k"), "{message}");
    let serializable = LockCheck::from(&next).with_isolation(IsolationLevel::Serializable);
    let error = backend.check_statement(serializable).unwrap_err();
    assert_matches!(error, LockError::Unsupported { .. });
}
