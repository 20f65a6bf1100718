//! Databases with other settings, and other users of the table.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use lock_core::{
    Attempt, BackendErrorKind, ForceRelease as _, LockBackend, LockError, Locks, Moment, Ownership,
    Quorum,
};
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::NoTls;
use lock_testkit::server::PostgresServer;
use tokio::task::JoinSet;

use crate::support::*;

#[tokio::test]
async fn any_name_is_a_lock_in_a_database_without_unicode() {
    let server = PostgresServer::start();
    server.sql("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0");
    let backend = client_of(&server.url_for("postgres", "latin")).await;
    let (key, me) = (key("🔒\0"), owner());
    take(&backend, &key, &me).await;
    let listed = backend.list("🔒", usize::MAX).await.unwrap();
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].0, key);
    assert_eq!(backend.release(&key, &me).await.unwrap(), Ownership::Held);
}

#[tokio::test]
async fn many_tasks_share_a_lock_where_transactions_are_serializable() {
    let isolation = "default_transaction_isolation=serializable";
    let server = PostgresServer::start_with(&[isolation]);
    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        let lock = Locks::new(client_of(&server.url()).await).lock("k");
        let lock = lock.with_op_timeout(10 * SECOND).with_wait(TTL);
        for _ in 0..4 {
            let lock = lock.clone();
            tasks.spawn(async move {
                let guard = lock.acquire().await.unwrap();
                // A release that fails is repeated in the background.
                drop(guard);
            });
        }
    }
    assert_eq!(tasks.join_all().await.len(), 16);
}

#[tokio::test]
async fn a_row_that_is_locked_fails_no_other_renewal() {
    let (server, backend) = server_and_client().await;
    let ([locked, free], me) = ([key("a"), key("b")], owner());
    take(&backend, &locked, &me).await;
    take(&backend, &free, &me).await;
    let mut client = connect(&server.url()).await;
    let transaction = client.transaction().await.unwrap();
    let lock = "SELECT FROM fencelock WHERE key = 'a' FOR UPDATE";
    transaction.execute(lock, &[]).await.unwrap();
    let answers = renew(&backend, &[&locked, &free], &me).await;
    let [Err(error), Ok(Ownership::Held)] = &answers[..] else {
        panic!("{answers:?}");
    };
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    let error = backend.release(&locked, &me).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    transaction.commit().await.unwrap();
    let answers = renew(&backend, &[&locked, &free], &me).await;
    assert_matches!(answers[..], [Ok(Ownership::Held), Ok(Ownership::Held)]);
}

/// As while another client of the lock commits on a busy machine.
#[tokio::test]
async fn a_release_waits_for_a_row_that_is_locked_and_delays_no_other_lock() {
    let (server, backend) = server_and_client().await;
    let ([locked, free], me) = ([key("a"), key("e")], owner());
    take(&backend, &locked, &me).await;
    let mut client = connect(&server.url()).await;
    let transaction = client.transaction().await.unwrap();
    let lock = "SELECT FROM fencelock WHERE key = 'a' FOR UPDATE";
    transaction.execute(lock, &[]).await.unwrap();
    let (released, ()) = tokio::join!(backend.release(&locked, &me), async {
        take(&backend, &free, &me).await;
        tokio::time::sleep(200 * MS).await;
        transaction.commit().await.unwrap();
    });
    assert_eq!(released.unwrap(), Ownership::Held);
}

/// As for a service that starts before its database. `connect_lazy` does the same with a URL.
#[tokio::test]
async fn a_client_connects_once_the_server_has_started() {
    let mut server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    server.stop();
    let settings = server.url().parse().unwrap();
    let backend = PostgresBackend::from_config(settings, NoTls).unwrap();
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    server.restart();
    round_trip(&backend).await;
}

/// Nothing connects, because the stores are never asked.
#[test]
fn a_quorum_refuses_two_databases_of_one_server() {
    let quorum = |databases: [&str; 3]| {
        Quorum::new(databases.map(|database| {
            let url = format!("postgres://app@127.0.0.1:{database}");
            let store = PostgresBackend::connect_lazy(url).unwrap();
            Arc::new(store) as Arc<dyn LockBackend>
        }))
    };
    assert!(quorum(["1/shop", "2/shop", "3/shop"]).is_ok());
    let refused = quorum(["1/shop", "2/shop", "1/other"]);
    assert_matches!(refused, Err(LockError::Invalid { .. }));
}

#[test]
fn all_runtimes_share_one_connection() {
    let server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    let backend = PostgresBackend::connect_lazy(server.url()).unwrap();
    for _ in 0..3 {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        runtime.block_on(round_trip(&backend));
    }
    let open = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'fencelock'";
    let start = Moment::now();
    while server.sql(open) != "1" {
        assert!(start.elapsed() < 60 * SECOND, "{}", server.sql(open));
    }
}

#[tokio::test]
async fn tokens_grow_although_a_crash_empties_an_unlogged_table() {
    let (mut server, backend) = server_and_client().await;
    server.sql("ALTER TABLE fencelock SET UNLOGGED");
    let backend = backend.with_unlogged_table();
    assert!(!backend.capabilities().survives_restart);
    let before = take(&backend, &key("k"), &owner()).await;
    server.restart();
    let backend = client_of(&server.url()).await;
    assert!(take(&backend, &key("k"), &owner()).await > before);
}

#[tokio::test]
async fn a_table_that_a_migration_has_locked_makes_no_lock_busy() {
    let (server, backend) = server_and_client().await;
    let mut client = connect(&server.url()).await;
    // Before and after the statements are prepared.
    for _ in 0..2 {
        let migration = client.transaction().await.unwrap();
        migration.batch_execute("LOCK fencelock").await.unwrap();
        let error = attempt(&backend, &key("round trip"), &owner())
            .await
            .unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        migration.commit().await.unwrap();
        round_trip(&backend).await;
    }
}

/// tokio-postgres stops reading a connection while a caller does not take its rows.
#[tokio::test]
async fn a_long_list_that_is_not_polled_delays_no_lock() {
    let (server, backend) = server_and_client().await;
    server.sql(
        "INSERT INTO fencelock SELECT ('k' || n)::bytea, 'x', now() + interval '1 hour', 1
         FROM generate_series(1, 20000) AS n",
    );
    let (lock, limit) = (key("k"), Duration::from_secs(30));
    let mut list = backend.list("k", usize::MAX);
    // After each step of the list, the lock with the name of its prefix gets a response.
    let listed = loop {
        if let Some(listed) = (&mut list).now_or_never() {
            break listed;
        }
        let status = tokio::time::timeout(limit, backend.inspect(&lock)).await;
        assert!(status.expect("an answer").unwrap().is_none());
    };
    assert_eq!(listed.unwrap().len(), 20_000);
}

#[tokio::test]
async fn the_losers_of_a_race_are_busy_at_every_isolation_level() {
    let server = PostgresServer::start_with(&["default_transaction_isolation=serializable"]);
    let mut clients = Vec::new();
    // Behind a pooler, the client cannot change the isolation level of its sessions.
    let pooler = lock_testkit::server::PgBouncer::start(&server);
    for _ in 0..3 {
        clients.push(client_of(&server.url()).await);
        clients.push(client_of(&pooler.url()).await);
    }
    for round in 0..30 {
        let (key, owners) = (key(&format!("k{}", round / 2)), [(); 6].map(|()| owner()));
        let racers = || clients.iter().zip(&owners);
        let answers = join_all(racers().map(|(client, me)| attempt(client, &key, me))).await;
        let granted = |it: &_| matches!(it, Attempt::Granted(_));
        assert_eq!(
            answers
                .into_iter()
                .map(Result::unwrap)
                .filter(granted)
                .count(),
            1
        );
        for (client, me) in racers() {
            client.release(&key, me).await.unwrap();
        }
    }
}

/// Before PostgreSQL 17 the queue has 8 GB, so a function of the same name raises its error.
#[tokio::test]
async fn releases_work_while_the_queue_of_messages_is_full() {
    let (server, _) = server_and_client().await;
    server.sql(
        "CREATE FUNCTION public.pg_notify(text, text) RETURNS void LANGUAGE plpgsql
           AS 'BEGIN RAISE program_limit_exceeded; END';
         ALTER ROLE postgres SET search_path = public, pg_catalog",
    );
    let (backend, k) = (client_of(&server.url()).await, key("k"));
    round_trip(&backend).await;
    take(&backend, &k, &owner()).await;
    assert!(backend.force_release(&k).await.unwrap().is_some());
    assert_eq!(server.sql("SELECT count(owner) FROM fencelock"), "0");
}
