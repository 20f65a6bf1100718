//! Many locks with the default settings, on a server whose commits are slow. A session commits one
//! statement at a time, so the locks stay held only if their renewals share commits.

use std::time::Duration;

use lock_core::{Locks, Moment};
use lock_postgres::PostgresBackend;
use lock_testkit::HeldLocks;
use lock_testkit::stall::{fail_unless_stalled, measure_store};
use tokio::task::JoinSet;

use crate::ALONE;
use crate::support::*;

/// Makes each commit that has written to the table take `time`. As in a wait for a synchronous
/// standby, the session keeps its row locks meanwhile. The trigger runs for each row, and only the
/// first run of a transaction sleeps.
fn slow_commits(time: Duration) -> String {
    format!(
        "CREATE FUNCTION sleep_once() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           IF current_setting('test.has_slept', true) IS DISTINCT FROM 'yes' THEN
             PERFORM set_config('test.has_slept', 'yes', true), pg_sleep({});
           END IF;
           RETURN NULL;
         END $$;
         CREATE CONSTRAINT TRIGGER slow_commit AFTER INSERT OR UPDATE ON fencelock
           INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION sleep_once()",
        time.as_secs_f64()
    )
}

/// Holds `count` locks for two ttls. `client` makes their backend from a URL. Meanwhile `callers`
/// tasks ask for locks of their own, concurrently and again after each result.
async fn assert_no_loss(
    count: u32,
    callers: u32,
    commit: Duration,
    client: fn(&str) -> PostgresBackend,
) {
    let _alone = ALONE.lock().await;
    let (server, other) = server_and_client().await;
    let locks = Locks::new(client(&server.url()));
    let held = HeldLocks::take(&locks, count, 10 * SECOND).await;
    let admin = connect(&server.url()).await;
    admin.batch_execute(&slow_commits(commit)).await.unwrap();
    let start = Moment::now();
    take(&other, &key("k"), &owner()).await;
    assert!(start.elapsed() >= commit, "commits are not slow");
    let mut burst = JoinSet::new();
    for number in 0..callers {
        // Attempts for semaphores share no statement.
        let lock = locks.lock(("burst", number)).permits(1 + number % 2);
        burst.spawn(async move {
            loop {
                drop(lock.acquire().await);
            }
        });
    }
    if let (Err(losses), stall) = measure_store(&other, held.hold_for(60 * SECOND)).await {
        // A renewal may take 9 s.
        fail_unless_stalled(stall, (9 * SECOND - commit) / 2, losses);
    }
}

macro_rules! tests {
    ($client:expr) => {
        #[tokio::test(flavor = "multi_thread")]
        async fn three_hundred_locks_outlast_commits_of_1_s() {
            assert_no_loss(300, 0, SECOND, $client).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn three_hundred_locks_outlast_commits_of_3900_ms() {
            assert_no_loss(300, 0, 3900 * MS, $client).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn five_thousand_locks_outlast_commits_of_100_ms() {
            assert_no_loss(5000, 0, 100 * MS, $client).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_burst_of_callers_costs_no_lock_at_commits_of_3900_ms() {
            assert_no_loss(100, 200, 3900 * MS, $client).await;
        }
    };
}

tests!(|url| PostgresBackend::connect_lazy(url).unwrap());

#[cfg(feature = "sqlx-0_9")]
mod with_sqlx {
    use super::*;

    fn client(url: &str) -> PostgresBackend {
        PostgresBackend::from_sqlx(&::sqlx_0_9::PgPool::connect_lazy(url).unwrap()).unwrap()
    }

    tests!(client);
}
