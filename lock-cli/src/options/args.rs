//! The command line: arguments, their defaults and their descriptions. `run_args.rs` has those of
//! `run` and `lead`, and `help.rs` has longer texts.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, Args, Command, CommandFactory as _, Parser, Subcommand};

use crate::options::help;
use crate::options::run_args::{Lead, Run};
use crate::options::store_args::{LockArgs, StoreArgs};
use crate::options::times;

/// Runs a command while it holds a distributed lock.
#[derive(Debug, Parser)]
#[command(
    name = "fencelock",
    version,
    about = "Runs a command while it holds a distributed lock, and terminates the command if the lock is lost",
    after_help = "`fencelock --help` has examples, and the URLs of all stores.",
    after_long_help = format!("{}\n\n{}\n\n{}", help::EXAMPLES, help::URLS, help::USAGE_NOTES)
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) task: Task,

    /// Log each step to standard error
    #[arg(short, long, global = true, display_order = 100)]
    pub(crate) verbose: bool,
}

impl Arguments {
    /// The definition that parses the command line. It shortens `run --help` and `status --help`,
    /// because the manual pages have the details. `run -h` shows only the common options.
    pub(crate) fn parser() -> Command {
        let command = Self::command();
        if std::env::args_os().any(|argument| argument == "-h") {
            return command;
        }
        command.mut_subcommands(|task| {
            if task.get_name() == "status" {
                return task.after_long_help(help::STATUS);
            }
            if task.get_name() != "run" {
                return task;
            }
            let summary = help::RUN_SUMMARY;
            let reference = help::RUN_VARIABLES_AND_CODES;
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
    #[command(mut_arg("prefix", without_variable))]
    Run(Run),
    /// Leader election: run a command on one machine at a time, with failover
    #[command(after_long_help = help::LEAD)]
    #[command(mut_arg("prefix", without_variable))]
    Lead(Lead),
    /// List the live candidates that were started with --listed, and mark the leader
    #[command(after_long_help = help::CANDIDATES)]
    Candidates(Candidates),
    /// Print the state of a lock: `free`, or `held` with label, remaining time and fencing token
    #[command(after_long_help = format!("{}\n\n{}\n\n{}", help::STATUS, help::LOCK_JSON, help::STATUS_ALL_JSON))]
    Status(Status),
    /// Print the state of a lock and each change of it, until interrupted
    #[command(after_long_help = format!("{}\n\n{}", help::WATCH, help::LOCK_JSON))]
    Watch(Watch),
    /// Print the locks that are held, with label, remaining time and fencing token
    #[command(after_long_help = format!("{}\n\n{}", help::LIST, help::LOCK_JSON))]
    List(List),
    /// Print the latest results of --once-per jobs, and whether a job is overdue
    #[command(after_long_help = help::JOBS)]
    Jobs(Jobs),
    /// Take a lock from its holder without an overlap, for operators
    #[command(after_long_help = help::REVOKE)]
    Revoke(Revoke),
    /// Release the lock of a dead holder immediately, for operators: requires --force
    #[command(after_long_help = help::RELEASE)]
    Release(Release),
    /// Check the connection, the permissions and the store's settings, and suggest fixes
    #[command(after_long_help = help::CHECK)]
    Check(Check),
    /// Create or migrate the table or collection that the store needs
    #[command(after_long_help = help::INIT)]
    Init(StoreArgs),
    /// Print a shell completion script
    #[command(after_long_help = help::COMPLETIONS)]
    Completions { shell: clap_complete::Shell },
    /// Print the manual page, or write the pages of all commands into a directory
    Man {
        /// The output directory, such as /usr/local/share/man/man1
        directory: Option<PathBuf>,
    },
}

/// `run` and `lead` ignore `LOCK_PREFIX`, as they do in 0.2.0. Otherwise one crontab would lock
/// different keys on machines with different versions.
fn without_variable(prefix: Arg) -> Arg {
    let help = "The prefix of the key. It must match that of the services that share the lock";
    prefix.env(None).help(help)
}

impl Task {
    /// Removes the prefix from the start of `--key`, so that the option can be a whole key. The
    /// prefix must end with a separator, because `jobs` is no whole key under the prefix `job`.
    pub(crate) fn accept_whole_key(&mut self) {
        let (key, store) = match self {
            Self::Candidates(Candidates { lock, .. })
            | Self::Status(Status { lock, .. })
            | Self::Watch(Watch { lock, .. })
            | Self::Revoke(Revoke { lock, .. })
            | Self::Release(Release { lock, .. }) => (&mut lock.key, &lock.store),
            Self::Jobs(Jobs {
                key: Some(key),
                store,
                ..
            }) => (key, &*store),
            _ => return,
        };
        if !store.prefix.ends_with(char::is_alphanumeric) {
            *key = key.trim_prefix(&store.prefix).to_owned();
        }
    }
}

/// The child processes of `run`. They are not variants of [`Task`], so that they do not appear in
/// the help, in suggestions or in completions.
#[cfg(unix)]
#[derive(Debug, Parser)]
pub(crate) enum Internal {
    /// Runs the enforcer, which terminates the command before the lock's deadline.
    Enforce(Enforce),
    /// Runs the starter, which replaces itself with the command.
    Start(Start),
}

#[derive(Debug, Args)]
pub(crate) struct Status {
    #[command(flatten)]
    pub(crate) lock: LockArgs,

    /// Print all holders with their ages, the waiters, and the latest runs of a job
    #[arg(short, long)]
    pub(crate) all: bool,

    /// Print a JSON object. The manual page lists its fields
    #[arg(long)]
    pub(crate) json: bool,

    /// The exit code if the lock is held. If it is free, the exit code is 0
    #[arg(long, value_name = "CODE", default_value_t = 0)]
    pub(crate) busy_code: u8,
}

impl Status {
    /// Whether no option shows that a script runs the command. cron would mail each notice.
    pub(crate) const fn is_for_people(&self) -> bool {
        !self.json && self.busy_code == 0
    }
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

    /// Print a table with each holder, how long it has held its lock, and the waiters
    ///
    /// A ? marks a value that the store does not know.
    #[arg(long, conflicts_with = "json")]
    pub(crate) table: bool,

    /// Print a JSON object on each line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Jobs {
    /// The name of one job. Default: all jobs with the prefix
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

    /// Give a job new starts: delete its counted starts. A period that is done stays done
    #[arg(long, requires = "key", conflicts_with_all = ["max_age", "json", "forget"])]
    pub(crate) reset_starts: bool,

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
pub(crate) struct Revoke {
    #[command(flatten)]
    pub(crate) lock: LockArgs,

    /// Revoke only the holders with exactly this label, such as one holder of a semaphore
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) label: Option<String>,

    /// Revoke only if the lock still has this fencing token, which `status` and `list` print
    #[arg(long, value_name = "N")]
    pub(crate) if_token: Option<u64>,

    /// Exit without waiting until the revoked entries have expired
    #[arg(long)]
    pub(crate) no_wait: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Release {
    #[command(flatten)]
    pub(crate) lock: LockArgs,

    /// Confirm that you want to take the lock away from its holder
    #[arg(long, required = true)]
    force: bool,

    /// Remove only the holders with exactly this label, such as one holder of a semaphore
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) label: Option<String>,

    /// Release only if the lock still has this fencing token, which `status` and `list` print
    #[arg(long, value_name = "N")]
    pub(crate) if_token: Option<u64>,

    /// On Redis, also delete a string that fencelock did not write, such as another library's lock
    #[arg(long)]
    pub(crate) delete_data: bool,

    /// Also terminate and roll back a transaction that has checked the lock and blocks it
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

    /// The PID of `fencelock run`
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
            (read("../src/guide/troubleshooting.md"), 2),
        ] {
            // In Markdown, commands are in a code block or between backticks. `#` starts a comment.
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
