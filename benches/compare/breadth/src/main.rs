//! Measures each feature of fencelock through each interface, on a small input and on a large one.
//!
//! Each row runs twice at each size: behind a proxy that counts trips and requests, and directly
//! for the time.

mod crowds;
mod meter;
mod rows;
mod stage;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use lexopt::prelude::*;
use lock_testkit::server::{PostgresServer, RedisServer};

use meter::{Counts, Meter};
use rows::{ROWS, Row};
use stage::{Client, Result, Stage};

const USAGE: &str = "\
breadth [--size N] [--only TEXT] [--quiet-millis N] [--time-only]

  --size N          the small input, at least 2; the large one is 100 times as large; default: 5
  --only TEXT       run only rows that contain TEXT, as in `Redis | command | list`
  --quiet-millis N  a trip ends after so long without data; default: 3. Raise it on a busy machine
  --time-only       count nothing. Use it if thousands of waiters never let a trip end

The command `fencelock` must be in the folder of this program.";

/// How many times larger the large input is.
const FACTOR: usize = 100;

/// How many rows the summary has.
const WORST: usize = 5;

const HEADER: &str = "\
| Store | Interface | Feature | n | Trips | Floor | Requests | Floor | Ratio | ms | The floor's steps |
|---|---|---|---:|---:|---:|---:|---:|---:|---:|---|";

struct Arguments {
    size: usize,
    only: String,
    quiet: Duration,
    is_time_only: bool,
    command: PathBuf,
}

impl Arguments {
    fn parse() -> Result<Self> {
        let mut arguments = Self {
            size: 5,
            only: String::new(),
            quiet: Duration::from_millis(3),
            is_time_only: false,
            command: std::env::current_exe()?.with_file_name("fencelock"),
        };
        let mut parser = lexopt::Parser::from_env();
        while let Some(argument) = parser.next()? {
            match argument {
                Long("size") => arguments.size = parser.value()?.parse()?,
                Long("only") => arguments.only = parser.value()?.string()?,
                Long("quiet-millis") => {
                    arguments.quiet = Duration::from_millis(parser.value()?.parse()?);
                }
                Long("time-only") => arguments.is_time_only = true,
                other => return Err(other.unexpected().into()),
            }
        }
        if arguments.size < 2 || arguments.quiet.is_zero() {
            return Err("--size must be at least 2, and --quiet-millis at least 1".into());
        }
        if !arguments.command.exists() {
            return Err(format!("{} is missing", arguments.command.display()).into());
        }
        Ok(arguments)
    }
}

/// A line of the report.
struct Line {
    /// The greater of the ratios of the trips and of the requests to their floors.
    ratio: f64,
    text: String,
}

impl Line {
    fn new(title: &str, row: &Row, n: usize, counts: Counts, time: Duration) -> Self {
        let floor = row.floor_at(n);
        let trips = counts.trips as f64 / floor.trips as f64;
        let ratio = trips.max(counts.requests as f64 / floor.requests as f64);
        let text = format!(
            "| {title} | {n} | {} | {} | {} | {} | {ratio:.1} | {:.1} | {} |",
            counts.trips,
            floor.trips,
            counts.requests,
            floor.requests,
            time.as_secs_f64() * 1000.0,
            row.floor.steps,
        );
        Self { ratio, text }
    }
}

/// A server that runs.
struct Server<'a> {
    name: &'a str,
    url: String,
    port: u16,
    /// Removes what an earlier measurement has left, if that would change the next one.
    clear: &'a dyn Fn(),
}

/// Prints the lines of all rows on `server`. Returns the worse line of each row.
async fn run_rows(server: Server<'_>, arguments: &Arguments) -> Result<Vec<Line>> {
    let meter = Meter::start(server.port, arguments.quiet)?;
    let other = Client::connect(&server.url).await?;
    other.store.set_up().await?;
    let direct = Client::connect(&server.url).await?;
    let (from, to) = (format!(":{}", server.port), format!(":{}", meter.port));
    let metered = Client::connect(&server.url.replace(&from, &to)).await?;

    let mut measurements = 0;
    let mut measure = async |row: &Row, client: &Client, n| {
        (server.clear)();
        measurements += 1;
        let prefix = format!("m{measurements}:");
        let stage = Stage {
            n,
            client,
            locks: client.locks(&prefix),
            other: other.locks(&prefix),
            prefix,
            meter: &meter,
            command: &arguments.command,
        };
        let failed = |error| format!("{}, {}: {error}", row.interface, row.feature);
        (row.run)(&stage).await.map_err(failed)
    };
    let mut worst = Vec::new();
    for row in ROWS {
        let title = format!("{} | {} | {}", server.name, row.interface, row.feature);
        if !title.contains(&arguments.only) {
            continue;
        }
        // The first call opens connections, loads scripts and prepares statements.
        if !arguments.is_time_only {
            measure(row, &metered, arguments.size).await?;
        }
        measure(row, &direct, arguments.size).await?;
        let mut lines = Vec::new();
        for n in [arguments.size, arguments.size * FACTOR] {
            if arguments.is_time_only {
                let time = measure(row, &direct, n).await?.time;
                println!(
                    "| {title} | {n} | | | | | | {:.1} | |",
                    time.as_secs_f64() * 1000.0
                );
                continue;
            }
            let counts = measure(row, &metered, n).await?.counts;
            let time = measure(row, &direct, n).await?.time;
            let line = Line::new(&title, row, n, counts, time);
            println!("{}", line.text);
            lines.push(line);
        }
        worst.extend(lines.into_iter().max_by(|a, b| a.ratio.total_cmp(&b.ratio)));
    }
    Ok(worst)
}

async fn run(arguments: &Arguments) -> Result<()> {
    let start = Instant::now();
    let redis = RedisServer::start();
    let postgres = PostgresServer::start();
    let servers = [
        Server {
            name: "Redis",
            url: redis.url(),
            port: redis.port(),
            // A list walks over the keys of all prefixes.
            clear: &|| drop(redis.cli(&["FLUSHALL"])),
        },
        Server {
            name: "PostgreSQL",
            url: postgres.url(),
            port: postgres.port(),
            clear: &|| (),
        },
    ];
    println!("{HEADER}");
    let mut lines = Vec::new();
    for server in servers {
        lines.extend(run_rows(server, arguments).await?);
    }
    if arguments.is_time_only {
        return Ok(());
    }
    if lines.is_empty() {
        return Err(format!("no row contains {:?}", arguments.only).into());
    }
    lines.sort_by(|a, b| b.ratio.total_cmp(&a.ratio));
    let seconds = start.elapsed().as_secs();
    println!("\nThe run took {seconds} s. The worst ratios to the floor:\n\n{HEADER}");
    for line in lines.iter().take(WORST) {
        println!("{}", line.text);
    }
    Ok(())
}

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let arguments = match Arguments::parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            eprintln!("{error}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    match run(&arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
