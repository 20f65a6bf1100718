//! The command line: arguments, their defaults and their descriptions. `help.rs` has longer texts.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};

use crate::help;

/// Runs a command while it holds a distributed lock.
#[derive(Debug, Parser)]
#[command(
    name = "fencelock",
    version,
    about = "Runs a command while it holds a distributed lock, and ends the command in time if the lock is lost",
    after_help = help::EXAMPLES
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) task: Task,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Run a command while holding a lock
    #[command(after_long_help = help::RUN)]
    Run(Run),
    /// Run a command as the leader: on one machine at a time, and again after a loss
    #[command(after_long_help = help::LEAD)]
    Lead(Lead),
    /// Print the state of a lock: `free`, or `held` with label, remaining time and fencing token
    Status(Status),
    /// Print the state of a lock now and after each change, until interrupted
    Watch(Watch),
    /// Print the locks that are held, with label, remaining time and fencing token
    List(List),
    /// Take a lock from its holder, for operators: needs --force
    #[command(after_long_help = help::RELEASE)]
    Release(Release),
    /// Check the connection, the rights and the store's settings, and say what to do
    #[command(after_long_help = help::CHECK)]
    Check(Check),
    /// Create what the store needs: on PostgreSQL the table, or its migration
    #[command(after_long_help = help::INIT)]
    Init(StoreArgs),
    /// Internal, started by `run`: ends the command in time
    #[cfg(unix)]
    #[command(name = "enforce", hide = true)]
    Enforce(Enforce),
    /// Internal, started by `run`: becomes the command
    #[cfg(unix)]
    #[command(name = "start", hide = true)]
    Start(Start),
}

/// The lock, and the store that has it.
#[derive(Debug, Args)]
pub(crate) struct LockArgs {
    /// The name of the lock
    #[arg(long, value_name = "KEY")]
    pub(crate) key: String,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// The store, and the prefix of its locks.
#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// The prefix of the key. Use the one that the services with the same lock use
    #[arg(long, value_name = "PREFIX", default_value = "")]
    pub(crate) prefix: String,

    /// The store's URL.
    #[arg(
        long,
        value_name = "URL",
        env = "LOCK_URL",
        hide_env_values = true,
        help = "The server: redis://[user:password@]host[:port][/db], rediss://.. with TLS, \
                redis+unix:///path, postgres://[user[:password]@]host[:port][/database], \
                file:///directory",
        long_help = "The Redis or Valkey server:
  redis://[user:password@]host[:port][/db]
  rediss://..                                   with TLS
  redis+unix:///path[?db=..&user=..&pass=..]    over a Unix socket

A cluster, by some of its nodes, and the server that sentinels call NAME:
  redis-cluster://[user:password@]host[:port],host[:port]
  redis-sentinel://[user:password@]host[:port],host[:port][/db]?sentinelServiceName=NAME
A password of the sentinels themselves is another parameter: &sentinelPassword=..
Unknown parameters have no effect, and cause no warning.

`rediss-cluster` and `rediss-sentinel` use TLS, and `valkey` can replace `redis`. A build with the
feature `fred` also accepts fred+redis:// and so on, and then connects with the client library fred.

PostgreSQL, after `fencelock init`. The URLs of psql, sqlx and JDBC work, and so do PGPASSWORD,
PGSSLMODE and ~/.pgpass. With sslmode=require, the server's certificate is checked:
  postgres://[user[:password]@]host[:port][/database][?schema=..&sslmode=require&sslrootcert=FILE]
  host=.. port=.. dbname=.. user=..

Files in a directory, for the processes of this machine only:
  file:///directory

If the scheme is unknown, the error lists the schemes of all stores in this build.

Three or five times --url makes a lock over so many independent servers, which works while most of
them answer. They can be of different kinds. In LOCK_URL, put spaces between the URLs.

In a password, write %2F for /, %3F for ?, %23 for #, %40 for @ and %25 for %.

Other users of this machine can read arguments. Set a URL with a password as LOCK_URL instead."
    )]
    pub(crate) url: Vec<String>,

    /// Use locks of this user on this machine, which need no server. Not with --url, and LOCK_URL
    /// is ignored
    ///
    /// They are files in .local/state/fencelock, in the home directory of the password database. No
    /// variable changes that, so cron and a shell agree. Root and each other user have different
    /// locks. Several users share a directory of their group with --url file:///directory.
    #[arg(long)]
    pub(crate) local: bool,

    /// A file with the password, which is read again for each connection. Its user is in the URL,
    /// or on a line before the password
    #[arg(long, value_name = "FILE", env = "LOCK_PASSWORD_FILE")]
    pub(crate) password_file: Option<PathBuf>,

    /// Do not use the server's clock, for servers that allow no TIME in scripts. All programs with
    /// the same locks must do this, or none. Fencing tokens then begin at 1 again if the server
    /// loses its data, and --shared and --at-most are not supported
    #[arg(long)]
    pub(crate) without_server_clock: bool,

    /// Neither send nor expect messages when a lock is free, for servers and users without PUBLISH
    /// or SUBSCRIBE. Waiting commands then try again from time to time, and are served in no order
    #[arg(long)]
    pub(crate) without_wakeups: bool,

    /// The URL of the PostgreSQL server itself, if --url leads to a pooler. Without it, waiting
    /// commands behind a pooler try again from time to time, and are served in no order
    #[arg(
        long,
        value_name = "URL",
        env = "LOCK_WAKEUP_URL",
        hide_env_values = true
    )]
    pub(crate) wakeup_url: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Status {
    #[command(flatten)]
    pub(crate) lock: LockArgs,

    /// Print each holder with label, since when it holds, when it expires and its fencing token,
    /// and the waiters that the store knows
    #[arg(long)]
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

    /// Print a table for people: each holder, how long it has held its lock, and the number of
    /// waiters. A ? stands for what the store does not know
    #[arg(long, conflicts_with = "json")]
    pub(crate) table: bool,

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
pub(crate) struct Run {
    /// The name of the lock. Several `--key` take all of these locks or none
    #[arg(long = "key", value_name = "KEY", required = true)]
    pub(crate) keys: Vec<String>,

    #[command(flatten)]
    pub(crate) store: StoreArgs,

    #[command(flatten)]
    pub(crate) hold: Hold,

    /// How long to wait for the lock, and for a server that is not reachable yet
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = humantime::parse_duration)]
    pub(crate) wait: Duration,

    /// Make one attempt instead of waiting
    #[arg(long = "try", conflicts_with = "wait")]
    pub(crate) one_attempt: bool,

    /// Hold the lock together with any number of other commands that use --shared, but never with
    /// one that does not: many readers and one writer
    #[arg(long, conflicts_with_all = ["at_most", "every", "leave_to_expire"])]
    pub(crate) shared: bool,

    /// Let N commands hold the lock at the same time. Use the same N for all of them, because the
    /// smallest one applies. With --every, N commands can succeed in that time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) at_most: Option<u32>,

    /// Let the command succeed at most once in this time, such as 1h or 7days, on all machines
    /// together. If it succeeds, the lock stays busy until 99 % of this time has passed since the
    /// start, so that the next start on schedule finds it free. A day can have 23 hours, so use 22h
    /// for a nightly job
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) every: Option<Duration>,

    /// The same as --every with the time of --ttl
    #[arg(long, conflicts_with = "every")]
    pub(crate) leave_to_expire: bool,

    /// The exit code if another client holds the lock. With 0, nothing is printed either
    #[arg(long, value_name = "CODE", default_value_t = crate::exit::BUSY)]
    pub(crate) busy_code: u8,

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
            every: None,
            leave_to_expire: false,
            busy_code: crate::exit::BUSY,
            leads: true,
        }
    }
}

/// A command, and how it runs while its lock is held.
#[derive(Debug, Args)]
pub(crate) struct Hold {
    /// How long the lock lasts without renewal, 1s to 24h. If this machine dies, others wait for
    /// this long
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = ttl)]
    pub(crate) ttl: Duration,

    /// How long before the lock's deadline the command gets SIGTERM if the lock cannot be renewed.
    /// Default: a third of the ttl, at most 10s
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) grace: Option<Duration>,

    /// End the command when it has held the lock for this long, as if the lock were lost. It gets
    /// SIGTERM one grace earlier
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) hold_at_most: Option<Duration>,

    /// Forward signals to the command only, and not to its child processes, for a worker that
    /// finishes its running jobs after SIGTERM. If the lock is lost, all of them are ended
    #[arg(long)]
    pub(crate) signal_command_only: bool,

    /// A label that others see while this command holds the lock, at most 128 bytes. Default:
    /// host:pid
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,

    /// The command and its arguments, after `--`
    #[arg(value_name = "COMMAND", required = true, last = true)]
    pub(crate) command: Vec<OsString>,
}

impl Run {
    /// The time within which the command may succeed once.
    pub(crate) fn period(&self) -> Option<Duration> {
        self.every.or(self.leave_to_expire.then_some(self.hold.ttl))
    }
}

impl Hold {
    /// How long before the deadline the command gets SIGTERM.
    pub(crate) fn grace(&self) -> Duration {
        let third = self.ttl.checked_div(3).unwrap_or_default();
        self.grace.unwrap_or(third.min(Duration::from_secs(10)))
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
}

#[cfg(unix)]
#[derive(Debug, Args)]
pub(crate) struct Start {
    #[arg(required = true, last = true)]
    pub(crate) command: Vec<OsString>,
}

/// Parses a ttl that leaves time to end a command.
fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if ttl < Duration::from_secs(1) || ttl > fencelock::MAX_TTL {
        return Err("the ttl must be 1s to 24h".into());
    }
    Ok(ttl)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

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
        let examples = Arguments::command().get_after_help().unwrap().to_string();
        for (text, least) in [
            (examples, 8),
            (read("README.md"), 10),
            (read("../README.md"), 6),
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
            &["--ttl", "30", "--", "true"],
            &["--wait", "5", "--", "true"],
            &["--try", "--wait", "5s", "--", "true"],
            &["--busy-code", "256", "--", "true"],
            &["--every", "24", "--", "true"],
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
