//! Several processes that increment a counter on a Redis server, under one lock.
//!
//! Each process reads the counter, pauses, and writes it back plus one. Only the lock protects the
//! counter, so the final count shows whether the lock worked. The fencing token of the last writer
//! is stored with the count, and each writer checks that its own token is greater.
//!
//! With several `--url`, the lock is a quorum of these servers, which has no fencing tokens. The
//! counter is on the first one.
//!
//! ```sh
//! cargo run --release -p tools --bin counter -- --url redis://127.0.0.1:6379
//! cargo run --release -p tools --bin counter -- --url fred+redis://127.0.0.1:6379
//! ```

use std::error::Error;
use std::ops::RangeInclusive;
use std::process::{ExitCode, Stdio};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use fencelock::backend::LockBackend;
use fencelock::redis::aio::MultiplexedConnection;
use fencelock::redis::{self, AsyncConnectionConfig, cmd};
use fencelock::{BackendError, FencingToken, Locks, Moment, Quorum, RedisBackend};
use lexopt::prelude::*;
use tokio::process::Command;
use tokio::task::JoinSet;

const HELP: &str = "\
Several processes count together on a Redis server, under one lock.

Usage: counter --url URL.. [--processes N] [--increments N] [--without-lock]

  --url URL        the server: redis://[user:password@]host[:port][/database],
                   or fred+redis://.. for locks through fred, if built with it.
                   Given several times, the lock is a quorum of these servers.
                   Default: the environment variable LOCK_URL, which other
                   users of this machine cannot read, unlike arguments
  --processes N    the number of processes, 1 to 64. Default: 4
  --increments N   the increments of each process, 1 to 1000000. Default: 500
  --without-lock   use no lock, to see that the count is wrong then
  -h, --help       this text

Exit code: 0 if the count is right, 1 if it is wrong or something failed,
2 if the arguments make no sense. Removes its keys at the end.";

/// Passes the URLs to the processes, with spaces between them. They can contain passwords, and all
/// users can read arguments.
const URL_VARIABLE: &str = "LOCK_URL";

/// The prefix of a URL for locks through fred.
const FRED: &str = "fred+";

/// Between reading the counter and writing it.
const PAUSE: Duration = Duration::from_micros(300);

/// How long a process waits for the lock.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long connecting and each answer may take, also on a busy machine. Less than the lock's ttl.
const ANSWER: Duration = Duration::from_secs(20);

/// The keys of a run that was killed expire after this many seconds.
const KEYS_EXPIRE_AFTER: u64 = 3600;

type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

struct Arguments {
    /// At least one.
    urls: Vec<String>,
    processes: u32,
    increments: u32,
    without_lock: bool,
    /// The prefix of the keys. Set in the processes that count.
    worker: Option<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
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
        Some(prefix) => count(&arguments, prefix).await.map(|()| true),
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
    // Connects first through the library, because its errors are clearer and contain no password.
    drop(locks(&arguments.urls).await?);
    let mut connection = connect(arguments.urls.first()).await?;
    let prefix = format!("fencelock-counter-{}:", std::process::id());
    let is_new: bool = cmd("SET")
        .arg(counter_key(&prefix))
        .arg(Counter::default().to_string())
        .arg("NX")
        .arg("EX")
        .arg(KEYS_EXPIRE_AFTER)
        .query_async(&mut connection)
        .await?;
    if !is_new {
        let key = counter_key(&prefix);
        return Err(format!("{key} exists: another run is using it; try again").into());
    }
    let run = run(arguments, &prefix, &mut connection).await;
    let cleaned = remove_keys(&prefix, &arguments.urls).await;
    let is_right = run?;
    cleaned?;
    Ok(is_right)
}

async fn run(
    arguments: &Arguments,
    prefix: &str,
    connection: &mut MultiplexedConnection,
) -> Result<bool> {
    let start = Moment::now();
    let mut workers = JoinSet::new();
    for _ in 0..arguments.processes {
        let mut worker = Command::new(std::env::current_exe()?);
        worker
            .env(URL_VARIABLE, arguments.urls.join(" "))
            .args(["--worker", prefix])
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
    let counter = read(prefix, connection).await?;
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
async fn count(arguments: &Arguments, prefix: &str) -> Result<()> {
    let mut connection = connect(arguments.urls.first()).await?;
    if arguments.without_lock {
        for _ in 0..arguments.increments {
            increment(prefix, &mut connection, 0).await?;
        }
        return Ok(());
    }
    let has_tokens = arguments.urls.len() == 1;
    let lock = locks(&arguments.urls)
        .await?
        .with_prefix(prefix)
        .lock("lock")
        .with_label(format!("pid {}", std::process::id()))
        .with_wait(PATIENCE);
    let mut last = None;
    for _ in 0..arguments.increments {
        let guard = lock.acquire().await?;
        let token = guard.fencing_token();
        if has_tokens && token <= last {
            return Err(format!("fencing token {token:?} came after {last:?}").into());
        }
        last = token;
        let token = token.map_or(0, FencingToken::get);
        guard
            .run(increment(prefix, &mut connection, token))
            .await??;
        guard.release().await?;
    }
    Ok(())
}

/// Two processes must never do this at the same time.
async fn increment(prefix: &str, connection: &mut MultiplexedConnection, token: u64) -> Result<()> {
    let found = read(prefix, connection).await?;
    if token > 0 && token <= found.token {
        return Err(format!("fencing token {token} came after {}", found.token).into());
    }
    tokio::time::sleep(PAUSE).await;
    let next = Counter {
        count: found.count.saturating_add(1),
        token,
    };
    cmd("SET")
        .arg(counter_key(prefix))
        .arg(next.to_string())
        .arg("KEEPTTL")
        .exec_async(connection)
        .await?;
    Ok(())
}

/// The value at the server: the count, and the fencing token of the last writer.
#[derive(Debug, Default, Clone, Copy)]
struct Counter {
    count: u64,
    token: u64,
}

impl std::fmt::Display for Counter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.count, self.token)
    }
}

impl FromStr for Counter {
    type Err = Box<dyn Error + Send + Sync>;

    fn from_str(text: &str) -> Result<Self> {
        let (count, token) = text.split_once(' ').ok_or("not a counter")?;
        Ok(Self {
            count: count.parse()?,
            token: token.parse()?,
        })
    }
}

fn counter_key(prefix: &str) -> String {
    format!("{prefix}count")
}

async fn read(prefix: &str, connection: &mut MultiplexedConnection) -> Result<Counter> {
    let text: Option<String> = cmd("GET")
        .arg(counter_key(prefix))
        .query_async(connection)
        .await?;
    text.ok_or("the counter is gone")?.parse()
}

/// Removes the counter, and the helper keys of the fencing tokens at all servers.
async fn remove_keys(prefix: &str, urls: &[String]) -> Result<()> {
    for url in urls {
        let mut connection = connect(Some(url)).await?;
        let mut cursor = 0_u64;
        loop {
            let (next, keys): (u64, Vec<String>) = cmd("SCAN")
                .arg(cursor)
                .arg("MATCH")
                .arg(format!("{prefix}*"))
                .arg("COUNT")
                .arg(1000)
                .query_async(&mut connection)
                .await?;
            if !keys.is_empty() {
                cmd("DEL").arg(keys).exec_async(&mut connection).await?;
            }
            if next == 0 {
                break;
            }
            cursor = next;
        }
    }
    Ok(())
}

async fn locks(urls: &[String]) -> Result<Locks> {
    let mut stores = Vec::new();
    for url in urls {
        stores.push(store(url).await?);
    }
    let locks = match stores.as_slice() {
        [store] => Locks::from_arc(Arc::clone(store)),
        _ => Locks::new(Quorum::new(stores)?),
    };
    Ok(locks.with_op_timeout(ANSWER))
}

async fn store(url: &str) -> Result<Arc<dyn LockBackend>, BackendError> {
    #[cfg(feature = "fred")]
    if let Some(url) = url.strip_prefix(FRED) {
        let builder = fencelock::FredBackend::builder(url).with_connect_timeout(ANSWER);
        let backend = builder.with_response_timeout(ANSWER).connect().await?;
        return Ok(Arc::new(backend));
    }
    let builder = RedisBackend::builder(url).with_connect_timeout(ANSWER);
    let backend = builder.with_response_timeout(ANSWER).connect().await?;
    Ok(Arc::new(backend))
}

/// A connection for the counter, which always goes through redis-rs.
async fn connect(url: Option<&String>) -> Result<MultiplexedConnection> {
    let url = url.ok_or("no server")?;
    let client = redis::Client::open(url.strip_prefix(FRED).unwrap_or(url))?;
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(ANSWER))
        .set_response_timeout(Some(ANSWER));
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    Ok(connection.await?)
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
            // Not printed, because it can be the URL.
            Value(_) => return Err("arguments start with --; the server is --url URL".into()),
            other => return Err(other.unexpected().into()),
        }
    }
    if arguments.urls.is_empty() {
        let urls = std::env::var(URL_VARIABLE).unwrap_or_default();
        arguments.urls = urls.split_whitespace().map(str::to_owned).collect();
    }
    if arguments.urls.is_empty() {
        return Err(format!("which server? Say --url URL, or set {URL_VARIABLE}").into());
    }
    Ok(Some(arguments))
}

fn number(option: &str, parser: &mut lexopt::Parser, bounds: RangeInclusive<u32>) -> Result<u32> {
    let text = parser.value()?.string()?;
    match text.parse() {
        Ok(number) if bounds.contains(&number) => Ok(number),
        _ => {
            let (least, most) = bounds.into_inner();
            Err(format!("{option} {text:?}: use a number from {least} to {most}").into())
        }
    }
}
