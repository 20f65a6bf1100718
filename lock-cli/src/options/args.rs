//! The command line: arguments, their defaults and their descriptions. `help.rs` has longer texts.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Command, CommandFactory as _, Parser, Subcommand};
use fencelock::Per;

use crate::options::help;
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

/// The lock, and the store that has it.
#[derive(Debug, Args)]
pub(crate) struct LockArgs {
    /// The name of the lock
    #[arg(short, long, value_name = "KEY")]
    pub(crate) key: String,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// The store, and the prefix of its locks.
#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// The prefix of the key. Use the one that the services with the same lock use
    #[arg(
        short,
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) prefix: String,

    /// The store, such as redis://host or postgres://user@host/database
    ///
    /// `fencelock --help` lists all URLs. Give --url three or five times for a quorum (Redlock).
    #[arg(
        short,
        long,
        value_name = "URL",
        env = "LOCK_URL",
        hide_env_values = true
    )]
    pub(crate) url: Vec<String>,

    /// Use locks of this user on this machine, which need no server
    ///
    /// Not with --url, and LOCK_URL is ignored. `fencelock --help` says where they are. A pause
    /// longer than the ttl, as when a laptop sleeps, kills the command: use a longer --ttl there.
    #[arg(long)]
    pub(crate) local: bool,

    /// A file with the password
    ///
    /// It is read again for each connection. The user is in the URL, or on a line before the
    /// password.
    #[arg(long, value_name = "FILE", env = "LOCK_PASSWORD_FILE", value_hint = clap::ValueHint::FilePath)]
    password_file: Option<OsString>,

    /// For servers that allow no TIME in scripts: see `fencelock --help`
    #[arg(long, hide_short_help = true)]
    pub(crate) without_server_clock: bool,

    /// For servers and users without PUBLISH or SUBSCRIBE: see `fencelock --help`
    #[arg(long, hide_short_help = true)]
    pub(crate) without_wakeups: bool,

    /// The PostgreSQL server itself, if --url leads to a pooler: see `fencelock --help`
    #[arg(
        long,
        value_name = "URL",
        env = "LOCK_WAKEUP_URL",
        hide_env_values = true,
        hide_short_help = true
    )]
    pub(crate) wakeup_url: Option<String>,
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
#[command(group = ArgGroup::new("period").args(["once_per", "every", "leave_to_expire"]))]
pub(crate) struct Run {
    /// The name of the lock. Several `--key` take all of these locks or none
    #[arg(short, long = "key", value_name = "KEY", required = true)]
    pub(crate) keys: Vec<String>,

    #[command(flatten)]
    pub(crate) store: StoreArgs,

    #[command(flatten)]
    pub(crate) hold: Hold,

    /// How long to wait for the lock and for its server, such as 90, 10m or forever
    #[arg(short, long, value_name = "TIME", default_value = "30s", value_parser = times::wait)]
    pub(crate) wait: Duration,

    /// Make one attempt instead of waiting
    #[arg(short = 'n', long = "try", conflicts_with = "wait")]
    pub(crate) one_attempt: bool,

    /// Take a read-write lock as a reader
    ///
    /// Any number of commands with --shared run together, but never with one without it.
    #[arg(short, long, conflicts_with_all = ["at_most", "period"])]
    pub(crate) shared: bool,

    /// Take one of N permits of a semaphore
    ///
    /// Use the same N for all of them, because the smallest one applies. With --every, N commands
    /// can succeed in that time.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) at_most: Option<u32>,

    /// Succeed once for each minute, hour, day, week or month, or each 15m or 6h
    ///
    /// Minutes must divide an hour, and hours a day. On all machines together: see
    /// "Scheduled jobs" below.
    #[arg(long, value_name = "PERIOD", value_parser = times::PerParser)]
    #[arg(conflicts_with = "at_most", hide_possible_values = true)]
    pub(crate) once_per: Option<Per>,

    /// The time zone of --once-per, such as Europe/Berlin
    ///
    /// Default: that of CRON_TZ, of TZ, or of the system.
    #[arg(conflicts_with_all = ["every", "leave_to_expire", "shared", "at_most"])]
    #[arg(
        long,
        value_name = "ZONE",
        requires = "once_per",
        hide_short_help = true
    )]
    pub(crate) time_zone: Option<String>,

    /// Succeed at most once in this time, such as 1h or 7days
    ///
    /// On all machines together. If the command succeeds, the lock stays busy until 99 % of this
    /// time has passed since the start. For a job that cron starts, use --once-per.
    #[arg(long, value_name = "TIME", value_parser = times::duration)]
    pub(crate) every: Option<Duration>,

    /// The same as --every with the time of --ttl
    #[arg(long, hide_short_help = true)]
    pub(crate) leave_to_expire: bool,

    /// Do not run again in this period, even if the command fails
    ///
    /// With --once-per, the period is used up before the command starts. With --every, it is used
    /// up when the command ends, but not if its machine dies.
    #[arg(long, requires = "period")]
    pub(crate) any_result: bool,

    /// The exit code if the lock is busy. Use 0 for cron, which prints nothing then
    ///
    /// With 0, warnings about the store need --verbose too.
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = crate::exit::BUSY)]
    pub(crate) busy_code: u8,

    /// The exit code if the period of --once-per is done. Default: that of --busy-code
    #[arg(conflicts_with_all = ["every", "leave_to_expire", "shared", "at_most"])]
    #[arg(
        long,
        value_name = "CODE",
        requires = "once_per",
        hide_short_help = true
    )]
    pub(crate) done_code: Option<u8>,

    /// Whether the command starts again after a loss of the lock.
    #[arg(skip)]
    pub(crate) leads: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Lead {
    #[command(flatten)]
    lock: LockArgs,

    #[command(flatten)]
    hold: Hold,
}

/// A leader runs under its lock, for which it waits as long as it takes.
impl From<Lead> for Run {
    fn from(Lead { lock, hold }: Lead) -> Self {
        Self {
            keys: vec![lock.key],
            store: lock.store,
            hold,
            wait: Duration::MAX,
            one_attempt: false,
            shared: false,
            at_most: None,
            once_per: None,
            time_zone: None,
            every: None,
            leave_to_expire: false,
            any_result: false,
            busy_code: crate::exit::BUSY,
            done_code: None,
            leads: true,
        }
    }
}

/// A command, and how it runs while its lock is held.
#[derive(Debug, Args)]
pub(crate) struct Hold {
    /// How long the lock lasts without renewal, 1s to 24h
    ///
    /// If this machine dies, others wait for this long.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = times::ttl)]
    pub(crate) ttl: Duration,

    /// How long the command has after SIGTERM if the lock cannot be renewed
    ///
    /// It gets the signal this long before the lock's deadline. Default: a third of the ttl, at
    /// most 10s. The processes that a command leaves running get this long to finish, too.
    #[arg(long, value_name = "TIME", value_parser = times::duration)]
    pub(crate) grace: Option<Duration>,

    /// How long an attempt, a renewal or a release may take, for a high-latency store
    ///
    /// At most (ttl - grace) / 4. Default: a fifth of the ttl, at most 2s. With the default,
    /// renewals get about a fifth of the ttl, at most 10s, and so do attempts while the store is
    /// slow.
    #[arg(long, value_name = "TIME", value_parser = times::duration, hide_short_help = true)]
    pub(crate) op_timeout: Option<Duration>,

    /// End the command when it has held the lock for this long
    ///
    /// As if the lock were lost. It gets SIGTERM one grace earlier.
    #[arg(long, value_name = "TIME", value_parser = times::duration)]
    pub(crate) hold_at_most: Option<Duration>,

    /// Forward signals to the command only, and not to its child processes
    ///
    /// For a worker that finishes its running jobs after SIGTERM. If the lock is lost, all of them
    /// are ended.
    #[arg(long, hide_short_help = true)]
    pub(crate) signal_command_only: bool,

    /// What others see of this holder, at most 128 bytes. Default: host:pid
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,

    /// The command and its arguments, after `--`
    #[arg(value_name = "COMMAND", required = true, last = true)]
    pub(crate) command: Vec<OsString>,
}

impl StoreArgs {
    /// An empty variable counts as unset.
    pub(crate) fn password_file(&self) -> Option<PathBuf> {
        self.password_file
            .as_ref()
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    }
}

impl Run {
    /// The time of `--every` or `--leave-to-expire`.
    pub(crate) fn interval(&self) -> Option<Duration> {
        self.every.or(self.leave_to_expire.then_some(self.hold.ttl))
    }

    /// The label of the lock.
    pub(crate) fn label(&self) -> String {
        self.hold
            .label
            .clone()
            .unwrap_or_else(fencelock::process_label)
    }
}

impl Hold {
    /// How long before the deadline the command gets SIGTERM.
    pub(crate) fn grace(&self) -> Duration {
        let third = self.ttl.checked_div(3).unwrap_or_default();
        self.grace.unwrap_or(third.min(Duration::from_secs(10)))
    }

    /// Two requests over a dead connection, and one over the next, must end before the command gets
    /// SIGTERM.
    pub(crate) fn longest_op_timeout(&self) -> Duration {
        times::divide(self.ttl.saturating_sub(self.grace()), 4)
    }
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
    pub(crate) command: Vec<OsString>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &[&str]) -> Result<Run, clap::Error> {
        let head = ["fencelock", "run", "--key", "k", "--url", "redis://h"];
        match Arguments::try_parse_from(head.iter().chain(arguments))?.task {
            Task::Run(run) => Ok(run),
            other => panic!("{other:?}"),
        }
    }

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
    fn arguments_after_the_dashes_belong_to_the_command() {
        let run = parse(&["--try", "--", "echo", "--try", "-x"]).unwrap();
        assert_eq!(run.hold.command, ["echo", "--try", "-x"]);
        assert!(run.one_attempt && run.hold.ttl == Duration::from_secs(30));
    }

    #[test]
    fn the_default_grace_is_a_third_of_the_ttl_and_at_most_ten_seconds() {
        for (ttl, grace) in [("3s", 1), ("30s", 10), ("10m", 10)] {
            let run = parse(&["--ttl", ttl, "--", "true"]).unwrap();
            assert_eq!(run.hold.grace(), Duration::from_secs(grace), "{ttl}");
        }
    }

    #[test]
    fn invalid_arguments_are_refused() {
        for wrong in [
            &["--"][..],
            &["true"],
            &["--ttl", "900ms", "--", "true"],
            &["--ttl", "25h", "--", "true"],
            &["--ttl", "forever", "--", "true"],
            &["--try", "--wait", "5s", "--", "true"],
            &["--busy-code", "256", "--", "true"],
            &["--once-per", "year", "--", "true"],
            &["--once-per", "day", "--every", "1h", "--", "true"],
            &["--once-per", "day", "--shared", "--", "true"],
            &["--once-per", "day", "--at-most", "2", "--", "true"],
            &["--any-result", "--", "true"],
            &["--time-zone", "UTC", "--", "true"],
            &["--every", "1h", "--time-zone", "UTC", "--", "true"],
            &["--every", "1h", "--done-code", "0", "--", "true"],
            &["--every", "1h", "--leave-to-expire", "--", "true"],
            &["--at-most", "0", "--", "true"],
            &["--at-most", "-1", "--", "true"],
            &["--at-most", "many", "--", "true"],
            &["--shared", "--at-most", "5", "--", "true"],
            &["--shared", "--every", "1h", "--", "true"],
            &["--shared", "--leave-to-expire", "--", "true"],
        ] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
        let release = ["fencelock", "release", "--key", "k", "--url", "redis://h"];
        assert!(
            Arguments::try_parse_from(release).is_err(),
            "without --force"
        );
    }
}
