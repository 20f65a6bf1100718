//! The `fencelock` command: runs a command while it holds a lock, and shows and releases locks.
//!
//! | Module | Job |
//! |---|---|
//! | `options` | arguments and help |
//! | `commands` | the subcommands |
//! | `supervisor` | the processes of `run` and `lead` |
//! | `store` | connects to the store |
//! | `exit`, `failure`, `log` | exit codes, errors and all other messages |
#![cfg_attr(
    not(unix),
    allow(dead_code, reason = "only `run` uses it, which needs Unix")
)]

mod commands;
mod duration;
mod exit;
mod failure;
mod log;
mod options;
mod store;
#[cfg(unix)]
mod supervisor;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use clap::parser::ValueSource;
use commands::{check, init, inspect, jobs, manual, release, revoke, watch};
use failure::Failure;
use log::print_error;
use options::args::{Arguments, Task};
use options::pitfalls;
use store::local;
use tracing::level_filters::LevelFilter;
#[cfg(unix)]
use {
    commands::run,
    options::args,
    supervisor::{enforcer, starter},
};

fn main() -> ExitCode {
    let result = match internal() {
        Some(result) => result,
        None => match parse() {
            Ok(arguments) => start(arguments),
            Err(error) => {
                // For clap, `--help` and `--version` are errors that print to standard output.
                let _ = pitfalls::print_without_secrets(&error);
                Ok(if error.use_stderr() { exit::USAGE } else { 0 })
            }
        },
    };
    log::flush();
    ExitCode::from(result.unwrap_or_else(|failure| {
        // With `--busy-code 0`, a busy lock is not an error. Stay silent, because cron mails all
        // output.
        if failure.code != 0 || log::is_verbose() {
            print_error(&failure);
        }
        failure.code
    }))
}

/// Runs the enforcer or the starter, if the arguments name one of these internal subcommands.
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
    let matches = Arguments::parser().try_get_matches();
    let matches = matches.map_err(pitfalls::with_suggestion)?;
    local::refuse_url(&matches)?;
    let mut arguments = Arguments::from_arg_matches(&matches)?;
    pitfalls::check_keys(&matches)?;
    // With `--prefix`, the key is always a name, even if that name begins with the prefix.
    match pitfalls::prefix_source(&matches) {
        Some(ValueSource::EnvVariable) => arguments.task.accept_whole_key(),
        Some(ValueSource::DefaultValue) => pitfalls::warn_of_ignored_prefix(),
        _ => {}
    }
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
            Task::Candidates(args) => inspect::candidates(&args).await,
            Task::Watch(watch) => watch::watch(&watch).await,
            Task::List(list) => inspect::list(&list).await,
            Task::Jobs(args) => jobs::jobs(&args).await,
            Task::Check(check) => check::check(&check).await,
            Task::Init(store) => init::init(&store).await,
            Task::Revoke(args) => revoke::revoke(&args).await,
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
    // Do not wait for a blocked read of the password file, such as a pipe without a writer.
    runtime.shutdown_background();
    result
}
