//! The example `two_locks`: a service moves from a lock of its own to ours.

use std::future::pending;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::time::{Duration, SystemTime};

use fencelock::tokio_postgres::{self, Client, NoTls, error::SqlState};
use fencelock::{Connector, LockError, Locks, Per, Period, PostgresBackend};
use futures_util::future::{join_all, try_join, try_join_all};
use lock_testkit::eventually_blocking as eventually;
use lock_testkit::server::{PostgresServer, RedisServer};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use self::example::advisory::AdvisoryLock;
use self::example::lease_row::LeaseRow;
use self::example::redis_key::RedisKey;
use self::example::{OldLock, Result, job_with_both, lead_with_both, with_both};

#[allow(unreachable_pub, reason = "it is a library")]
#[path = "../../examples/two_locks/mod.rs"]
mod example;

const SECOND: Duration = Duration::from_secs(1);

fn database() -> PostgresServer {
    let server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    server.sql(
        "CREATE TABLE counter (value int); INSERT INTO counter VALUES (0);
        CREATE TABLE steps (process int); CREATE TABLE stopped (process int);
        CREATE TABLE started (process int); CREATE TABLE job_runs (job text, period text);
        CREATE TABLE leases (name text PRIMARY KEY, owner text, expires timestamptz)",
    );
    server
}

async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    Handle::current().spawn(connection);
    client
}

async fn advisory(url: &str) -> AdvisoryLock {
    AdvisoryLock {
        session: connect(url).await,
        id: 7,
    }
}

/// Starts the present test again, as a replica of this release.
fn start(server: &PostgresServer, release: &str) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([
        "--exact",
        "--nocapture",
        std::thread::current().name().unwrap(),
    ]);
    command.env("TWO_LOCKS_REPLICA", format!("{release} {}", server.url()));
    command
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// If this process is a replica, it counts until it is stopped, and exits.
async fn serve_as_replica() {
    let Ok(task) = std::env::var("TWO_LOCKS_REPLICA") else {
        return;
    };
    let ((release, url), id) = (task.split_once(' ').unwrap(), std::process::id());
    let (locks, client) = (fencelock::connect(url).await.unwrap(), connect(url).await);
    let ttl = if release == "hanging" { 10 } else { 60 };
    let lock = locks
        .lock("counter")
        .with_ttl(ttl * SECOND)
        .with_wait(600 * SECOND);
    let count = async || {
        let value: i32 = client.query_one("TABLE counter", &[]).await?.get(0);
        sleep(SECOND / 50).await;
        let write =
            format!("UPDATE counter SET value = {value} + 1; INSERT INTO steps VALUES ({id})");
        client.batch_execute(&write).await?;
        if release == "hanging" {
            pending().await
        } else {
            Result::<()>::Ok(())
        }
    };
    let stopped = format!("SELECT 1 FROM stopped WHERE process = {id}");
    let is_running = async || client.query(&stopped, &[]).await.unwrap().is_empty();
    let election = locks.election("leader").with_ttl(ttl * SECOND);
    let lead = async |_| {
        while is_running().await {
            count().await?;
        }
        Result::<()>::Ok(())
    };
    let started = format!("INSERT INTO started VALUES ({id})");
    client.batch_execute(&started).await.unwrap();
    while is_running().await {
        match release {
            "old-leader" => {
                let lock = client.batch_execute("SELECT pg_advisory_lock(7)").await;
                lock.unwrap();
                while is_running().await {
                    count().await.unwrap();
                }
            }
            "both-leader" => {
                let old = async || Ok(advisory(url).await);
                Box::pin(lead_with_both(&election, old, lead))
                    .await
                    .unwrap();
            }
            "new-leader" => election.run(lead).await.unwrap().unwrap(),
            "old" => {
                client
                    .batch_execute("SELECT pg_advisory_lock(7)")
                    .await
                    .unwrap();
                count().await.unwrap();
                client
                    .batch_execute("SELECT pg_advisory_unlock(7)")
                    .await
                    .unwrap();
            }
            "new" => lock.with(async |_| count().await).await.unwrap(),
            _ => with_both(&lock, advisory(url).await, count())
                .await
                .unwrap(),
        }
    }
    locks.shutdown().await;
    std::process::exit(0);
}

fn steps(server: &PostgresServer, replica: &Child) -> u32 {
    let query = format!(
        "SELECT count(*) FROM steps WHERE process = {}",
        replica.id().unwrap()
    );
    server.sql(&query).trim().parse().unwrap()
}

fn assert_no_update_is_lost(server: &PostgresServer) {
    let lost = server.sql("SELECT (SELECT count(*) FROM steps) - value FROM counter");
    assert_eq!(lost.trim(), "0");
}

#[tokio::test]
async fn a_counter_stays_right_through_both_releases() {
    Box::pin(serve_as_replica()).await;
    let server = database();
    let mut replicas = [(); 2].map(|()| start(&server, "old"));
    for (index, release) in [(0, "both"), (1, "both"), (0, "new"), (1, "new")] {
        let mut last = std::mem::replace(&mut replicas[index], start(&server, release));
        for replica in [&replicas[index], &last] {
            let before = steps(&server, replica);
            eventually("it counts", || steps(&server, replica) > before + 3);
        }
        server.sql(&format!(
            "INSERT INTO stopped VALUES ({})",
            last.id().unwrap()
        ));
        assert!(last.wait().await.unwrap().success());
    }
    assert_no_update_is_lost(&server);
}

#[tokio::test]
async fn one_process_leads_through_both_releases_and_their_rollbacks() {
    Box::pin(serve_as_replica()).await;
    let server = database();
    let mut leader = start(&server, "old-leader");
    eventually("it leads", || steps(&server, &leader) > 0);
    for release in ["both-leader", "new-leader", "both-leader", "old-leader"] {
        let next = start(&server, release);
        let started = format!(
            "SELECT 1 FROM started WHERE process = {}",
            next.id().unwrap()
        );
        eventually("the next one competes", || {
            server.sql(&started).trim() == "1"
        });
        let before = steps(&server, &leader);
        eventually("the leader goes on", || {
            steps(&server, &leader) > before + 10
        });
        assert_eq!(steps(&server, &next), 0, "{release}");
        server.sql(&format!(
            "INSERT INTO stopped VALUES ({})",
            leader.id().unwrap()
        ));
        assert!(leader.wait().await.unwrap().success());
        leader = next;
        eventually("the next one leads", || steps(&server, &leader) > 0);
    }
    assert_no_update_is_lost(&server);
}

/// An old lock that this process gets and keeps while the flag is set.
struct Flag<'a>(&'a AtomicBool);

#[async_trait::async_trait]
impl OldLock for Flag<'_> {
    async fn acquire(&self) -> Result<bool> {
        Ok(self.0.load(SeqCst))
    }

    async fn renew(&self) -> Result<bool> {
        self.acquire().await
    }

    async fn release(&self) -> Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_waits_for_the_old_lock_without_a_limit_and_works_only_under_both() {
    let (store, is_ours, steps) = (crate::store(), AtomicBool::new(false), AtomicU32::new(0));
    let locks = Locks::new(store.clone());
    let election = locks.election("k");
    let work = async |_| loop {
        steps.fetch_add(1, SeqCst);
        sleep(SECOND).await;
    };
    let old = async || Ok(Flag(&is_ours));
    let mut lead = Box::pin(lead_with_both(&election, old, work));
    for (has_old, has_new) in [
        (false, true),
        (true, true),
        (false, true),
        (true, false),
        (true, true),
    ] {
        is_ours.store(has_old, SeqCst);
        if !has_new {
            store.steal("k", "rival", 330 * SECOND).unwrap();
        }
        timeout(60 * SECOND, &mut lead).await.unwrap_err();
        steps.store(0, SeqCst);
        timeout(240 * SECOND, &mut lead).await.unwrap_err();
        assert_eq!(steps.load(SeqCst) > 0, has_old && has_new);
    }
    locks.shutdown().await;
    lead.await.unwrap();
}

#[tokio::test]
async fn a_killed_holder_leaves_both_locks_to_the_others() {
    Box::pin(serve_as_replica()).await;
    let server = database();
    let mut holder = start(&server, "hanging");
    eventually("it holds both", || steps(&server, &holder) == 1);
    let others = ["old", "both"].map(|release| start(&server, release));
    let waiting = "SELECT count(*) FROM pg_locks WHERE objid = 7 AND NOT granted";
    eventually("the old process waits", || {
        server.sql(waiting).trim() == "1"
    });
    assert!(others.iter().all(|it| steps(&server, it) == 0));
    holder.kill().await.unwrap();
    eventually("both count", || {
        others.iter().all(|it| steps(&server, it) > 3)
    });
    assert_no_update_is_lost(&server);
}

/// The work has the old lock, and ends with either lock. A loss of ours releases the old one.
async fn assert_ends_with_either_lock<L: OldLock>(
    old: impl AsyncFn(&str) -> L,
    lose_old: impl Fn(),
) {
    for loses_old in [true, false] {
        let locks = Locks::new(crate::store());
        let (lock, rival) = (locks.lock("k"), old("rival").await);
        let work = async {
            if loses_old {
                lose_old();
            } else {
                assert!(!matches!(
                    timeout(SECOND / 5, rival.acquire()).await,
                    Ok(Ok(true))
                ));
                locks.shutdown().await;
            }
            pending::<Result<()>>().await
        };
        let ended = timeout(60 * SECOND, with_both(&lock, old("holder").await, work)).await;
        let error = ended.unwrap().unwrap_err();
        assert_eq!(error.is::<LockError>(), !loses_old, "{error}");
        assert!(loses_old || rival.acquire().await.unwrap());
    }
}

#[tokio::test]
async fn a_cut_connection_cancels_the_work_under_an_advisory_lock() {
    let server = database();
    let old = async |_: &str| advisory(&server.url()).await;
    assert_ends_with_either_lock(old, || server.cut_connections()).await;
}

const LOCK: &str = "SELECT pg_advisory_lock(7)";
const UNLOCK: &str = "SELECT pg_advisory_unlock(7)";
const BUILD_INDEX: &str = "CREATE INDEX CONCURRENTLY by_value ON counter (value)";

async fn pid(session: &Client) -> i32 {
    let row = session.query_one("SELECT pg_backend_pid()", &[]).await;
    row.unwrap().get(0)
}

/// Returns when the session `waiter` waits for the session `blocker`.
async fn until_blocked(monitor: &Client, waiter: i32, blocker: i32) {
    let query = format!("SELECT 1 WHERE {blocker} = ANY(pg_blocking_pids({waiter}))");
    let poll = async {
        while monitor.query(&query, &[]).await.unwrap().is_empty() {
            sleep(SECOND / 50).await;
        }
    };
    timeout(60 * SECOND, poll).await.unwrap();
}

#[tokio::test]
async fn an_old_holder_builds_an_index_while_a_new_process_waits() {
    let server = database();
    let holder = connect(&server.url()).await;
    let new = advisory(&server.url()).await;
    // Only the holder looks for a deadlock, and late enough for a machine that stalls.
    let set = "SET deadlock_timeout =";
    holder.batch_execute(&format!("{set} '5s'")).await.unwrap();
    let never = format!("{set} '1h'");
    new.session.batch_execute(&never).await.unwrap();
    let new_pid = pid(&new.session).await;
    holder.batch_execute(LOCK).await.unwrap();
    let migrate = async {
        until_blocked(&holder, new_pid, pid(&holder).await).await;
        holder.batch_execute(BUILD_INDEX).await.unwrap();
        holder.batch_execute(UNLOCK).await.unwrap();
    };
    let (acquired, ()) = tokio::join!(new.acquire(), migrate);
    assert!(acquired.unwrap());
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'by_value'::regclass";
    assert_eq!(server.sql(is_valid).trim(), "t");
    let ends_before_default_check = "SELECT 1 FROM pg_settings WHERE name = 'deadlock_timeout'
        AND current_setting('lock_timeout')::interval < (boot_val || 'ms')::interval";
    let row = new.session.query_one(ends_before_default_check, &[]).await;
    row.unwrap();
}

#[tokio::test]
async fn an_old_waiter_overtakes_a_new_one_which_keeps_waiting() {
    let server = database();
    let holder = connect(&server.url()).await;
    let old = connect(&server.url()).await;
    let new = advisory(&server.url()).await;
    let old_pid = pid(&old).await;
    let new_pid = pid(&new.session).await;
    holder.batch_execute(LOCK).await.unwrap();
    let overtake = async {
        until_blocked(&holder, new_pid, pid(&holder).await).await;
        let release = async {
            until_blocked(&holder, new_pid, old_pid).await;
            holder.batch_execute(UNLOCK).await
        };
        tokio::try_join!(old.batch_execute(LOCK), release).unwrap();
        old.batch_execute(UNLOCK).await.unwrap();
    };
    let (acquired, ()) = tokio::join!(new.acquire(), overtake);
    assert!(acquired.unwrap());
}

/// The queue of the old processes always takes longer than a short wait.
#[tokio::test]
async fn old_processes_that_keep_the_lock_busy_do_not_starve_a_new_one() {
    let server = database();
    let new = advisory(&server.url()).await;
    let old_process = async |_| {
        let session = connect(&server.url()).await;
        while session.batch_execute(LOCK).await.is_ok() {
            sleep(SECOND * 3 / 10).await;
            session.batch_execute(UNLOCK).await.unwrap();
        }
    };
    let acquire = async {
        let waiters = "SELECT 1 FROM pg_locks WHERE NOT granted HAVING count(*) >= 2";
        while new.session.query(waiters, &[]).await.unwrap().is_empty() {
            sleep(SECOND / 50).await;
        }
        new.acquire().await.unwrap()
    };
    tokio::select! {
        _ = join_all((0..4).map(old_process)) => panic!("the old processes have failed"),
        acquired = timeout(30 * SECOND, acquire) => assert!(acquired.unwrap()),
    }
}

/// The reason why a migration keeps its advisory lock on the connection that migrates.
#[tokio::test]
async fn the_server_detects_an_index_deadlock_only_on_the_connection_of_the_lock() {
    for is_same_connection in [true, false] {
        let server = database();
        server.sql("ALTER DATABASE postgres SET deadlock_timeout = '20ms'");
        let holder = advisory(&server.url()).await;
        let other = connect(&server.url()).await;
        let waiter = connect(&server.url()).await;
        let other_pid = pid(&other).await;
        let waiter_pid = pid(&waiter).await;
        holder.session.batch_execute(LOCK).await.unwrap();
        let migrating = if is_same_connection {
            &holder.session
        } else {
            &other
        };
        let migrate = async {
            until_blocked(&other, waiter_pid, pid(&holder.session).await).await;
            migrating.batch_execute(BUILD_INDEX).await
        };
        let mut both = Box::pin(try_join(waiter.batch_execute(LOCK), migrate));
        if is_same_connection {
            let error = timeout(60 * SECOND, both).await.unwrap().unwrap_err();
            assert_eq!(error.code(), Some(&SqlState::T_R_DEADLOCK_DETECTED));
        } else {
            tokio::select! {
                ended = &mut both => panic!("{ended:?}"),
                () = until_blocked(&holder.session, other_pid, waiter_pid) => {}
            }
            timeout(SECOND / 5, both).await.unwrap_err();
        }
    }
}

#[tokio::test]
async fn a_lost_lease_row_cancels_the_work() {
    let server = database();
    let old = async |owner: &str| LeaseRow {
        database: Arc::new(connect(&server.url()).await),
        name: "k".to_owned(),
        owner: owner.to_owned(),
    };
    assert_ends_with_either_lock(old, || drop(server.sql("DELETE FROM leases"))).await;
}

#[tokio::test]
async fn a_lost_redis_key_cancels_the_work() {
    let server = RedisServer::start();
    let client = fencelock::redis::Client::open(server.url()).unwrap();
    let patient = fencelock::redis::AsyncConnectionConfig::new()
        .set_response_timeout(None)
        .set_connection_timeout(None);
    let old = async |value: &str| RedisKey {
        connection: client
            .get_multiplexed_async_connection_with_config(&patient)
            .await
            .unwrap(),
        key: "old".to_owned(),
        value: value.to_owned(),
    };
    assert_ends_with_either_lock(old, || drop(server.cli(&["DEL", "old"]))).await;
}

#[tokio::test]
async fn a_job_reads_and_writes_both_records() {
    let server = database();
    let (client, locks) = (connect(&server.url()).await, Locks::new(crate::store()));
    server.sql("INSERT INTO job_runs VALUES ('done', '1970-01-01')");
    for name in ["done", "due"] {
        let day = Period::at(Per::Day, SystemTime::UNIX_EPOCH, "UTC").unwrap();
        let (job, old) = (locks.lock(name).once_in(day), advisory(&server.url()).await);
        let has_run = Box::pin(job_with_both(&job, old, &client, async { Ok(()) })).await;
        assert_eq!(has_run.unwrap(), name == "due");
        assert!(job.acquire().await.unwrap().is_none());
    }
    assert_eq!(server.sql("SELECT count(*) FROM job_runs").trim(), "2");
}

/// The recipe for a lock around one's own migration.
#[tokio::test]
async fn six_replicas_set_up_an_empty_database_and_migrate_one_at_a_time() {
    let server = PostgresServer::start();
    let replica = async |_| {
        let store = Connector::new(server.url()).connect().await?;
        store.set_up().await?;
        let client = connect(&server.url()).await;
        // Two of these at the same time fail.
        let sql = "CREATE TABLE IF NOT EXISTS orders (id int); SELECT pg_sleep(0.05)";
        let lock = store.locks().lock("migration").with_wait(600 * SECOND);
        Result::<()>::Ok(
            lock.run(async |_| client.batch_execute(sql).await)
                .await??,
        )
    };
    try_join_all((0..6).map(replica)).await.unwrap();
    assert_eq!(server.sql("SELECT count(*) FROM orders").trim(), "0");
}
