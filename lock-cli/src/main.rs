//! The `fencelock` command: runs a command while it holds a lock, and shows and releases locks.
//!
//! | Module | Job |
//! |---|---|
//! | `args`, `times`, `pitfalls` | arguments, and warnings about them |
//! | `help`, `manual` | help, completions and manual pages |
//! | `run`, `signals` | `fencelock run` and `lead`: decide when the command must end |
//! | `held` | takes the locks of `run`, and releases or keeps them |
//! | `environment` | what the command learns about its locks, and a `fencelock` inside it |
//! | `command`, `terminal` | the two child processes of `run`, and the terminal that the command needs |
//! | `starter` | the child process that becomes the command |
//! | `enforcer` | the child process that ends the command in time |
//! | `orphan`, `exit_order`, `zombies` | the enforcer releases the locks if `run` is killed |
//! | `inspect`, `watch` | `fencelock status`, `list` and `watch` |
//! | `report`, `job`, `table` | `status --all` and `list --table` |
//! | `check` | `fencelock check` |
//! | `init` | `fencelock init` |
//! | `release` | `fencelock release --force` |
//! | `store`, `password` | connects to the store |
//! | `local` | the directory of `--local` |
//! | `recorder` | remembers the owners of this process, and why a renewal failed |
//! | `exit`, `failure`, `log` | exit codes, errors and all other messages |
#![cfg_attr(
    not(unix),
    allow(dead_code, reason = "only `run` uses it, which needs Unix")
)]

mod args;
mod check;
#[cfg(unix)]
mod command;
mod duration;
#[cfg(unix)]
mod enforcer;
#[cfg(unix)]
mod environment;
mod exit;
#[cfg(unix)]
mod exit_order;
mod failure;
#[cfg(unix)]
mod held;
mod help;
mod init;
mod inspect;
mod job;
mod local;
mod log;
mod manual;
#[cfg(unix)]
mod orphan;
mod password;
mod pitfalls;
mod recorder;
mod release;
mod report;
#[cfg(unix)]
mod run;
#[cfg(unix)]
mod signals;
#[cfg(unix)]
mod starter;
mod store;
mod table;
#[cfg(unix)]
mod terminal;
mod times;
mod watch;
#[cfg(unix)]
mod zombies;

use std::process::ExitCode;

use args::{Arguments, Task};
use clap::{CommandFactory as _, FromArgMatches as _};
use failure::Failure;
use log::print_error;
use tracing::level_filters::LevelFilter;

fn main() -> ExitCode {
    let result = match internal() {
        Some(result) => result,
        None => match parse() {
            Ok(arguments) => start(arguments),
            Err(error) => {
                // For clap, `--help` and `--version` are errors that print to standard output.
                let _ = error.print();
                Ok(if error.use_stderr() { exit::USAGE } else { 0 })
            }
        },
    };
    log::flush();
    ExitCode::from(result.unwrap_or_else(|failure| {
        // With `--busy-code 0`, a busy lock is no error. Cron sends a mail for each output.
        if failure.code != 0 || log::is_verbose() {
            print_error(&failure);
        }
        failure.code
    }))
}

/// Runs this process as a child of `run`, if its arguments say so.
fn internal() -> Option<Result<u8, Failure>> {
    #[cfg(unix)]
    if let Ok(internal) = <args::Internal as clap::Parser>::try_parse() {
        return Some(match internal {
            args::Internal::Enforce(enforce) => Ok(enforcer::run(&enforce)),
            args::Internal::Start(start) => Err(starter::run(&start)),
        });
    }
    None
}

fn parse() -> Result<Arguments, clap::Error> {
    let matches = Arguments::command().try_get_matches();
    let matches = matches.map_err(pitfalls::with_suggestion)?;
    local::refuse_url(&matches)?;
    let arguments = Arguments::from_arg_matches(&matches)?;
    pitfalls::warn(&matches);
    Ok(arguments)
}

fn start(Arguments { task, verbose }: Arguments) -> Result<u8, Failure> {
    log::install(match &task {
        _ if verbose => LevelFilter::INFO,
        Task::Run(run) if run.busy_code == 0 => LevelFilter::OFF,
        _ => LevelFilter::WARN,
    });
    block_on(async {
        match task {
            #[cfg(unix)]
            Task::Run(run) => run::run(run).await,
            #[cfg(unix)]
            Task::Lead(lead) => run::run(lead.into()).await,
            #[cfg(not(unix))]
            Task::Run(_) | Task::Lead(_) => Err(Failure::new(
                exit::SYSTEM,
                "fencelock run and lead need process groups and signals, which only Unix has",
            )),
            Task::Status(status) => inspect::status(&status).await,
            Task::Watch(watch) => watch::watch(&watch).await,
            Task::List(list) => inspect::list(&list).await,
            Task::Check(check) => check::check(&check).await,
            Task::Init(store) => init::init(&store).await,
            Task::Release(release) => release::release(&release).await,
            Task::Completions { shell } => manual::completions(shell),
            Task::Man { directory } => manual::man(directory.as_deref()),
        }
    })
}

fn block_on<T>(task: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    // One thread is enough: neither renewing the lock nor watching the command blocks it.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::system("start a runtime", &error))?;
    let result = runtime.block_on(task);
    // Does not wait for a password file that cannot be read now, such as a pipe without a writer.
    runtime.shutdown_background();
    result
}
