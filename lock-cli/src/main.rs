//! The `fencelock` command: runs a command while it holds a lock, and shows and releases locks.
//!
//! | Module | Job |
//! |---|---|
//! | `args`, `help` | arguments and help |
//! | `run`, `signals`, `label` | `fencelock run` and `lead`: take the lock, and decide when the command must end |
//! | `environment` | what the command learns about its locks, and a `fencelock` inside it |
//! | `command`, `terminal` | the two child processes of `run`, and the terminal that the command needs |
//! | `starter` | the child process that becomes the command |
//! | `enforcer` | the child process that ends the command in time |
//! | `inspect` | `fencelock status`, `watch` and `list` |
//! | `report`, `table` | `status --all` and `list --table` |
//! | `check` | `fencelock check` |
//! | `init` | `fencelock init` |
//! | `release` | `fencelock release --force` |
//! | `store`, `password` | connects to the store |
//! | `local` | the directory of `--local` |
//! | `renewals` | remembers why a renewal failed |
//! | `exit`, `failure` | exit codes and errors |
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
mod failure;
mod help;
mod init;
mod inspect;
#[cfg(unix)]
mod label;
mod local;
mod password;
mod release;
mod renewals;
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

use std::fmt::Display;
use std::io::{self, Write as _};
use std::process::ExitCode;

use args::{Arguments, Task};
use clap::{CommandFactory as _, FromArgMatches as _};
use failure::Failure;

fn main() -> ExitCode {
    let arguments = match parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            // For clap, `--help` and `--version` are errors that print to standard output.
            let code = if error.use_stderr() { exit::USAGE } else { 0 };
            let _ = error.print();
            return ExitCode::from(code);
        }
    };
    match start(arguments.task) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            // With `--busy-code 0`, a busy lock is no error. Cron sends a mail for each output.
            if failure.code != 0 {
                print_error(&failure);
            }
            ExitCode::from(failure.code)
        }
    }
}

fn parse() -> Result<Arguments, clap::Error> {
    let matches = Arguments::command().try_get_matches()?;
    local::refuse_url(&matches)?;
    Arguments::from_arg_matches(&matches)
}

/// Prints an error message. If standard error is closed, the message is lost: `eprintln!` would
/// panic.
pub(crate) fn print_error(message: &impl Display) {
    let _ = writeln!(io::stderr(), "fencelock: {message}");
}

fn start(task: Task) -> Result<u8, Failure> {
    #[cfg(unix)]
    match &task {
        Task::Enforce(enforce) => return Ok(enforcer::run(enforce)),
        Task::Start(start) => return Err(starter::run(start)),
        _ => {}
    }
    // One thread is enough: neither renewing the lock nor watching the command blocks it.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::system("start a runtime", &error))?;
    let result = runtime.block_on(async {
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
            Task::Watch(watch) => inspect::watch(&watch).await,
            Task::List(list) => inspect::list(&list).await,
            Task::Check(check) => check::check(&check).await,
            Task::Init(store) => init::init(&store).await,
            Task::Release(release) => release::release(&release).await,
            #[cfg(unix)]
            Task::Enforce(_) | Task::Start(_) => Ok(exit::USAGE),
        }
    });
    // Does not wait for a password file that cannot be read now, such as a pipe without a writer.
    runtime.shutdown_background();
    result
}
