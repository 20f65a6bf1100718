//! What the turns at a contended lock cost the server.

use futures_util::FutureExt as _;
use lock_core::{LockBackend as _, Moment};
use tokio::time::timeout;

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
