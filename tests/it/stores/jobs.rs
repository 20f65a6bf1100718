//! Leaders and scheduled jobs.

use std::time::SystemTime;

use fencelock::{JobState, Per, Period, PostgresBackend};
use lock_testkit::server::PostgresServer;

use super::{STORES, Servers, Store};
use crate::support::*;

#[tokio::test]
async fn one_of_several_machines_runs_the_job_of_a_month() {
    let servers = Servers::start();
    for store in STORES {
        let month = Period::at(Per::Month, SystemTime::UNIX_EPOCH, "UTC").unwrap();
        let lock = || servers.locks(store).lock("job").with_wait(600 * SECOND);
        let start = async || {
            let job = lock().once_in(month.clone());
            job.with(async |_| Ok::<_, LockError>(())).await.unwrap()
        };
        let ran = <[_; 3]>::from(tokio::join!(start(), start(), start()));
        assert_eq!(ran.iter().flatten().count(), 1, "{store:?}");
        let runs = lock().job_runs().await.unwrap();
        assert!(
            runs.len() == 1 && runs[0].state == JobState::Done,
            "{runs:?}"
        );
        assert!(runs[0].is_of(&month));
    }
}

/// The writes are the lock, the `running` marker, the note, and the records of the start and of the
/// success.
#[tokio::test]
async fn a_run_on_postgres_has_five_durable_writes_and_its_entries_last() {
    let server = PostgresServer::start();
    let backend = PostgresBackend::connect(server.url()).await.unwrap();
    backend.create_table().await.unwrap();
    server.sql(
        "CREATE TABLE writes (key text, setting text);
        CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          INSERT INTO writes
            VALUES (convert_from(NEW.key, 'UTF8'), current_setting('synchronous_commit'));
          RETURN NULL;
        END $$;
        CREATE CONSTRAINT TRIGGER record AFTER INSERT OR UPDATE ON fencelock
          INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION record()",
    );
    let locks = Locks::new(backend).with_options(lasting());
    let job = locks.lock("job").once_per(Per::Month);
    let ran = job.with(async |_| Ok::<_, LockError>(())).await;
    assert_eq!(ran.unwrap(), Some(()));
    let lasting = "SELECT count(*) FROM fencelock \
        WHERE owner IS NOT NULL AND ends > now() + '27 days'";
    eventually("the note and both records", async || {
        server.sql(lasting) == "3"
    })
    .await;
    let durable = "SELECT count(*) FROM writes WHERE key LIKE '%job%' AND setting <> 'off'";
    assert_eq!(server.sql(durable), "5");
}

#[tokio::test]
async fn candidates_take_turns_when_they_resign_or_stop() {
    let servers = Servers::start();
    for store in [Store::Redis, Store::Fred, Store::Postgres] {
        let candidate = || servers.locks(store).election("k").spawn();
        let mut first = candidate();
        let term = first.next_term().await.unwrap();
        let mut second = candidate();
        assert!(first.is_leader() && !second.is_leader());
        first.stop().await.unwrap();
        let next = second.next_term().await.unwrap();
        assert!(next.token() > term.token() && !first.is_leader());
        second.resign().await;
        assert!(second.next_term().await.unwrap().token() > next.token());
    }
}

#[tokio::test]
async fn a_term_with_the_number_of_the_last_one_is_a_new_term() {
    let server = RedisServer::start();
    let connector = fencelock::Connector::new(server.url()).without_server_clock();
    let locks = connector.connect_lazy().unwrap().locks();
    let mut candidate = locks.election("k").with_ttl(9 * SECOND).spawn();
    let first = candidate.next_term().await.unwrap();
    server.cli(&["FLUSHALL"]);
    let next = tokio::time::timeout(60 * SECOND, candidate.next_term()).await;
    assert!(next.unwrap().is_some() && !first.is_held());
}

#[tokio::test]
async fn the_leader_of_another_library_has_no_term() {
    let server = RedisServer::start();
    let locks = fencelock::connect(server.url()).await.unwrap();
    let election = locks.with_op_timeout(6 * SECOND).election("k");
    election.run(async |_| ()).await.unwrap();
    server.cli(&["SET", "k", "other-client"]);
    assert_eq!(election.leader().await.unwrap().unwrap().term, None);
}
