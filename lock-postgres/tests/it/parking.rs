//! The parked attempt, which waits in the server for the holder's advisory lock: its bell.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use lock_core::{AcquireRequest, Attempt, LockBackend as _, LockError, LockGuard, Owner, Place};
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::Client;
use lock_testkit::eventually;
use lock_testkit::server::PostgresServer;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::disk::RECORD_COMMITS;
use crate::queue::enter;
use crate::support::*;

const TAKE_BELL: &str =
    "SELECT pg_advisory_lock(hashtextextended(encode(key, 'hex'), token)) FROM fencelock";
/// All but those of listeners.
const ADVISORY_LOCKS: &str =
    "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND classid <> x'66656e63'::int";
const PARKED: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";

/// The sessions of the waiter but the parked one. Its listener is among them.
const IDLE_SESSIONS: &str =
    "FROM pg_stat_activity WHERE application_name = 'waiter' AND state = 'idle'";

/// With a token ahead of the clock, each turn counts as short, also on a slow machine.
const SHORTEN_TURNS: &str = "UPDATE fencelock SET token = 9e15";

/// A holder and a waiter. The waiter's attempt stays parked until the test rings the bell.
struct Parked {
    server: PostgresServer,
    backend: PostgresBackend,
    holder: LockGuard,
    bell: Client,
    /// The network of the waiter.
    proxy: TcpProxy,
    /// The backend of the waiter.
    waiting: PostgresBackend,
    waiter: JoinHandle<Result<LockGuard, LockError>>,
}

impl Parked {
    async fn start() -> Self {
        Self::start_with("SELECT").await
    }

    /// Runs the SQL in `set_up` before the waiter connects.
    async fn start_with(set_up: &str) -> Self {
        Self::start_on(PostgresServer::start(), set_up).await
    }

    async fn start_on(server: PostgresServer, set_up: &str) -> Self {
        let backend = client_of(&server.url()).await;
        server.sql(set_up);
        server.sql(
            "CREATE FUNCTION pg_advisory_xact_lock_shared(int8) RETURNS void SET lock_timeout = 0
               LANGUAGE sql AS 'SELECT pg_catalog.pg_advisory_xact_lock_shared($1)';
             ALTER ROLE postgres SET search_path = public, pg_catalog",
        );
        let (holder, bell) = (
            lock(&backend).acquire().await.unwrap(),
            connect(&server.url()).await,
        );
        bell.batch_execute(TAKE_BELL).await.unwrap();
        let proxy = TcpProxy::start(server.port());
        let url = format!(
            "postgres://postgres@{}/postgres?application_name=waiter",
            proxy.address()
        );
        let waiting = client_of(&url).await;
        let next = lock(&waiting).with_label("parked");
        let waiter = Handle::current().spawn(async move { next.acquire().await });
        eventually(
            "the waiter parks after a wake-up for the key `k`",
            async || {
                server.sql("NOTIFY fencelock, 'af63e64c8601fd8a'");
                server.sql(PARKED) == "1"
            },
        )
        .await;
        // A parked waiter sends no attempt, so its place would end on a slow machine.
        server.sql(
            r#"UPDATE fencelock SET waiters = jsonb_set(waiters, '{0,ends}', '"3000-01-01"')"#,
        );
        Self {
            server,
            backend,
            holder,
            bell,
            proxy,
            waiting,
            waiter,
        }
    }

    /// Leads the waiter's new connections to the returned socket, which never responds.
    fn hang_new_logins(&self) -> TcpListener {
        let nowhere = TcpListener::bind("127.0.0.1:0").unwrap();
        self.proxy.redirect(nowhere.local_addr().unwrap());
        nowhere
    }
}

async fn ring(server: &PostgresServer, bell: Client) {
    drop(bell);
    until(server, ADVISORY_LOCKS, "0").await;
}

#[tokio::test]
async fn a_lost_bell_grants_no_held_lock() {
    let it = Parked::start().await;
    ring(&it.server, it.bell).await;
    let token = it.holder.fencing_token();
    assert_eq!(
        it.backend
            .inspect(&key("k"))
            .await
            .unwrap()
            .unwrap()
            .fencing,
        token
    );
    it.holder.release().await.unwrap();
    assert!(it.waiter.await.unwrap().unwrap().fencing_token() > token);
}

#[tokio::test]
async fn a_crash_just_after_a_parked_grant_costs_its_holder_nothing() {
    // With this delay, the crash undoes a commit that has not waited for the disk.
    let server = PostgresServer::start_with(&["wal_writer_delay=10s"]);
    let mut it = Parked::start_on(server, "ALTER ROLE postgres SET synchronous_commit = off").await;
    let former_token = it.holder.fencing_token();
    it.holder.release().await.unwrap();
    ring(&it.server, it.bell).await;
    let guard = it.waiter.await.unwrap().unwrap();
    it.server.restart();
    let rival = client_of(&it.server.url()).await;
    assert!(lock(&rival).try_acquire().await.unwrap_err().is_busy());
    let holder = rival.inspect(&key("k")).await.unwrap().unwrap();
    assert_eq!(holder.fencing, guard.fencing_token());
    assert!(holder.fencing > former_token);
    eventually("a renewal", async || guard.extend(SECOND).await.is_ok()).await;
    guard.release().await.unwrap();
}

#[tokio::test]
async fn a_parked_grant_waits_for_the_disk_although_synchronous_commit_is_off() {
    let set_up = format!("{RECORD_COMMITS}; ALTER ROLE postgres SET synchronous_commit = off");
    let it = Parked::start_with(&set_up).await;
    it.holder.release().await.unwrap();
    ring(&it.server, it.bell).await;
    let _guard = it.waiter.await.unwrap().unwrap();
    let parked = "SELECT setting FROM commits WHERE statement ~ 'WITH waited'";
    assert_eq!(it.server.sql(parked), "local");
}

#[tokio::test]
async fn a_parked_attempt_does_not_pass_a_checked_transaction() {
    let it = Parked::start().await;
    let mut client = connect(&it.server.url()).await;
    let transaction = it
        .backend
        .begin_checked(&mut client, &it.holder)
        .await
        .unwrap();
    it.holder.release().await.unwrap();
    ring(&it.server, it.bell).await;
    assert_eq!(
        it.server
            .sql("SELECT owner IS NULL FROM fencelock WHERE key = 'k'"),
        "t"
    );
    transaction.commit().await.unwrap();
    assert!(it.waiter.await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn the_grant_of_a_dropped_waiter_is_released() {
    let it = Parked::start().await;
    it.waiter.abort();
    assert!(it.waiter.await.unwrap_err().is_cancelled());
    let token = it.holder.fencing_token().unwrap().get();
    it.holder.release().await.unwrap();
    ring(&it.server, it.bell).await;
    let state = format!("SELECT token > {token}, owner, waiters FROM fencelock WHERE key = 'k'");
    until(&it.server, &state, "t||").await;
}

#[tokio::test]
async fn a_frozen_waiter_blocks_the_lock_for_at_most_its_ttl() {
    let it = Parked::start().await;
    let _nowhere = it.hang_new_logins();
    it.proxy.silence();
    it.holder.release().await.unwrap();
    ring(&it.server, it.bell).await;
    let holder = it.backend.inspect(&key("k")).await.unwrap().unwrap();
    assert_eq!(holder.label.as_deref(), Some("parked"));
    assert!(holder.remaining.unwrap() <= TTL);
    it.server.sql("UPDATE fencelock SET ends = now()");
    assert!(Some(take(&it.backend, &key("k"), &owner()).await) > holder.fencing);
}

#[tokio::test]
async fn a_killed_waiter_is_not_granted_the_lock() {
    let it = Parked::start().await;
    let _nowhere = it.hang_new_logins();
    it.proxy.cut();
    until(&it.server, &format!("SELECT count(*) {IDLE_SESSIONS}"), "0").await;
    assert_eq!(it.server.sql(PARKED), "1");
    let token = it.holder.fencing_token().unwrap().get();
    it.holder.release().await.unwrap();
    ring(&it.server, it.bell).await;
    let state = "SELECT token, owner FROM fencelock WHERE key = 'k'";
    assert_eq!(it.server.sql(state), format!("{token}|"));
}

#[tokio::test]
async fn a_parked_waiter_that_loses_its_listener_is_served_and_parks_no_more() {
    let it = Parked::start().await;
    let _nowhere = it.hang_new_logins();
    it.server
        .sql(&format!("SELECT pg_terminate_backend(pid) {IDLE_SESSIONS}"));
    until(&it.server, &format!("SELECT count(*) {IDLE_SESSIONS}"), "0").await;
    it.holder.release().await.unwrap();
    ring(&it.server, it.bell).await;
    let guard = it.waiter.await.unwrap().unwrap();

    // A parked attempt would wait for this bell without a time limit.
    let bell = connect(&it.server.url()).await;
    bell.batch_execute(TAKE_BELL).await.unwrap();
    // The first attempt enters the queue.
    for _ in 0..2 {
        assert!(!is_granted(&it.waiting, &owner(), &Place::new("1")).await);
    }
    assert!(guard.is_held());
}

#[tokio::test]
async fn a_restart_costs_neither_the_holder_its_lock_nor_the_waiter_its_turn() {
    let mut it = Parked::start().await;
    it.server.restart();
    let token = it.holder.fencing_token();
    eventually("the holder has its lock", async || {
        matches!(it.backend.inspect(&key("k")).await, Ok(Some(holder)) if holder.fencing == token)
    }).await;
    assert!(!it.waiter.is_finished());
    drop(it.holder);
    assert!(it.waiter.await.unwrap().unwrap().fencing_token() > token);
}

/// Sends the attempt that follows a wake-up.
async fn is_granted(backend: &PostgresBackend, me: &Owner, place: &Place) -> bool {
    let key = key("k");
    let mut request = AcquireRequest::new(&key, me, TTL).with_place(Some(place));
    (request.park_for, request.max_silence) = (Some(50 * MS), TTL);
    let answer = timeout(60 * SECOND, backend.try_acquire(request)).await;
    matches!(answer.unwrap().unwrap(), Attempt::Granted(_))
}

/// Lets `backend` take the lock `k` as the first of two waiters. Returns its owner, and the wait
/// for the wake-up of the second one.
async fn take_in_turn(
    server: &PostgresServer,
    backend: &PostgresBackend,
) -> (Owner, Box<dyn lock_core::Wakeup>) {
    let (k, holder, me) = (key("k"), owner(), owner());
    take(backend, &k, &holder).await;
    server.sql(SHORTEN_TURNS);
    let ((first, _first), (second, wakeup)) =
        (enter(backend, &k, 1).await, enter(backend, &k, 1).await);
    backend.release(&k, &holder).await.unwrap();
    assert!(!is_granted(backend, &me, &second).await, "it has overtaken");
    assert!(is_granted(backend, &me, &first).await);
    (me, wakeup)
}

#[tokio::test]
async fn a_new_holder_calls_the_next_waiter_and_gives_its_bell_up_in_a_long_hold() {
    let (server, backend) = server_and_client().await;
    let (me, mut next) = take_in_turn(&server, &backend).await;
    timeout(60 * SECOND, next.notified()).await.unwrap();
    until(&server, ADVISORY_LOCKS, "0").await;
    backend.release(&key("k"), &me).await.unwrap();
    timeout(60 * SECOND, next.notified()).await.unwrap();
}

#[tokio::test]
async fn the_wait_for_the_bell_of_a_frozen_holder_ends() {
    let (server, backend) = server_and_client().await;
    let (k, holder, bell) = (key("k"), owner(), connect(&server.url()).await);
    take(&backend, &k, &holder).await;
    bell.batch_execute(TAKE_BELL).await.unwrap();
    let (place, _wakeup) = enter(&backend, &k, 1).await;
    assert!(!is_granted(&backend, &owner(), &place).await);
    backend.release(&k, &holder).await.unwrap();
    assert!(is_granted(&backend, &owner(), &place).await);
}

#[tokio::test]
async fn a_listener_without_the_permission_for_its_advisory_lock_wakes_and_parks_nothing() {
    let (server, _) = server_and_client().await;
    server.sql(
        "CREATE USER app; REVOKE ALL ON FUNCTION pg_try_advisory_lock_shared(int8) FROM public",
    );
    let backend = client_of(&server.url()).await;
    let backend = backend
        .with_listener(server.url_for("app", "postgres"))
        .unwrap();
    let (me, mut next) = take_in_turn(&server, &backend).await;
    let advisory_locks = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'";
    assert_eq!(server.sql(advisory_locks), "0");
    backend.release(&key("k"), &me).await.unwrap();
    timeout(60 * SECOND, next.notified()).await.unwrap();
}

#[tokio::test]
async fn a_user_that_loses_the_permission_for_advisory_locks_is_served() {
    let (server, _) = server_and_client().await;
    server.sql("CREATE USER app; GRANT ALL ON fencelock TO app");
    let login = async || {
        PostgresBackend::connect(server.url_for("app", "postgres"))
            .await
            .unwrap()
    };
    let before = login().await;
    server.sql("REVOKE ALL ON FUNCTION pg_advisory_xact_lock_shared(int8) FROM public");
    for backend in [before, login().await] {
        take_in_turn(&server, &backend).await;
        assert_eq!(server.sql(ADVISORY_LOCKS), "0");
        server.sql("DELETE FROM fencelock");
    }
}

#[tokio::test]
async fn the_application_keeps_its_advisory_lock_behind_a_pooler() {
    let (server, _) = server_and_client().await;
    let pooler = lock_testkit::server::PgBouncer::start(&server);
    let backend = client_of(&pooler.url()).await;
    let client = connect(&pooler.url()).await;
    let advisory_lock = client.batch_execute("SELECT pg_advisory_lock(7)");
    advisory_lock.await.unwrap();
    let backend = backend.with_listener(server.url()).unwrap();
    let (me, _next) = take_in_turn(&server, &backend).await;
    backend.release(&key("k"), &me).await.unwrap();
    assert_eq!(
        server.sql(
            "SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND classid <> x'66656e63'::int"
        ),
        "7"
    );
}

#[tokio::test]
async fn maintenance_finishes_beside_waiters_that_take_turns() {
    let (server, backend) = server_and_client().await;
    lock(&backend).run(async |_| ()).await.unwrap();
    server.sql(&format!("{SHORTEN_TURNS}; CREATE TABLE other (n int)"));
    let (turns, mut waiters) = (Arc::new(AtomicU32::new(0)), JoinSet::new());
    for _ in 0..4 {
        let (lock, turns) = (lock(&client_of(&server.url()).await), Arc::clone(&turns));
        waiters.spawn(async move {
            loop {
                let (_guard, before) = (lock.acquire().await.unwrap(), turns.load(SeqCst));
                sleep(5 * MS).await;
                assert_eq!(turns.fetch_add(1, SeqCst), before, "two holders");
            }
        });
    }
    let client = connect(&server.url()).await;
    for statement in ["VACUUM fencelock", "CREATE INDEX CONCURRENTLY ON other (n)"] {
        let before = turns.load(SeqCst);
        eventually("the lock is busy", async || {
            turns.load(SeqCst) > before + 20
        })
        .await;
        timeout(TTL, client.batch_execute(statement))
            .await
            .unwrap()
            .unwrap();
    }
    assert!(waiters.try_join_next().is_none());
}
