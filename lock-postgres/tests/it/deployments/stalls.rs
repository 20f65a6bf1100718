//! A server that blocks commits or the table, and still responds to everything else.

use futures_util::future::join_all;
use lock_core::{ForceRelease as _, LockBackend as _, Locks, Ownership};
use lock_postgres::PostgresBackend;
use lock_testkit::server::{PgBouncer, PostgresServer};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::support::*;

const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// A server whose commits wait for a standby that does not exist. The lock `held` is held.
async fn server_without_its_standby() -> PostgresServer {
    let settings = [
        "synchronous_standby_names=missing",
        "client_min_messages=error",
    ];
    let server = PostgresServer::start_with(&settings);
    let local = server.url() + "?options=-c%20synchronous_commit%3Dlocal";
    take(&client_of(&local).await, &key("held"), &owner()).await;
    server
}

/// Tries five new locks a second, for 20 s, or for a minute with `FENCELOCK_LONG`. The short ttl of
/// the usual run makes connections time out three times as often.
async fn assert_sessions_are_bounded(
    server: &PostgresServer,
    backend: &PostgresBackend,
    most: i64,
) {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    let (ttl, count) = if is_long { (30, 300) } else { (3, 100) };
    let (observer, mut callers) = (connect(&server.url()).await, JoinSet::new());
    let locks = Locks::new(backend.clone()).with_ttl(ttl * SECOND);
    let sessions = "SELECT count(*) - 1 FROM pg_stat_activity \
                    WHERE backend_type = 'client backend' AND state <> 'idle in transaction'";
    for number in 0..count {
        let lock = locks.lock(("order", number));
        callers.spawn(async move { lock.try_acquire().await.unwrap_err() });
        sleep(SECOND / 5).await;
        let sessions: i64 = observer.query_one(sessions, &[]).await.unwrap().get(0);
        assert!(sessions <= most, "{sessions} sessions after {number} locks");
    }
    for error in callers.join_all().await {
        assert!(error.is_retryable() && !error.is_busy(), "{error}");
    }
}

/// Renewals go on connecting while other requests do not, and they have a limit too.
#[tokio::test]
async fn sessions_are_bounded_while_the_renewals_of_many_locks_get_stuck() {
    let (server, backend) = server_and_client().await;
    let (locks, mut guards) = (Locks::new(backend.clone()), Vec::new());
    for seconds in 3..30 {
        let lock = locks.lock(("held", seconds)).with_ttl(seconds * SECOND);
        guards.push(lock.acquire().await.unwrap());
    }
    server.sql("ALTER SYSTEM SET synchronous_standby_names = missing");
    server.sql("SELECT pg_reload_conf()");
    let is_stuck = async || {
        let lock = locks.lock("probe").with_ttl(3 * SECOND);
        drop(lock.try_acquire().await);
        server.sql(&format!("SELECT count(*) {WAITING}")) != "0"
    };
    lock_testkit::eventually("commits wait for the standby", is_stuck).await;
    assert_sessions_are_bounded(&server, &backend, 15).await;
}

async fn outlasts_a_missing_standby(server: &PostgresServer, backend: PostgresBackend) {
    assert_sessions_are_bounded(server, &backend, 12).await;
    server.sql(&format!("SELECT pg_terminate_backend(pid) {WAITING}"));
    let is_served = async || lock(&backend).status().await.is_ok();
    lock_testkit::eventually("the client connects again", is_served).await;
}

async fn outlasts_a_locked_table(server: &PostgresServer, backend: PostgresBackend) {
    round_trip(&backend).await;
    let blocker = connect(&server.url()).await;
    blocker
        .batch_execute("BEGIN; LOCK fencelock")
        .await
        .unwrap();
    assert_sessions_are_bounded(server, &backend, 12).await;
    drop(blocker);
    assert!(lock(&backend).acquire().await.unwrap().is_held());
}

#[tokio::test]
async fn sessions_are_bounded_while_the_standby_is_away() {
    let server = server_without_its_standby().await;
    outlasts_a_missing_standby(&server, client_of(&server.url()).await).await;
}

#[tokio::test]
async fn sessions_behind_a_pooler_are_bounded_while_the_table_is_locked() {
    let (server, _) = server_and_client().await;
    let pooler = PgBouncer::start(&server);
    outlasts_a_locked_table(&server, client_of(&pooler.url()).await).await;
}

#[cfg(feature = "sqlx-0_9")]
#[tokio::test]
async fn sessions_of_sqlx_are_bounded_while_the_table_is_locked() {
    let (server, _) = server_and_client().await;
    let pool = sqlx_0_9::PgPool::connect_lazy(&server.url()).unwrap();
    outlasts_a_locked_table(&server, PostgresBackend::from_sqlx(&pool).unwrap()).await;
}

#[tokio::test]
async fn a_grant_that_waits_for_the_standby_is_no_holder() {
    let server = server_without_its_standby().await;
    let (first, second) = (
        client_of(&server.url()).await,
        client_of(&server.url()).await,
    );
    let (key, owners) = (key("k"), [owner(), owner()]);
    let later = async {
        until(&server, &format!("SELECT count(*) {WAITING}"), "1").await;
        attempt(&second, &key, &owners[1]).await
    };
    tokio::select! {
        answer = attempt(&first, &key, &owners[0]) => panic!("{answer:?}"),
        answer = later => {
            let error = answer.unwrap_err();
            assert_says(&error, "another transaction");
            assert_says(&error, "synchronous standby");
        }
    }
}

#[tokio::test]
async fn a_cancelled_wait_for_the_standby_is_unknown_if_the_server_hides_warnings() {
    let server = server_without_its_standby().await;
    let pooler = PgBouncer::start(&server);
    let cancel = format!("SELECT pg_cancel_backend(pid) {WAITING}");
    for (name, url) in [("direct", server.url()), ("pooled", pooler.url())] {
        let (backend, key, me) = (client_of(&url).await, key(name), owner());
        let (answer, ()) = tokio::join!(attempt(&backend, &key, &me), until(&server, &cancel, "t"));
        assert!(answer.unwrap_err().may_have_been_applied(), "{name}");
    }
}

#[tokio::test]
async fn a_forced_release_ends_while_the_standby_is_away() {
    let server = server_without_its_standby().await;
    let backend = client_of(&server.url()).await;
    let forced = timeout(40 * SECOND, backend.force_release(&key("held"))).await;
    assert!(forced.unwrap().unwrap_err().may_have_been_applied());
    let other = connect(&server.url()).await;
    other
        .batch_execute("SET lock_timeout = '5s'; NOTIFY other")
        .await
        .unwrap();
}

#[tokio::test]
async fn creating_the_table_ends_while_the_standby_is_away() {
    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    let backend = PostgresBackend::connect_lazy(server.url()).unwrap();
    let created = timeout(90 * SECOND, backend.migrate()).await;
    assert!(created.unwrap().unwrap_err().may_have_been_applied());
}

#[cfg(feature = "tls-ring")]
#[tokio::test]
async fn sessions_with_tls_are_bounded_while_the_standby_is_away() {
    let server =
        PostgresServer::start_with_tls(&lock_testkit::server::Authority::new().localhost());
    let backend = client_of(&(server.url() + "?sslmode=prefer")).await;
    assert_eq!(
        server.sql(
            "SELECT bool_or(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
        WHERE application_name = 'fencelock'"
        ),
        "t"
    );
    server.sql("ALTER SYSTEM SET synchronous_standby_names = 'missing'");
    server.sql("SELECT pg_reload_conf()");
    let is_stalled = async || {
        let name = owner().expose().to_owned();
        Locks::new(backend.clone())
            .lock(name)
            .try_acquire()
            .await
            .is_err()
    };
    lock_testkit::eventually("commits wait for the standby", is_stalled).await;
    outlasts_a_missing_standby(&server, backend).await;
}

#[tokio::test]
async fn free_locks_are_granted_where_other_clients_keep_the_serializable_default() {
    let server = PostgresServer::start_with(&["default_transaction_isolation=serializable"]);
    let pooler = PgBouncer::start(&server);
    for backend in [
        client_of(&pooler.url()).await,
        #[cfg(feature = "sqlx-0_9")]
        PostgresBackend::from_sqlx(&sqlx_0_9::PgPool::connect_lazy(&server.url()).unwrap())
            .unwrap(),
    ] {
        let task = async |_| {
            for _ in 0..20 {
                let me = owner();
                let key = key(me.expose());
                take(&backend, &key, &me).await;
                assert_eq!(backend.release(&key, &me).await.unwrap(), Ownership::Held);
            }
        };
        join_all((0..32).map(task)).await;
    }
}
