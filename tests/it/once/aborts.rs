//! A job that aborts its process, on two replicas that are restarted immediately.

use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use fencelock::{Connector, PostgresBackend};
use lock_testkit::nemesis::end_with_parent;
use lock_testkit::server::{Directory, PostgresServer, RedisServer};

use super::*;

const URL: &str = "FENCELOCK_TEST_ABORTING_JOB";
const SIGABRT: i32 = 6;

/// Not a test. [`Replica`] starts it as a process of its own, which writes its log to `log`, and a
/// line for each start to `starts`.
#[tokio::test]
async fn a_replica() {
    let Ok(url) = env::var(URL) else {
        return lock_testkit::not_applicable("it is only the child process of another test");
    };
    end_with_parent().unwrap();
    let append_to = |name| fs::File::options().append(true).create(true).open(name);
    let log = tracing_subscriber::fmt().with_ansi(false);
    log.with_writer(append_to("log").unwrap()).init();
    let locks = Connector::new(url).connect_lazy().unwrap().locks();
    let daily = locks.lock("job").with_ttl(2 * SECOND).once_per(Per::Day);
    let daily = daily.with_time_zone("UTC").with_name("import");
    let body = async move |guard: &fencelock::PeriodGuard| -> std::io::Result<()> {
        let line = format!("{}\n", guard.period().name());
        std::io::Write::write_all(&mut append_to("starts")?, line.as_bytes())?;
        std::process::abort()
    };
    daily.with_max_starts(3).spawn(body).ended().await.unwrap();
}

/// A process that is killed when this value is dropped.
struct Replica(Child);

impl Replica {
    /// `library` is libfaketime, which starts the wall clock of the process at `hour` of `day`.
    fn start(url: &str, directory: &Path, library: &str, day: &str, hour: usize) -> Self {
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"ulimit -c 0; LD_PRELOAD=$LIBRARY exec "$@""#, "sh"])
            .arg(env::current_exe().unwrap())
            .args(["--exact", "once::aborts::a_replica"])
            .envs([(URL, url), ("LIBRARY", library), ("TZ", "UTC")])
            .env("FAKETIME", format!("@{day} {hour}:00:00"))
            .env("DONT_FAKE_MONOTONIC", "1")
            .current_dir(directory)
            .stdout(Stdio::null());
        Self(command.spawn().unwrap())
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn assert_three_starts_on_each_day(url: &str) {
    let library = Command::new("faketime")
        .args(["-m", "now", "printenv", "LD_PRELOAD"])
        .output();
    let Some(library) = library.ok().filter(|output| output.status.success()) else {
        return lock_testkit::skip("faketime is not installed");
    };
    let library = String::from_utf8(library.stdout).unwrap();
    for day in ["2030-03-01", "2030-03-02"] {
        let directory = Directory::new();
        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap_or_default();
        // The clock of a restarted replica is an hour later, so it does not wait for the backoff.
        let hour = || 12 + read("starts").lines().count();
        let start = || Replica::start(url, directory.path(), library.trim(), day, hour());
        let mut replicas = [start(), start()];
        let limit = format!("job=\"import\" period=\"day {day}\" reason=\"none of its starts (3)");
        lock_testkit::eventually_blocking("both replicas have logged the limit", || {
            for replica in &mut replicas {
                if let Some(status) = replica.0.try_wait().unwrap() {
                    assert_eq!(status.signal(), Some(SIGABRT), "{}", read("log"));
                    *replica = start();
                }
            }
            assert!(read("starts").lines().count() <= 3);
            read("log").matches(&limit).count() == 2
        });
        assert_eq!(read("starts"), format!("{day}\n").repeat(3));
    }
}

#[test]
fn a_body_that_aborts_starts_three_times_in_each_period_on_redis() {
    let server = RedisServer::start();
    assert_three_starts_on_each_day(&server.url());
}

#[test]
fn a_body_that_aborts_starts_three_times_in_each_period_on_postgresql() {
    let server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    server.sql(PostgresBackend::MIGRATION);
    assert_three_starts_on_each_day(&server.url());
}
