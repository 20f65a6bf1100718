//! The command line: arguments, their defaults and their descriptions. `run_args.rs` has those of
//! `run` and `lead`, and `help.rs` has longer texts.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Command, CommandFactory as _, Parser, Subcommand};

use crate::options::help;
use crate::options::run_args::{Lead, Run};
use crate::options::store_args::{LockArgs, StoreArgs};
use crate::options::times;

/// Runs a command while it holds a distributed lock.
#[derive(Debug, Parser)]
#[command(
    name = "fencelock",
    version,
    about = "Runs a command while it holds a distributed lock, and ends the command in time if the lock is lost",
    after_help = "`fencelock --help` has examples, and the URLs of all stores.",
    after_long_help = format!("{}\n\n{}", help::EXAMPLES, help::URLS)
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) task: Task,

    /// Tell each step on standard error
    #[arg(short, long, global = true, display_order = 100)]
    pub(crate) verbose: bool,
}

impl Arguments {
    /// The definition for parsing. Its `run --help` has one line for each option and a summary,
    /// because the manual page has the rest. `run -h` has only the usual options.
    pub(crate) fn parser() -> Command {
        let command = Self::command();
        if std::env::args_os().any(|argument| argument == "-h") {
            return command;
        }
        command.mut_subcommands(|task| {
            if task.get_name() != "run" {
                return task;
            }
            let (summary, reference) = (help::RUN_SUMMARY, help::RUN_VARIABLES_AND_CODES);
            task.mut_args(|option| option.long_help(None).hide_short_help(false))
                .after_long_help(None)
                .after_help(format!("{summary}\n\n{reference}"))
        })
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Run a command while holding a lock
    #[command(after_long_help = format!("{}\n\n{}", help::RUN_DETAILS, help::RUN_VARIABLES_AND_CODES))]
    Run(Run),
    /// Leader election: run a command on one machine at a time, and again after a loss
    #[command(after_long_help = help::LEAD)]
    Lead(Lead),
    /// Print the live candidates of an election that use --listed, and mark the leader
    Candidates(Candidates),
    /// Print the state of a lock: `free`, or `held` with label, remaining time and fencing token
    #[command(after_long_help = help::STATUS)]
    Status(Status),
    /// Print the state of a lock now and when it changes, until interrupted
    Watch(Watch),
    /// Print the locks that are held, with label, remaining time and fencing token
    List(List),
    /// Print how the jobs of --once-per have ended, and whether one is overdue
    #[command(after_long_help = help::JOBS)]
    Jobs(Jobs),
    /// Take a lock from its holder, for operators: needs --force
    #[command(after_long_help = help::RELEASE)]
    Release(Release),
    /// Check the connection, the permissions and the store's settings, and say what to do
    #[command(after_long_help = help::CHECK)]
    Check(Check),
    /// Create what the store needs: a table, its migration, or a collection
    #[command(after_long_help = help::INIT)]
    Init(StoreArgs),
    /// Print the script with which a shell completes commands and options
    #[command(after_long_help = help::COMPLETIONS)]
    Completions { shell: clap_complete::Shell },
    /// Print the manual page, or write the pages of all commands into a directory
    Man {
        /// Such as /usr/local/share/man/man1
        directory: Option<PathBuf>,
    },
}

/// The child processes of `run`. They are no [`Task`], so that no help, suggestion or completion
/// names them.
#[cfg(unix)]
#[derive(Debug, Parser)]
pub(crate) enum Internal {
    /// Ends the command in time.
    Enforce(Enforce),
    /// Becomes the command.
    Start(Start),
}

#[derive(Debug, Args)]
pub(crate) struct Status {
    #[command(flatten)]
    pub(crate) lock: LockArgs,

    /// Print each holder and since when it holds, the waiters, and the last runs of a job
    #[arg(short, long)]
    pub(crate) all: bool,

    /// Print a JSON object
    #[arg(long)]
    pub(crate) json: bool,

    /// The exit code if the lock is held. A free lock has the exit code 0
    #[arg(long, value_name = "CODE", default_value_t = 0)]
    pub(crate) busy_code: u8,
}

#[derive(Debug, Args)]
pub(crate) struct Watch {
    #[command(flatten)]
    pub(crate) lock: LockArgs,

    /// Print a JSON object on each line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Candidates {
    #[command(flatten)]
    pub(crate) lock: LockArgs,

    /// Print a JSON object for each candidate, one on each line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    pub(crate) store: StoreArgs,

    /// Print a table for people: each holder, how long it has held its lock, and the waiters
    ///
    /// A ? stands for what the store does not know.
    #[arg(long, conflicts_with = "json")]
    pub(crate) table: bool,

    /// Print a JSON object on each line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Jobs {
    /// The name of one job. Default: all jobs of the prefix
    #[arg(short, long, value_name = "KEY")]
    pub(crate) key: Option<String>,

    #[command(flatten)]
    pub(crate) store: StoreArgs,

    /// Exit with 1 if a job has not succeeded within this time, such as 26h
    #[arg(long, value_name = "TIME", value_parser = times::duration)]
    pub(crate) max_age: Option<Duration>,

    /// Delete the history of a retired job. A period that is done stays done
    #[arg(long, requires = "key", conflicts_with_all = ["max_age", "json"])]
    pub(crate) forget: bool,

    /// Print a JSON object on each line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    #[command(flatten)]
    pub(crate) store: StoreArgs,

    /// Print a JSON object for each check, one on each line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Release {
    #[command(flatten)]
    pub(crate) lock: LockArgs,

    /// Confirms that the lock is taken from its holder
    #[arg(long, required = true)]
    force: bool,

    /// End only the holders with exactly this label, such as one holder of a semaphore
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) label: Option<String>,

    /// Release only if the lock still has this fencing token, which `status` and `list` print
    #[arg(long, value_name = "N")]
    pub(crate) if_token: Option<u64>,

    /// Also delete a string that looks like data: a JSON object or array, or more than 512 bytes
    #[arg(long)]
    pub(crate) delete_data: bool,

    /// Also end a transaction that has checked the lock and blocks it, and roll it back
    #[arg(long)]
    pub(crate) end_transaction: bool,
}

#[cfg(unix)]
#[derive(Debug, Args)]
pub(crate) struct Enforce {
    /// How long before the deadline the group gets SIGTERM, in milliseconds
    #[arg(long)]
    pub(crate) grace: u64,

    /// How long before the deadline the group gets SIGKILL, in milliseconds
    #[arg(long)]
    pub(crate) margin: u64,

    /// The process of `fencelock run`
    #[arg(long, default_value_t = 0)]
    pub(crate) parent: i32,
}

#[cfg(unix)]
#[derive(Debug, Args)]
pub(crate) struct Start {
    #[arg(required = true, last = true)]
    pub(crate) command: Vec<std::ffi::OsString>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_valid() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn documented_commands_are_valid() {
        let read = |file: &str| {
            let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
            std::fs::read_to_string(path).unwrap()
        };
        let examples = help::EXAMPLES.to_owned();
        for (text, least) in [
            (examples, 8),
            (read("README.md"), 10),
            (read("../README.md"), 6),
            (read("../src/guide/leader-election.md"), 1),
            (read("../src/guide/operations.md"), 2),
        ] {
            // In Markdown, commands stand in a block, or between backticks. `#` starts a comment.
            let parts = text.lines().flat_map(|line| line.split(['`', '#']));
            let commands = parts.map(str::trim).filter(|part| {
                part.starts_with("fencelock ") && part.contains(" --key ")
                    || part.starts_with("fencelock list --")
            });
            let mut count = 0_u32;
            for command in commands {
                if let Err(error) = Arguments::try_parse_from(command.split_whitespace()) {
                    panic!("{command}: {error}");
                }
                count = count.saturating_add(1);
            }
            assert!(count >= least, "{count} commands in:\n{text}");
        }
    }

    #[test]
    fn release_needs_force() {
        let release = ["fencelock", "release", "--key", "k", "--url", "redis://h"];
        assert!(Arguments::try_parse_from(release).is_err());
    }
}
