//! Several processes that use locks on a Redis server while faults are injected. Afterwards it
//! checks that the locks kept their promises.
//!
//! - Processes are paused for longer than their locks last, killed and restarted.
//! - Connections are reset, delayed and silenced. Requests and replies are lost or late.
//! - The server is paused, closes connections and forgets its scripts.
//!
//! The processes take the same locks as writers, as readers and as semaphores. Each records when it
//! held a lock, and writes to a register that refuses old fencing tokens. No lock may have too many
//! holders at a time, no holder may be refused, and no stale write may be accepted.
//!
//! ```sh
//! cargo run --release -p tools --bin nemesis -- --seconds 60 --processes 5
//! cargo run --release -p tools --bin nemesis -- --client both
//! ```

#[cfg(target_os = "linux")]
mod plan;
#[cfg(target_os = "linux")]
mod run;
#[cfg(target_os = "linux")]
mod task;
#[cfg(target_os = "linux")]
mod worker;

use std::process::ExitCode;

#[cfg(target_os = "linux")]
type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    linux::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("nemesis: this needs Linux, for a clock that all processes share");
    ExitCode::from(2)
}

#[cfg(target_os = "linux")]
mod linux {
    use std::ops::RangeInclusive;
    use std::process::{Command, ExitCode};
    use std::str::FromStr;

    use lexopt::prelude::*;
    use tokio::signal::unix::{SignalKind, signal};

    use super::Result;
    use super::run::{Options, run};
    use super::worker::{Client, Worker};

    const HELP: &str = "\
Several processes use locks on a Redis server, which this program starts, while
faults are injected. Afterwards it checks when they held locks, and their writes.

Usage: nemesis [--seconds N] [--processes N] [--seed N] [--lose-data]
               [--client redis|fred|both] [--broken lock|clock|token|limit]
               [--schedule]

  --seconds N    the duration, 1 to 86400. Default: 60
  --processes N  the number of processes, 2 to 64. Default: 5
  --seed N       reproduces the faults and the actions of each task, with the
                 same other arguments, but not how the operating system
                 schedules them. Default: random
  --lose-data    also flushes the server, and restarts it empty. Then two
                 processes can hold a lock until the first one's deadline,
                 but the register still accepts no stale write
  --client NAME  redis, fred or both. Default: redis
  --broken HOW   breaks a rule, to show that the check finds it:
                 lock: no locks are taken. clock: locks are not renewed, and
                 their holders ignore the deadlines. token: fencing tokens
                 repeat and go back. limit: all locks are shared
  --schedule     only prints the faults and their times
  -h, --help     this text

Exit code: 0 if every check passed, 1 if one failed or on an error, 2 for wrong
arguments. Needs redis-server. Keeps the histories of a run that failed.";

    #[tokio::main]
    async fn start(options: Options) -> Result<bool> {
        let program = std::env::current_exe()?;
        // Printed first, so that a run that is killed can be repeated too.
        println!("{}", options.command());
        let mut terminated = signal(SignalKind::terminate())?;
        let mut interrupted = signal(SignalKind::interrupt())?;
        // A run that is dropped stops its server and its processes.
        let outcome = tokio::select! {
            outcome = run(options, move || Command::new(&program)) => outcome?,
            _ = terminated.recv() => return Err("terminated".into()),
            _ = interrupted.recv() => return Err("interrupted".into()),
        };
        println!("{outcome}");
        println!("seed {}", options.seed);
        Ok(outcome.is_sound())
    }

    pub(super) fn main() -> ExitCode {
        let ended = match Worker::told() {
            Ok(Some(worker)) => worker.run().map(|()| true),
            Err(error) => Err(error),
            Ok(None) => match parse() {
                Ok(Some((options, false))) => start(options),
                Ok(Some((options, true))) => print_schedule(&options),
                Ok(None) => {
                    println!("{HELP}");
                    return ExitCode::SUCCESS;
                }
                Err(error) => {
                    eprintln!("nemesis: {error}\nTry --help.");
                    return ExitCode::from(2);
                }
            },
        };
        match ended {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("nemesis: {error}");
                ExitCode::FAILURE
            }
        }
    }

    fn print_schedule(options: &Options) -> Result<bool> {
        println!("seed {}", options.seed);
        for (at, fault) in options.schedule()?.faults() {
            println!("{:9.3} s  {fault}", at.as_secs_f64());
        }
        Ok(true)
    }

    /// The options, and whether to print only the schedule. `None` for `--help`.
    fn parse() -> Result<Option<(Options, bool)>> {
        let mut parser = lexopt::Parser::from_env();
        let mut options = Options {
            seconds: 60,
            processes: 5,
            // Short enough to type.
            seed: fastrand::u64(..1_000_000),
            lose_data: false,
            broken: None,
            client: Client::Redis,
        };
        let mut only_schedule = false;
        while let Some(argument) = parser.next()? {
            match argument {
                Long("seconds") => options.seconds = number("--seconds", &mut parser, 1..=86_400)?,
                Long("processes") => {
                    options.processes = number("--processes", &mut parser, 2..=64)?;
                }
                Long("seed") => options.seed = number("--seed", &mut parser, 0..=u64::MAX)?,
                Long("lose-data") => options.lose_data = true,
                Long("broken") => options.broken = Some(parser.value()?.string()?.parse()?),
                Long("client") => options.client = parser.value()?.string()?.parse()?,
                Long("schedule") => only_schedule = true,
                Short('h') | Long("help") => return Ok(None),
                other => return Err(other.unexpected().into()),
            }
        }
        Ok(Some((options, only_schedule)))
    }

    fn number<N: FromStr + PartialOrd + std::fmt::Display>(
        option: &str,
        parser: &mut lexopt::Parser,
        bounds: RangeInclusive<N>,
    ) -> Result<N> {
        let text = parser.value()?.string()?;
        match text.parse() {
            Ok(number) if bounds.contains(&number) => Ok(number),
            _ => {
                let (least, most) = bounds.into_inner();
                Err(format!("{option} {text:?}: use a number from {least} to {most}").into())
            }
        }
    }
}
