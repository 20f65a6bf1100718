//! A backend from a pool of sqlx. This file is compiled once for each version.

use std::assert_matches;
use std::time::Duration;

use lock_core::{
    BackendErrorKind, ForceRelease as _, LockBackend as _, LockError, Locks, Ownership, Renew,
    RenewRequest,
};
use lock_postgres::PostgresBackend;
use lock_testkit::server::{PgBouncer, PostgresServer};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::task::JoinSet;

use super::sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use super::sqlx::{Executor as _, PgPool};
use crate::support::*;

fn pool(url: &str) -> PgPool {
    // sqlx sends a setting that PgBouncer rejects.
    let options = url
        .parse::<PgConnectOptions>()
        .unwrap()
        .extra_float_digits(None);
    PgPoolOptions::new().connect_lazy_with(options)
}

#[tokio::test]
async fn locks_work_with_the_hook_of_a_pool_that_is_exhausted() {
    let server = PostgresServer::start();
    server.sql("CREATE SCHEMA locks");
    let options = PgPoolOptions::new()
        .max_connections(1)
        .after_connect(|connection, _| {
            Box::pin(async {
                connection
                    .execute("SET search_path = locks")
                    .await
                    .map(drop)
            })
        });
    let pool = options.connect(&server.url()).await.unwrap();
    let _only = pool.acquire().await.unwrap();
    let backend = PostgresBackend::from_sqlx(&pool).unwrap();
    backend.migrate().await.unwrap();
    round_trip(&backend).await;
    let locks = "SELECT count(*) FROM locks.fencelock WHERE key NOT LIKE '%:fencelock:recovery'";
    assert_eq!(server.sql(locks), "1");
    backend
        .wakeups()
        .unwrap()
        .subscribe(&key("k"), None)
        .await
        .unwrap();
}

#[tokio::test]
async fn the_hook_of_a_pool_applies_with_a_name_that_the_server_would_change() {
    let server = PostgresServer::start();
    server.sql("CREATE SCHEMA locks");
    let hooked = PgPoolOptions::new().after_connect(|connection, _| {
        Box::pin(async {
            connection
                .execute("SET search_path = locks")
                .await
                .map(drop)
        })
    });
    for name in ["büro".to_owned(), "n".repeat(70)] {
        let options: PgConnectOptions = server.url().parse().unwrap();
        let pool = hooked
            .clone()
            .connect_lazy_with(options.application_name(&name));
        let backend = PostgresBackend::from_sqlx(&pool).unwrap();
        backend.migrate().await.unwrap();
        assert_eq!(server.sql("SELECT to_regclass('public.fencelock')"), "");
    }
}

#[tokio::test]
async fn the_settings_of_another_client_of_a_pooler_are_ignored() {
    let (server, direct) = server_and_client().await;
    server.sql("CREATE SCHEMA tenant; CREATE ROLE visitor");
    take(&direct, &key("k"), &owner()).await;
    let pooler = PgBouncer::start_with_one_session(&server);
    let neighbour = connect(&pooler.url()).await;
    let settings =
        "SET search_path = tenant; SET ROLE visitor; SET default_transaction_read_only = on";
    neighbour.batch_execute(settings).await.unwrap();
    let backend = PostgresBackend::from_sqlx(&pool(&pooler.url())).unwrap();
    backend.migrate().await.unwrap();
    assert!(backend.inspect(&key("k")).await.unwrap().is_some());
    round_trip(&backend).await;
}

#[tokio::test]
async fn new_connections_have_the_present_options_of_the_pool() {
    let server = unmigrated_server();
    server.set_password("app", "new");
    let pool = pool(&server.url_for("app:old", "postgres"));
    let backend = PostgresBackend::from_sqlx(&pool).unwrap();
    let error = backend.inspect(&key("k")).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    pool.set_connect_options((*pool.connect_options()).clone().password("new"));
    round_trip(&backend).await;
    drop(backend);
    until(
        &server,
        "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'",
        "0",
    )
    .await;
}

/// Otherwise a client with a short timeout never gets past the first use of a statement.
#[tokio::test]
async fn the_first_attempt_and_release_of_a_connection_take_one_round_trip_each() {
    let (server, _) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    let url = format!("postgres://postgres@{}/postgres", proxy.address());
    let with_defaults = || PostgresBackend::from_sqlx(&pool(&url)).unwrap();
    let without_pause = with_defaults().with_recovery_pause(Duration::ZERO);
    // With a recovery pause, the first attempt of a connection also inspects the server.
    for (backend, round_trips) in [(without_pause, 2), (with_defaults(), 3)] {
        let (k, me) = (key("k"), owner());
        backend.inspect(&k).await.unwrap();
        let before = proxy.round_trips();
        take(&backend, &k, &me).await;
        backend.release(&k, &me).await.unwrap();
        assert_eq!(proxy.round_trips() - before, round_trips);
    }
}

#[tokio::test]
async fn concurrent_renewals_get_their_own_answers() {
    let (server, _) = server_and_client().await;
    let backend = PostgresBackend::from_sqlx(&pool(&server.url())).unwrap();
    let me = owner();
    take(&backend, &key("mine"), &me).await;
    take(&backend, &key("theirs"), &owner()).await;
    let rows = [
        ("mine", Ownership::Held),
        ("theirs", Ownership::Taken),
        ("free", Ownership::Absent),
    ];
    let mut callers = JoinSet::new();
    for caller in 0..30 {
        let own = rows.into_iter().cycle().skip(caller).take(1 + caller % 4);
        let (keys, expected): (Vec<_>, Vec<_>) = own.map(|(name, it)| (key(name), it)).unzip();
        let (backend, me) = (backend.clone(), me.clone());
        callers.spawn(async move {
            let request = |key| RenewRequest::new(key, &me, TTL, Renew::AtLeast);
            let answers = backend
                .renew(&Vec::from_iter(keys.iter().map(request)))
                .await;
            assert_eq!(
                Vec::from_iter(answers.into_iter().map(Result::unwrap)),
                expected
            );
        });
    }
    callers.join_all().await;
}

#[tokio::test]
async fn locks_work_after_the_first_attempt_of_a_connection_was_dropped() {
    let (server, _) = server_and_client().await;
    let backend = PostgresBackend::from_sqlx(&pool(&server.url())).unwrap();
    let (dropped, me) = (key("dropped"), owner());
    backend.inspect(&dropped).await.unwrap();
    // The attempt waits behind this request, and so is not sent.
    server.pause();
    let mut earlier = backend.inspect(&dropped);
    tokio::select! {
        biased;
        _ = &mut earlier => panic!("a paused server has answered"),
        _ = attempt(&backend, &dropped, &me) => panic!("a paused server has answered"),
        () = std::future::ready(()) => {}
    }
    server.resume();
    earlier.await.unwrap();
    round_trip(&backend).await;
    assert!(backend.inspect(&dropped).await.unwrap().is_none());
}

#[tokio::test]
async fn ten_first_callers_get_their_locks_with_the_default_timeout_at_400_ms() {
    let (server, _) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(200 * MS);
    let url = format!("postgres://postgres@{}/postgres", proxy.address());
    let locks = Locks::new(PostgresBackend::from_sqlx(&pool(&url)).unwrap()).with_wait(TTL);
    let mut callers = JoinSet::new();
    for name in 0..10 {
        let lock = locks.lock(format!("k{name}"));
        callers.spawn(async move { lock.acquire().await });
    }
    for guard in callers.join_all().await {
        guard.unwrap().check().unwrap();
    }
}

#[tokio::test]
async fn locks_work_on_a_session_of_a_pooler_that_an_earlier_client_has_used() {
    let (server, _) = server_and_client().await;
    let pooler = PgBouncer::start(&server);
    for _ in 0..3 {
        round_trip(&PostgresBackend::from_sqlx(&pool(&pooler.url())).unwrap()).await;
    }
}

#[tokio::test]
async fn the_check_statement_fails_once_the_lock_is_lost() {
    let (server, backend) = server_and_client().await;
    let pooler = PgBouncer::start(&server);
    for url in [server.url(), pooler.url()] {
        let guard = lock(&backend).acquire().await.unwrap();
        // sqlx 0.9 accepts a plain string only if it is static.
        let check = backend.check_statement(&guard).unwrap();
        let sql: &'static str = check.sql().to_owned().leak();
        let pool = pool(&url);
        let mut transaction = pool.begin().await.unwrap();
        transaction.execute(sql).await.unwrap();
        transaction.commit().await.unwrap();
        backend.force_release(guard.key()).await.unwrap();
        let mut transaction = pool.begin().await.unwrap();
        let error = transaction.execute(sql).await.unwrap_err();
        assert!(error.to_string().contains("the lock is lost"), "{error}");
    }
}

#[tokio::test]
async fn a_checked_transaction_commits_only_under_its_lock() {
    let (server, _) = server_and_client().await;
    server.sql("CREATE TABLE account AS SELECT 0 AS balance");
    let pooler = PgBouncer::start(&server);
    for (url, balance) in [(server.url(), "1"), (pooler.url(), "2")] {
        let pool = pool(&url);
        let backend = PostgresBackend::from_sqlx(&pool).unwrap();
        let guard = lock(&backend).acquire().await.unwrap();
        let mut transaction = backend.begin_checked(&pool, &guard).await.unwrap();
        transaction
            .execute("UPDATE account SET balance = balance + 1")
            .await
            .unwrap();
        backend.force_release(guard.key()).await.unwrap();
        assert!(lock(&backend).try_acquire().await.unwrap_err().is_busy());
        transaction.commit().await.unwrap();
        let error = backend.begin_checked(&pool, &guard).await.unwrap_err();
        assert_matches!(error, LockError::Lost { .. });
        assert_eq!(server.sql("SELECT balance FROM account"), balance);
        let listens = backend
            .wakeups()
            .unwrap()
            .subscribe(guard.key(), None)
            .await;
        assert_eq!(listens.is_ok(), url == server.url());
    }
}

#[tokio::test]
async fn sqlx_reads_escaped_bytes() {
    let server = PostgresServer::start_with(&["bytea_output=escape"]);
    client_of(&server.url()).await;
    let backend = PostgresBackend::from_sqlx(&pool(&server.url())).unwrap();
    let key = key("\\x41 ü");
    take(&backend, &key, &owner()).await;
    assert_eq!(backend.list("", 9).await.unwrap()[0].0, key);
}
