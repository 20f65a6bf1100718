//! Through a pooler, with sqlx, and with TLS.

mod eager_pooler;
mod foreign_replies;
mod routing_pooler;
mod serial;
mod shared_requests;
mod shared_sessions;
mod stalls;
#[cfg(feature = "tls-ring")]
mod tls;
mod wire;

#[cfg(feature = "sqlx-0_8")]
#[path = "."]
mod sqlx_0_8 {
    use ::sqlx_0_8 as sqlx;

    #[path = "sqlx.rs"]
    mod tests;
}

#[cfg(feature = "sqlx-0_9")]
#[path = "."]
mod sqlx_0_9 {
    use ::sqlx_0_9 as sqlx;

    #[path = "sqlx.rs"]
    #[allow(clippy::duplicate_mod, reason = "it gets another version of sqlx")]
    mod tests;
}

use std::time::Duration;

use lock_core::{BackendErrorKind, ForceRelease as _, LockBackend as _, LockGuard, Locks};
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::error::SqlState;
use lock_postgres::tokio_postgres::types::Type;
use lock_testkit::server::{PgBouncer, PostgresServer};

use crate::support::*;

#[tokio::test]
async fn no_session_of_a_pooler_listens_and_its_waiters_are_served() {
    let (server, holder) = server_and_client().await;
    let pooler = PgBouncer::start(&server);
    let (backend, k, me) = (client_of(&pooler.url()).await, key("k"), owner());
    take(&holder, &k, &me).await;
    let refused = backend.wakeups().unwrap().subscribe(&k, None).await;
    assert_says(&refused.unwrap_err(), "with_listener");
    let listening = "SELECT FROM pg_listening_channels()";
    let other = connect(&pooler.url()).await;
    assert!(other.query_typed(listening, &[]).await.unwrap().is_empty());
    let waiter = lock(&backend);
    let (next, released) = tokio::join!(waiter.acquire(), holder.release(&k, &me));
    assert!(next.unwrap().is_held() && released.is_ok());
}

#[tokio::test]
async fn the_sessions_of_a_pooler_get_named_statements_and_no_numbered_ones() {
    let (server, _) = server_and_client().await;
    let pooler = PgBouncer::start(&server);
    let (backend, other) = (client_of(&pooler.url()).await, connect(&pooler.url()).await);
    for _ in 0..2 {
        round_trip(&backend).await;
        let prepared = "SELECT bool_and(from_sql) FROM pg_prepared_statements";
        let prepared = other.query_typed(prepared, &[]).await.unwrap();
        assert_eq!(prepared[0].get::<_, Option<bool>>(0), Some(true));
        other.batch_execute("DEALLOCATE ALL").await.unwrap();
    }
}

#[tokio::test]
async fn a_login_that_a_pooler_refuses_is_permanent() {
    let server = unmigrated_server();
    let pooler = PgBouncer::start_with_password(&server, "right");
    let url = |password| {
        pooler
            .url()
            .replace("postgres@", &format!("postgres:{password}@"))
    };
    round_trip(&client_of(&url("right")).await).await;
    let error = PostgresBackend::connect(url("wrong")).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
}

#[tokio::test]
async fn a_lost_lock_or_a_semaphore_fails_the_check_statement_and_nothing_is_committed() {
    let (server, backend) = server_and_client().await;
    server.sql("CREATE TABLE account AS SELECT 0 AS balance");
    let pooler = PgBouncer::start(&server);
    let locks = Locks::new(backend.clone()).with_ttl(TTL);
    for (url, balance) in [(server.url(), "2"), (pooler.url(), "4")] {
        // Ignores the statement's row, and commits even after its error.
        let deposit = async |guard: &LockGuard| {
            let check = backend.check_statement(guard).unwrap();
            let mut client = connect(&url).await;
            let transaction = client.transaction().await.unwrap();
            let update = "UPDATE account SET balance = balance + 1";
            transaction.batch_execute(update).await.unwrap();
            let checked = transaction.query_typed(check.sql(), &[]).await;
            transaction.commit().await.unwrap();
            checked.map(drop)
        };
        let assert_fails = async |guard: &LockGuard, expected: &str| {
            let error = deposit(guard).await.unwrap_err();
            assert_eq!(error.code(), Some(&SqlState::INVALID_TEXT_REPRESENTATION));
            let message = error.as_db_error().unwrap().message();
            assert!(message.contains(expected), "{message}");
        };
        let lock = locks.lock(format!("'é\0{balance}"));
        let guard = lock.acquire().await.unwrap();
        deposit(&guard).await.unwrap();
        backend.force_release(guard.key()).await.unwrap();
        assert_fails(&guard, "the lock is lost").await;
        let rival = Locks::new(backend.clone()).with_ttl(TTL);
        let reader = rival.lock(guard.key().as_str()).shared();
        let reader = reader.acquire().await.unwrap();
        assert_fails(&guard, "the lock is lost").await;
        deposit(&reader).await.unwrap();
        let semaphore = locks.lock(("semaphore", balance)).permits(2);
        let permit = semaphore.acquire().await.unwrap();
        assert_fails(&permit, "a semaphore cannot be checked").await;
        assert_eq!(server.sql("SELECT balance FROM account"), balance);
    }
}

#[tokio::test]
async fn a_transaction_checks_its_lock_through_a_pooler() {
    let server = PostgresServer::start();
    let pooler = PgBouncer::start(&server);
    let backend = client_of(&pooler.url()).await;
    let token = take(&backend, &key("k"), &owner()).await.get();
    let (key, token) = (b"k".as_slice(), i64::try_from(token).unwrap());
    let mut client = connect(&pooler.url()).await;
    for (token, is_held) in [(token, true), (token - 1, false)] {
        let transaction = client.transaction().await.unwrap();
        let checked = transaction
            .query_typed(
                PostgresBackend::CHECK,
                &[(&key, Type::BYTEA), (&token, Type::INT8)],
            )
            .await;
        assert_eq!(checked.is_ok(), is_held, "{checked:?}");
    }
}

/// A client for a test that counts or replaces the requests to its own server. With a recovery
/// pause, inspections would come between them.
async fn unpaused_client_of(url: &str) -> PostgresBackend {
    let builder = PostgresBackend::builder(url).with_recovery_pause(Duration::ZERO);
    let backend = builder.connect().await.unwrap();
    backend.create_table().await.unwrap();
    backend
}
