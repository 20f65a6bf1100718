//! Twelve processes that take one lock in turn, for five minutes with `FENCELOCK_LONG`.

use std::fs::{File, OpenOptions};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, process};

use lock_core::{Locks, Moment};
use lock_testkit::History;
use lock_testkit::server::PostgresServer;

use crate::support::*;

const PROCESSES: usize = 12;

/// Tell a child process where the locks are, and where to write its history.
const URL: &str = "FENCELOCK_WORKER_URL";
const LOG: &str = "FENCELOCK_WORKER_LOG";

#[tokio::test]
async fn holds_of_twelve_processes_do_not_overlap() {
    let long = env::var_os("FENCELOCK_LONG").is_some();
    let time = if long { 300 * SECOND } else { 3 * SECOND };
    if let (Ok(url), Some(log)) = (env::var(URL), env::var_os(LOG)) {
        return work(&url, Path::new(&log), time).await;
    }
    let server = PostgresServer::start();
    client_of(&server.url()).await;
    let folder = tempfile::tempdir().unwrap();
    let log_file = |number: usize| folder.path().join(number.to_string());
    let logs: Vec<_> = (0..PROCESSES).map(log_file).collect();
    let start = |log: &PathBuf| {
        let test = "processes::holds_of_twelve_processes_do_not_overlap";
        let mut worker = Command::new(env::current_exe().unwrap());
        worker
            .args(["--exact", test])
            .env(URL, server.url())
            .env(LOG, log);
        worker.stdout(Stdio::null()).spawn().unwrap()
    };
    let workers: Vec<_> = logs.iter().map(start).collect();
    let ended = tokio::task::spawn_blocking(|| {
        let ended = workers
            .into_iter()
            .map(|mut worker| worker.wait().unwrap().success());
        ended.collect::<Vec<_>>()
    });
    assert_eq!(ended.await.unwrap(), [true; PROCESSES]);
    let history = History::new();
    for log in &logs {
        history
            .read(BufReader::new(File::open(log).unwrap()))
            .unwrap();
    }
    // Also that fencing tokens rise.
    history.assert_sound();
    assert!(
        history.holds().len() >= PROCESSES,
        "each process had its turn"
    );
}

/// What one of the processes does.
async fn work(url: &str, log: &Path, time: Duration) {
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(log)
        .unwrap();
    let history = History::new().with_log(log);
    let lock = Locks::new(client_of(url).await).lock("k");
    let lock = lock.with_op_timeout(10 * SECOND).with_wait(TTL);
    let start = Moment::now();
    loop {
        let attempt = history.attempt("k", process::id().to_string());
        let guard = lock.acquire().await.unwrap();
        let hold = attempt.granted(&guard);
        tokio::time::sleep(MS).await;
        hold.released();
        // It fails if another process stands still while it keeps the row locked. Then it is
        // repeated in the background.
        if let Err(error) = guard.release().await {
            assert!(error.is_retryable(), "{error}");
        }
        if start.elapsed() >= time {
            return;
        }
    }
}
