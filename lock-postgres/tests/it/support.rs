//! Shared steps of the tests.

use std::assert_matches;
use std::fmt::Display;
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, BackendError, Busy, DistributedLock, FencingToken, ForceRelease as _,
    LockBackend, LockKey, Locks, Owner, Ownership, Renew, RenewRequest,
};
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::{self, Client, NoTls};
use lock_testkit::server::PostgresServer;
use tokio::runtime::Handle;

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Longer than a test takes.
pub(crate) const TTL: Duration = Duration::from_secs(300);

/// A server, and a client of it. The table is there.
pub(crate) async fn server_and_client() -> (PostgresServer, PostgresBackend) {
    let server = PostgresServer::start();
    let backend = client_of(&server.url()).await;
    (server, backend)
}

pub(crate) async fn client_of(url: &str) -> PostgresBackend {
    let backend = PostgresBackend::connect(url).await.unwrap();
    backend.create_table().await.unwrap();
    backend
}

/// A connection as the application has it.
pub(crate) async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    Handle::current().spawn(connection);
    client
}

pub(crate) fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

pub(crate) fn owner() -> Owner {
    Owner::fresh(Some("tester")).unwrap()
}

pub(crate) async fn attempt(
    backend: &PostgresBackend,
    key: &LockKey,
    owner: &Owner,
) -> Result<Attempt, BackendError> {
    let request = AcquireRequest::new(key, owner, TTL);
    backend.try_acquire(request).await
}

/// Takes a lock that is free.
pub(crate) async fn take(backend: &PostgresBackend, key: &LockKey, owner: &Owner) -> FencingToken {
    match attempt(backend, key, owner).await.unwrap() {
        Attempt::Granted(grant) => grant.fencing.unwrap().first(),
        Attempt::Busy(busy) => panic!("busy: {}", busy.holder),
    }
}

pub(crate) async fn renew(
    backend: &PostgresBackend,
    keys: &[&LockKey],
    owner: &Owner,
) -> Vec<Result<Ownership, BackendError>> {
    let renewals = keys
        .iter()
        .map(|key| RenewRequest::new(key, owner, TTL, Renew::AtLeast));
    backend.renew(&renewals.collect::<Vec<_>>()).await
}

/// A lock is taken, busy, renewed and released.
pub(crate) async fn round_trip(backend: &PostgresBackend) {
    let (key, me) = (key("round trip"), owner());
    take(backend, &key, &me).await;
    let Ok(Attempt::Busy(busy)) = attempt(backend, &key, &owner()).await else {
        panic!("granted twice");
    };
    assert_eq!(busy.holder.label.as_deref(), Some("tester"));
    assert_eq!(busy.holder.id, Some(Owner::id_of(me.expose())));
    let renewed = renew(backend, &[&key], &me).await;
    assert_matches!(renewed[..], [Ok(Ownership::Held)], "{renewed:?}");
    assert_eq!(backend.release(&key, &me).await.unwrap(), Ownership::Held);
}

/// A server with the table as it is without the migration.
pub(crate) fn unmigrated_server() -> PostgresServer {
    let server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    server
}

/// The lock `k`, with times that a busy machine does not reach.
pub(crate) fn lock(backend: &PostgresBackend) -> DistributedLock {
    let lock = Locks::new(backend.clone()).lock("k").with_ttl(TTL);
    lock.with_op_timeout(30 * SECOND).with_wait(TTL)
}

/// The details of an attempt that must be busy.
pub(crate) async fn busy(backend: &PostgresBackend, request: AcquireRequest<'_>) -> Busy {
    match backend.try_acquire(request).await.unwrap() {
        Attempt::Busy(busy) => busy,
        Attempt::Granted(_) => panic!("granted"),
    }
}

/// Waits until a statement prints `expected`.
pub(crate) async fn until(server: &PostgresServer, statement: &str, expected: &str) {
    let what = format!("`{statement}` prints {expected:?}");
    lock_testkit::eventually(&what, async || server.sql(statement) == expected).await;
}

#[track_caller]
pub(crate) fn assert_says(error: &impl Display, part: &str) {
    assert!(error.to_string().contains(part), "{error}");
}

pub(crate) fn url(user: &str, ports: &[u16]) -> String {
    let hosts = ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let hosts = hosts.collect::<Vec<_>>().join(",");
    format!("postgres://{user}@{hosts}/postgres")
}

/// Asserts that `fencelock check` reports the error of an attempt.
pub(crate) async fn assert_check_fails_with(backend: &PostgresBackend, error: &BackendError) {
    let findings = backend.diagnose(&key("k")).await;
    let failure = findings.iter().find(|finding| finding.is_failure());
    let failure = failure.expect("the check passes");
    assert_eq!(failure.text, error.summary().to_string());
    assert_eq!(failure.advice.as_deref(), error.advice());
}
