//! What the marker costs, and what happens if it cannot be written.

use std::env::{current_exe, var_os};
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::force::Verdict;
use lock_core::{BackendErrorKind, ForceRelease as _, LockBackend as _};
use lock_testkit::server::{PgBouncer, PostgresServer};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::sleep;

use super::{client, finding};
use crate::support::*;

/// Runs the PL/pgSQL statement `action` in each inspection.
fn on_inspection(server: &PostgresServer, action: &str) {
    server.sql(&format!(
        "CREATE OR REPLACE FUNCTION act() RETURNS trigger LANGUAGE plpgsql
           AS $$ BEGIN {action}; RETURN NEW; END $$;
         DROP TRIGGER IF EXISTS acting ON fencelock;
         CREATE TRIGGER acting BEFORE INSERT ON fencelock FOR EACH ROW
           WHEN (NEW.key LIKE '%:recovery') EXECUTE FUNCTION act()"
    ));
}

#[tokio::test]
async fn each_connection_costs_one_request_and_an_idle_client_sends_nothing() {
    let server = unmigrated_server();
    server.sql("CREATE TABLE inspections ()");
    on_inspection(&server, "INSERT INTO inspections DEFAULT VALUES");
    let count = "SELECT count(*) FROM inspections";
    let proxy = TcpProxy::start(server.port());
    let url = url("postgres", &[proxy.port()]);
    round_trip(&client(&server.url(), Duration::ZERO)).await;
    assert_eq!(server.sql(count), "0");

    let backend = client(&url, TTL);
    for _ in 0..10 {
        round_trip(&backend).await;
    }
    let writes = proxy.writes();
    sleep(1200 * MS).await;
    assert_eq!(proxy.writes(), writes);
    assert_eq!(server.sql(count), "1");

    proxy.cut();
    until(&server, count, "2").await;
    // An attempt that coincides with the report can open another connection.
    round_trip(&backend).await;
    let inspections: usize = server.sql(count).parse().unwrap();
    assert!(inspections <= proxy.connections(), "{inspections}");
}

#[tokio::test]
async fn a_client_stops_reconnecting_one_pause_after_its_last_use() {
    let server = unmigrated_server();
    let proxy = TcpProxy::start(server.port());
    let backend = client(&url("postgres", &[proxy.port()]), 100 * MS);
    round_trip(&backend).await;
    sleep(200 * MS).await;
    let connections = proxy.connections();
    proxy.cut();
    sleep(1200 * MS).await;
    assert_eq!(proxy.connections(), connections);
}

#[tokio::test]
async fn the_marker_is_neither_a_lock_nor_a_job() {
    let server = unmigrated_server();
    let backend = client(&server.url(), TTL);
    take(&backend, &key("~ sorts last"), &owner()).await;
    assert_eq!(backend.list("", 1).await.unwrap().len(), 1);
    assert!(backend.list_jobs("", 1).await.unwrap().is_empty());
    let marker = "SELECT convert_from(key, 'UTF8') FROM fencelock
                  WHERE owner IS NULL AND ends BETWEEN now() + '34 days' AND now() + '36 days'";
    let marker = server.sql(marker);
    assert_says(&marker, "{timeline 1 of ");
    assert!(lock_core::LockKey::new(marker).is_err());
}

#[tokio::test]
async fn a_locked_marker_delays_no_attempt() {
    let server = unmigrated_server();
    round_trip(&client(&server.url(), TTL)).await;
    let other = connect(&server.url()).await;
    let lock_marker = "BEGIN; DELETE FROM fencelock WHERE key LIKE '%:recovery'";
    other.batch_execute(lock_marker).await.unwrap();
    round_trip(&client(&server.url(), TTL)).await;
}

#[tokio::test]
async fn an_inspection_waits_for_a_locked_table_as_often_as_an_attempt() {
    let server = unmigrated_server();
    server.sql("CREATE SEQUENCE tries");
    let conflict = "IF nextval('tries') <= 10 THEN RAISE lock_not_available; END IF";
    on_inspection(&server, conflict);
    round_trip(&client(&server.url(), TTL)).await;
}

#[tokio::test]
async fn a_slow_inspection_does_not_use_up_the_timeout_of_a_single_attempt() {
    let server = unmigrated_server();
    server.sql(
        "CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql
           AS $$ BEGIN PERFORM pg_sleep(2.6); RETURN NEW; END $$;
         CREATE TRIGGER delaying BEFORE INSERT ON fencelock FOR EACH ROW EXECUTE FUNCTION delay()",
    );
    let locks = lock_core::Locks::new(client(&server.url(), TTL));
    let lock = locks.lock("k").with_ttl(TTL).with_op_timeout(5 * SECOND);
    assert!(lock.try_acquire().await.unwrap().is_held());
}

#[tokio::test]
async fn clients_that_start_together_share_one_marker() {
    let server = unmigrated_server();
    let first_use = async |number: u8| {
        let backend = client(&server.url(), TTL);
        take(&backend, &key(&number.to_string()), &owner()).await;
    };
    join_all((0..10).map(first_use)).await;
    let markers = "SELECT count(*) FROM fencelock WHERE owner IS NULL";
    assert_eq!(server.sql(markers), "1");
}

#[tokio::test]
async fn a_failed_inspection_fails_its_attempt() {
    let server = unmigrated_server();
    let pooler = PgBouncer::start(&server);
    for url in [server.url(), pooler.url()] {
        let backend = client(&url, TTL);
        for action in [
            "RAISE disk_full",
            "RAISE lock_not_available",
            "RAISE statement_completion_unknown",
            "PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60)",
        ] {
            on_inspection(&server, action);
            let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
            assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        }
        on_inspection(&server, "NULL");
        assert!(backend.inspect(&key("k")).await.unwrap().is_none());
        assert_eq!(finding(&backend).await.verdict, Verdict::Passed);
    }
}

/// Runs in a child process, whose warnings the parent counts.
#[tokio::test]
async fn a_user_that_is_denied_the_marker_gets_locks_and_one_warning() {
    const DENIALS: [(&str, &str); 4] = [
        (
            "ALTER TABLE fencelock ENABLE ROW LEVEL SECURITY;
             CREATE POLICY own ON fencelock USING (key NOT LIKE '{%')",
            "row-level security",
        ),
        // Amazon Aurora rejects the functions with this error.
        (
            "CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               RAISE object_not_in_prerequisite_state USING MESSAGE = 'wal_level';
             END $$;
             CREATE TRIGGER rejecting BEFORE INSERT ON fencelock FOR EACH ROW
               WHEN (NEW.key LIKE '{%') EXECUTE FUNCTION reject()",
            "wal_level",
        ),
        (
            "REVOKE ALL ON FUNCTION pg_control_checkpoint FROM PUBLIC",
            "permission denied for function",
        ),
        (
            "ALTER FUNCTION pg_walfile_name RENAME TO missing",
            "does not exist",
        ),
    ];
    if var_os("IS_CHILD").is_none() {
        let name = "a_user_that_is_denied_the_marker_gets_locks_and_one_warning";
        let mut child = Command::new(current_exe().unwrap());
        let output = child
            .args([name, "--nocapture"])
            .env("IS_CHILD", "1")
            .output();
        let output = output.unwrap();
        let warnings = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{warnings}");
        let count = warnings
            .matches("the recovery pause does not cover")
            .count();
        assert_eq!(count, DENIALS.len(), "{warnings}");
        return;
    }
    let server = unmigrated_server();
    server.sql("CREATE USER app");
    let url = server.url_for("app", "postgres");

    // A user without any permission gets only the error about that.
    let backend = client(&url, TTL);
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_says(&error, "the user needs SELECT");
    server.sql("GRANT ALL ON fencelock TO app");
    round_trip(&backend).await;

    for (change, reason) in DENIALS {
        server.sql(change);
        for _ in 0..2 {
            let backend = client(&url, TTL);
            round_trip(&backend).await;
            let uncovered = finding(&backend).await;
            assert_eq!(uncovered.verdict, Verdict::Unknown);
            assert_says(&uncovered.text, reason);
            // No permission helps if the server lacks a function.
            let advice = uncovered.advice.unwrap();
            let is_unsupported = ["wal_level", "does not exist"].contains(&reason);
            assert_eq!(advice.contains("Aurora"), is_unsupported, "{advice}");
            assert_eq!(advice.contains("let the user"), !is_unsupported, "{advice}");
        }
    }
}
