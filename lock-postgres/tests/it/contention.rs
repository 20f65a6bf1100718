//! What the turns at a contended lock cost the server.

use std::collections::BTreeSet;

use futures_util::FutureExt as _;
use lock_core::backend::WaitKind;
use lock_core::{AcquireRequest, LockBackend as _, LockKey, Moment, Place};
use lock_postgres::PostgresBackend;
use lock_testkit::eventually;
use tokio::time::timeout;

use crate::queue::enter;
use crate::support::*;

#[tokio::test]
async fn a_session_does_not_plan_its_statements_again() {
    let (server, backend) = server_and_client().await;
    if server.sql("SHOW server_version_num").as_str() < "140000" {
        return lock_testkit::not_applicable("servers before PostgreSQL 14 do not count plans");
    }
    // The trigger reads the counters of the session that writes the row.
    server.sql(
        "CREATE TABLE plans (generic bigint, custom bigint);
         CREATE FUNCTION count_plans() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
           INSERT INTO plans SELECT generic_plans, custom_plans FROM pg_prepared_statements;
           RETURN NULL;
         END';
         CREATE TRIGGER counting AFTER UPDATE ON fencelock EXECUTE FUNCTION count_plans()",
    );
    for _ in 0..3 {
        round_trip(&backend).await;
    }
    let plans = server.sql("SELECT max(generic) > 0, max(custom) FROM plans");
    assert_eq!(plans, "t|0");
}

#[tokio::test]
async fn a_process_without_waiters_stops_listening_until_its_next_waiter() {
    let (server, backend) = server_and_client().await;
    let (k, me, wakeups) = (key("k"), owner(), backend.wakeups().unwrap());
    let turn = async || {
        take(&backend, &k, &me).await;
        backend.release(&k, &me).await.unwrap();
    };
    let wait = async || {
        let mut wakeup = wakeups.subscribe(&k, None).await.unwrap();
        // A new connection wakes all subscribers.
        let _ = wakeup.notified().now_or_never();
        turn().await;
        timeout(60 * SECOND, wakeup.notified()).await.unwrap();
    };
    let paused = "SELECT count(*) FROM pg_stat_activity WHERE query = 'UNLISTEN *'";
    let start = Moment::now();
    // A busy machine may take so long that the idle connection is closed first.
    while server.sql(paused) == "0" {
        assert!(start.elapsed() < 60 * SECOND, "the process still listens");
        wait().await;
        for _ in 0..10 {
            turn().await;
        }
    }
    wait().await;
}

async fn poll_as_standby(client: &PostgresBackend, election: &LockKey, place: &Place) {
    let me = owner();
    let mut request = AcquireRequest::new(election, &me, TTL).with_place(Some(place));
    request.wait_kind = WaitKind::Candidate;
    request.max_silence = TTL;
    busy(client, request).await;
}

#[tokio::test]
async fn only_the_first_two_standbys_keep_listening() {
    let (server, backend) = server_and_client().await;
    let election = key("election");
    let me = owner();
    take(&backend, &election, &me).await;
    // Each listener has its own name.
    let mut standbys = Vec::new();
    for number in 0..5 {
        let client = client_of(&format!("{}?application_name={number}", server.url())).await;
        let (place, wakeup) = enter(&client, &election, 1).await;
        standbys.push((client, place, wakeup));
    }
    for (client, place, _) in &standbys {
        poll_as_standby(client, &election, place).await;
    }
    // A later check of the connection replaces the text of the last statement.
    let paused = "SELECT application_name FROM pg_stat_activity WHERE query = 'UNLISTEN *'";
    let mut seen = BTreeSet::new();
    let other = key("other");
    eventually("three standbys stop listening", async || {
        take(&backend, &other, &me).await;
        backend.release(&other, &me).await.unwrap();
        seen.extend(server.sql(paused).lines().map(str::to_owned));
        seen.len() >= 3
    })
    .await;
    assert_eq!(Vec::from_iter(seen), ["2", "3", "4"]);

    let wakeups = backend.wakeups().unwrap();
    for (_, place, _) in &standbys[..2] {
        wakeups.leave(&election, place).await.unwrap();
    }
    let (client, place, mut wakeup) = standbys.swap_remove(2);
    let _ = wakeup.notified().now_or_never();
    poll_as_standby(&client, &election, &place).await;
    // The first wake-up covers a release during the pause.
    timeout(60 * SECOND, wakeup.notified()).await.unwrap();
    backend.release(&election, &me).await.unwrap();
    timeout(60 * SECOND, wakeup.notified()).await.unwrap();
}
