//! The check of a lock in a transaction of the application.

use std::assert_matches;

use lock_core::{AcquireRequest, Attempt, ForceRelease as _, LockBackend as _, Ownership};
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::error::SqlState;
use lock_postgres::tokio_postgres::{Client, Error, IsolationLevel, Transaction};

use crate::support::*;

/// Runs the check as the documentation says.
async fn check(transaction: &Transaction<'_>, name: &str, token: u64) -> Result<u64, Error> {
    let (key, token) = (name.as_bytes(), i64::try_from(token).unwrap());
    transaction
        .execute(PostgresBackend::CHECK, &[&key, &token])
        .await
}

#[tokio::test]
async fn the_next_holder_waits_for_a_transaction_that_has_checked_the_lock() {
    let (server, backend) = server_and_client().await;
    let (key, me, next) = (key("k"), owner(), owner());
    let token = take(&backend, &key, &me).await.get();
    let mut client = connect(&server.url()).await;
    let transaction = client.transaction().await.unwrap();
    check(&transaction, "k", token).await.unwrap();

    // Renewals and releases go on meanwhile.
    let renewed = renew(&backend, &[&key], &me).await;
    assert_matches!(renewed[..], [Ok(Ownership::Held)], "{renewed:?}");
    assert_eq!(backend.release(&key, &me).await.unwrap(), Ownership::Held);
    for _ in 0..3 {
        let answer = attempt(&backend, &key, &next).await.unwrap();
        assert_matches!(&answer, Attempt::Busy(busy) if busy.recheck.is_some());
    }
    // A lock with another key does not wait.
    take(&backend, &self::key("other"), &me).await;
    transaction.commit().await.unwrap();
    assert!(take(&backend, &key, &next).await.get() > token);
}

#[tokio::test]
async fn the_check_fails_once_the_lock_is_lost() {
    let (server, backend) = server_and_client().await;
    let (key, me) = (key("k"), owner());
    let mut client = connect(&server.url()).await;
    let fails = async |client: &mut Client, token| {
        let transaction = client.transaction().await.unwrap();
        let error = check(&transaction, "k", token).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::INVALID_TEXT_REPRESENTATION));
        let error = error.as_db_error().unwrap().message().to_owned();
        assert!(error.contains("the lock is not held any more"), "{error}");
    };
    fails(&mut client, 1).await;
    let token = take(&backend, &key, &me).await.get();
    backend.release(&key, &me).await.unwrap();
    fails(&mut client, token).await;
    let newer = take(&backend, &key, &owner()).await.get();
    fails(&mut client, token).await;
    server.sql("UPDATE fencelock SET ends = clock_timestamp()");
    fails(&mut client, newer).await;
}

#[tokio::test]
async fn a_write_after_the_check_is_undone_with_it() {
    let (server, backend) = server_and_client().await;
    server.sql("CREATE TABLE account (balance bigint); INSERT INTO account VALUES (0)");
    let token = take(&backend, &key("k"), &owner()).await.get();
    let mut client = connect(&server.url()).await;
    for (token, balance) in [(token, "1"), (token - 1, "1"), (token, "2")] {
        let transaction = client.transaction().await.unwrap();
        let deposit = "UPDATE account SET balance = balance + 1";
        transaction.execute(deposit, &[]).await.unwrap();
        if check(&transaction, "k", token).await.is_ok() {
            transaction.commit().await.unwrap();
        } else {
            transaction.rollback().await.unwrap();
        }
        assert_eq!(server.sql("SELECT balance FROM account"), balance);
    }
}

#[tokio::test]
async fn neither_a_hand_over_nor_force_makes_a_new_holder_during_the_transaction() {
    let (server, backend) = server_and_client().await;
    let (key, me, next) = (key("k"), owner(), owner());
    let token = take(&backend, &key, &me).await.get();
    let mut client = connect(&server.url()).await;
    let transaction = client.transaction().await.unwrap();
    check(&transaction, "k", token).await.unwrap();
    let hand_over = AcquireRequest::new(&key, &next, TTL).with_from(Some(&me));
    let error = backend.try_acquire(hand_over).await.unwrap_err();
    assert!(!error.may_have_been_applied(), "{error}");
    assert!(backend.force_release(&key).await.unwrap().is_some());
    let answer = attempt(&backend, &key, &next).await.unwrap();
    assert_matches!(answer, Attempt::Busy(_));
    transaction.commit().await.unwrap();
    assert!(take(&backend, &key, &next).await.get() > token);
}

#[tokio::test]
async fn a_snapshot_from_before_the_next_grant_does_not_pass_the_check() {
    let (server, backend) = server_and_client().await;
    let mut client = connect(&server.url()).await;
    for (name, level, at_most) in [
        ("a", IsolationLevel::RepeatableRead, 1),
        ("c", IsolationLevel::RepeatableRead, 2),
        ("b", IsolationLevel::Serializable, 1),
    ] {
        let (key, me) = (key(name), owner());
        let token = take(&backend, &key, &me).await.get();
        let transaction = client.build_transaction().isolation_level(level);
        let transaction = transaction.start().await.unwrap();
        transaction.batch_execute("SELECT 1").await.unwrap();
        backend.release(&key, &me).await.unwrap();
        // The statement for batches grants a limit of 1, and the general one all others.
        let next = owner();
        let next = AcquireRequest::new(&key, &next, TTL).with_at_most(at_most);
        assert_matches!(backend.try_acquire(next).await, Ok(Attempt::Granted(_)));
        let error = check(&transaction, name, token).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
    }
}
