//! Several processes that increment a counter in a file, under one lock.
//!
//! Each process reads the counter, pauses, and writes it back plus one. Only the lock protects the
//! counter, so the final count shows whether the lock worked. If the store has fencing tokens, the
//! token of the last writer is stored with the count, and each writer checks that its own is
//! greater.
//!
//! ```sh
//! cargo run --release -p tools --bin counter -- --url redis://127.0.0.1:6379
//! ```

mod file;
#[cfg(feature = "redis")]
mod redis_keys;

use std::process::{ExitCode, Stdio};
use std::time::Duration;

use fencelock::{FencingToken, Moment};
use lexopt::prelude::*;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::{NO_OPTION, Result, connect, connect_and_set_up, number};
use file::{Counter, CounterFile};

const HELP: &str = "\
Several processes count together in a file, under one lock.

Usage: counter --url URL.. [--processes N] [--increments N] [--without-lock]

  --url URL        the store of the lock, such as redis://host:6379,
                   fred+redis://host:6379 or postgres://user@host/database.
                   Given several times, the lock is a quorum of these servers.
                   Default: the environment variable LOCK_URL, which other
                   users of this machine cannot read, unlike arguments
  --processes N    the number of processes, 1 to 64. Default: 4
  --increments N   the increments of each process, 1 to 1000000. Default: 500
  --without-lock   use no lock, to see that the count is wrong then
  -h, --help       this text

Exit code: 0 if the count is right, 1 if it is wrong or something failed,
2 if the arguments are invalid. Creates the store's table if it is missing.
On Redis, it removes its keys at the end.";

/// Passes the URLs to the processes, with spaces between them. They can contain passwords, and all
/// users can read arguments.
const URL_VARIABLE: &str = "LOCK_URL";

/// The delay between reading the counter and writing it.
const PAUSE: Duration = Duration::from_micros(300);

/// How long a process waits for the lock. It is longer than the ttl of an entry that is left over.
const PATIENCE: Duration = Duration::from_secs(60);

/// The operation timeout. It is generous for a busy machine, but less than the lock's ttl.
const ANSWER: Duration = Duration::from_secs(20);

struct Arguments {
    /// At least one.
    urls: Vec<String>,
    processes: u32,
    increments: u32,
    without_lock: bool,
    /// The name of the run, which its file and its keys have. Set in the processes that count.
    worker: Option<String>,
}

/// Runs the program with the arguments of this process.
#[tokio::main(flavor = "current_thread")]
pub async fn main() -> ExitCode {
    let arguments = match parse() {
        Ok(Some(arguments)) => arguments,
        Ok(None) => {
            println!("{HELP}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("counter: {error}\nTry --help.");
            return ExitCode::from(2);
        }
    };
    let outcome = match &arguments.worker {
        Some(name) => count(&arguments, name).await.map(|()| true),
        None => start(&arguments).await,
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("counter: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The first process: sets the counter to zero, starts the others, and checks the final count.
async fn start(arguments: &Arguments) -> Result<bool> {
    drop(connect_and_set_up(&arguments.urls).await?);
    let name = format!("fencelock-counter-{:016x}", fastrand::u64(..));
    let mut file = CounterFile::create(&name)?;
    let is_right = run(arguments, &name, &mut file).await;
    #[cfg(feature = "redis")]
    let is_right = {
        let removed = redis_keys::remove(&name, &arguments.urls).await;
        is_right.and_then(|is_right| removed.map(|()| is_right))
    };
    is_right
}

async fn run(arguments: &Arguments, name: &str, file: &mut CounterFile) -> Result<bool> {
    let start = Moment::now();
    let mut workers = JoinSet::new();
    for _ in 0..arguments.processes {
        let mut worker = Command::new(std::env::current_exe()?);
        worker
            .env(URL_VARIABLE, arguments.urls.join(" "))
            .args(["--worker", name])
            .args(["--increments", &arguments.increments.to_string()])
            .args(arguments.without_lock.then_some("--without-lock"))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        workers.spawn(async move { worker.status().await });
    }
    let mut failed = 0_u32;
    while let Some(status) = workers.join_next().await {
        if !status??.success() {
            failed = failed.saturating_add(1);
        }
    }
    let took = start.elapsed();
    if failed > 0 {
        return Err(format!("{failed} of {} processes failed", arguments.processes).into());
    }
    let expected = u64::from(arguments.processes).saturating_mul(arguments.increments.into());
    let counter = file.read()?;
    let is_right = counter.count == expected;
    println!(
        "{} processes x {} increments {} the lock, in {took:.2?}: {:.0} a second",
        arguments.processes,
        arguments.increments,
        if arguments.without_lock {
            "without"
        } else {
            "under"
        },
        expected as f64 / took.as_secs_f64(),
    );
    println!(
        "final count: {} of {expected}: {}",
        counter.count,
        match (is_right, arguments.without_lock) {
            (true, false) => "right",
            (true, true) => "right, by luck: try more processes or increments",
            (false, false) => "WRONG",
            (false, true) => "wrong, as expected",
        }
    );
    if counter.token > 0 {
        println!(
            "highest fencing token: {}; each was greater than the one before",
            counter.token
        );
    }
    Ok(is_right)
}

/// One of the processes that count.
async fn count(arguments: &Arguments, name: &str) -> Result<()> {
    let mut file = CounterFile::open(name)?;
    if arguments.without_lock {
        for _ in 0..arguments.increments {
            increment(&mut file, None).await?;
        }
        return Ok(());
    }
    let store = connect(&arguments.urls).await?;
    let has_tokens = store.backend().capabilities().fencing;
    let locks = store.locks().with_prefix(format!("{name}:"));
    let lock = locks
        .lock("lock")
        .with_label(format!("pid {}", std::process::id()))
        .with_op_timeout(ANSWER)
        .with_wait(PATIENCE);
    for _ in 0..arguments.increments {
        let guard = lock.acquire().await?;
        let token = guard.fencing_token();
        if has_tokens && token.is_none() {
            return Err("a grant has no fencing token".into());
        }
        guard.run(increment(&mut file, token)).await??;
        // After other errors, the release is retried in the background.
        if let Err(error) = guard.release().await
            && !error.is_retryable()
        {
            return Err(error.into());
        }
    }
    locks.shutdown().await;
    Ok(())
}

/// Two processes must never do this at the same time.
async fn increment(file: &mut CounterFile, token: Option<FencingToken>) -> Result<()> {
    let found = file.read()?;
    if let Some(token) = token.filter(|token| token.get() <= found.token) {
        return Err(format!("fencing token {token} came after {}", found.token).into());
    }
    tokio::time::sleep(PAUSE).await;
    Ok(file.write(Counter {
        count: found.count.saturating_add(1),
        token: token.map_or(0, FencingToken::get),
    })?)
}

/// `None` for `--help`.
fn parse() -> Result<Option<Arguments>> {
    let mut parser = lexopt::Parser::from_env();
    let mut arguments = Arguments {
        urls: Vec::new(),
        processes: 4,
        increments: 500,
        without_lock: false,
        worker: None,
    };
    while let Some(argument) = parser.next()? {
        match argument {
            Long("url") => arguments.urls.push(parser.value()?.string()?),
            Long("processes") => arguments.processes = number("--processes", &mut parser, 1..=64)?,
            Long("increments") => {
                arguments.increments = number("--increments", &mut parser, 1..=1_000_000)?;
            }
            Long("without-lock") => arguments.without_lock = true,
            Long("worker") => arguments.worker = Some(parser.value()?.string()?),
            Short('h') | Long("help") => return Ok(None),
            Value(_) => return Err(NO_OPTION.into()),
            other => return Err(other.unexpected().into()),
        }
    }
    if arguments.urls.is_empty() {
        let urls = std::env::var(URL_VARIABLE).unwrap_or_default();
        arguments.urls = urls.split_whitespace().map(str::to_owned).collect();
    }
    if arguments.urls.is_empty() {
        return Err(
            format!("the store's URL is missing: use --url URL, or set {URL_VARIABLE}").into(),
        );
    }
    Ok(Some(arguments))
}
