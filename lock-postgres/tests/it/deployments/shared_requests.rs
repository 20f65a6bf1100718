//! Behind a pooler, calls share a request, and each has a transaction of its own.

use futures_util::future::join_all;
use lock_core::{
    AcquireRequest, Attempt, BackendError, ForceRelease as _, LockBackend as _, Owner,
};
use lock_postgres::PostgresBackend;
use lock_testkit::server::{PgBouncer, PostgresServer};

use super::serial::client_behind_proxy;
use crate::support::*;

const CALLS: usize = 20;

/// Takes a permit of each of the semaphores `0`, `1` and so on, at the same time and over one
/// connection. Returns the results, and how many requests that took.
async fn take_permits(server: &PostgresServer) -> (Vec<Result<Attempt, BackendError>>, usize) {
    let pooler = PgBouncer::start(server);
    let (backend, proxy) = client_behind_proxy(&pooler).await;
    // No other connection opens.
    proxy.set_handshake_time(TTL);
    proxy.set_delay(50 * MS);
    let before = proxy.round_trips();
    let attempts = (0..CALLS).map(async |number| {
        let k = key(&number.to_string());
        let me = owner();
        let request = AcquireRequest::new(&k, &me, TTL).with_at_most(2);
        backend.try_acquire(request).await
    });
    let results = join_all(attempts).await;
    (results, proxy.round_trips() - before)
}

fn is_granted(result: &Result<Attempt, BackendError>) -> bool {
    matches!(result, Ok(Attempt::Granted(_)))
}

#[tokio::test]
async fn calls_share_a_request_but_no_transaction() {
    let (server, _) = server_and_client().await;
    let (results, requests) = take_permits(&server).await;
    assert!(results.iter().all(is_granted), "{results:?}");
    assert!(requests <= CALLS / 2, "{requests} requests");
    let transactions =
        server.sql("SELECT count(DISTINCT xmin::text) FROM fencelock WHERE owner IS NOT NULL");
    assert_eq!(transactions, CALLS.to_string());
}

/// The reply to a request arrives only after all its commits.
#[tokio::test]
async fn few_calls_share_a_request_if_commits_are_slow() {
    let (server, _) = server_and_client().await;
    server.sql(
        "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_sleep(0.2); RETURN NULL; END';
         CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON fencelock INITIALLY DEFERRED
             FOR EACH ROW EXECUTE FUNCTION wait()",
    );
    let (results, requests) = take_permits(&server).await;
    assert!(results.iter().all(is_granted), "{results:?}");
    assert!(requests >= CALLS / 3, "{requests} requests");
}

/// A deferred trigger fails the commit, after the server has sent the rows of the grant.
#[tokio::test]
async fn an_error_in_a_statement_or_at_its_commit_fails_only_that_call() {
    let (server, _) = server_and_client().await;
    server.sql(
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql
             AS $$BEGIN RAISE check_violation USING MESSAGE = TG_NAME; END$$;
         CREATE TRIGGER in_statement AFTER INSERT ON fencelock
             FOR EACH ROW WHEN (NEW.key = '5') EXECUTE FUNCTION fail();
         CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON fencelock INITIALLY DEFERRED
             FOR EACH ROW WHEN (NEW.key = '19') EXECUTE FUNCTION fail()",
    );
    let (mut results, _) = take_permits(&server).await;
    assert_says(&results.remove(19).unwrap_err(), "at_commit");
    assert_says(&results.remove(5).unwrap_err(), "in_statement");
    assert!(results.iter().all(is_granted), "{results:?}");
    assert_eq!(server.sql("SELECT count(owner) FROM fencelock"), "18");
}

#[tokio::test]
async fn the_exception_of_a_trigger_fails_only_that_call() {
    let (server, _) = server_and_client().await;
    server.sql(
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no'; END$$;
         CREATE TRIGGER failing AFTER INSERT ON fencelock
             FOR EACH ROW WHEN (NEW.key IN ('5', '6')) EXECUTE FUNCTION fail()",
    );
    let (mut results, _) = take_permits(&server).await;
    for result in results.drain(5..=6) {
        let error = result.unwrap_err();
        assert!(!error.may_have_been_applied(), "{error}");
    }
    assert!(results.iter().all(is_granted), "{results:?}");
}

#[tokio::test]
async fn locks_work_if_statements_cannot_be_prepared() {
    let (server, _) = server_and_client().await;
    server.sql("DROP EXTENSION plpgsql");
    let pooler = PgBouncer::start(&server);
    round_trip(&client_of(&pooler.url()).await).await;
}

/// Arguments are literals in the request's text, and rows return as text without types.
#[tokio::test]
async fn keys_and_labels_stay_data() {
    let texts = [
        "'; DROP TABLE fencelock; --",
        r"\'); BEGIN; COMMIT; \",
        r"\x41",
        r"\101\\",
        "$do$ $prepare$ $1 :table",
        "\"锁\" ключ 🔒",
        "t",
        "42",
    ];
    for settings in [
        ["standard_conforming_strings=on", "bytea_output=hex"],
        ["standard_conforming_strings=off", "bytea_output=escape"],
    ] {
        let server = PostgresServer::start_with(&settings);
        let direct = client_of(&server.url()).await;
        let pooler = PgBouncer::start(&server);
        let pooled = PostgresBackend::connect(pooler.url()).await.unwrap();
        let checks = texts.map(async |text| {
            let k = key(text);
            let me = Owner::fresh(Some(text)).unwrap();
            take(&pooled, &k, &me).await;
            for backend in [&direct, &pooled] {
                let other = busy(backend, AcquireRequest::new(&k, &owner(), TTL)).await;
                assert_eq!(other.holder.label.as_deref(), Some(text));
                let listed = backend.list(text, 9).await.unwrap();
                assert_eq!(listed[0].0.as_str(), text);
            }
            pooled.release(&k, &me).await.unwrap();
            assert!(direct.inspect(&k).await.unwrap().is_none());
        });
        join_all(checks).await;
    }
}
