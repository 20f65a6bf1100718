//! The arguments of `run` and `lead`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};
use fencelock::Per;

use crate::options::store_args::{LockArgs, StoreArgs};
use crate::options::times;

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
    #[arg(visible_alias = "permits")]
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

    /// Start the job of --once-per at most N times in each period, 1 to 100
    ///
    /// On all machines together. A run counts even if its machine dies, but not if fencelock gets a
    /// signal that stops it. At the limit, the exit code is 80. Not supported on a quorum.
    #[arg(conflicts_with_all = ["every", "leave_to_expire", "shared", "at_most"])]
    #[arg(long, value_name = "N", requires = "once_per")]
    pub(crate) max_starts: Option<u32>,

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

    /// The exit code if the lock is busy. Use 0 for cron, so that a skipped run is silent
    ///
    /// With 0, warnings about the store need --verbose too. A blocked job is still reported.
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

    /// The option `--listed` of `lead`.
    #[arg(skip)]
    pub(crate) is_listed: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Lead {
    #[command(flatten)]
    lock: LockArgs,

    #[command(flatten)]
    hold: Hold,

    /// Appear in `fencelock candidates`, also as a standby. That costs one more lock
    #[arg(long)]
    listed: bool,
}

/// A leader runs under its lock, for which it waits as long as it takes.
impl From<Lead> for Run {
    fn from(Lead { lock, hold, listed }: Lead) -> Self {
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
            max_starts: None,
            every: None,
            leave_to_expire: false,
            any_result: false,
            busy_code: crate::exit::BUSY,
            done_code: None,
            leads: true,
            is_listed: listed,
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

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::options::args::{Arguments, Task};

    fn parse(arguments: &[&str]) -> Result<Run, clap::Error> {
        let head = ["fencelock", "run", "--key", "k", "--url", "redis://h"];
        match Arguments::try_parse_from(head.iter().chain(arguments))?.task {
            Task::Run(run) => Ok(run),
            other => panic!("{other:?}"),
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
    fn permits_and_periods_have_their_usual_names() {
        assert_eq!(
            parse(&["--permits", "5", "--", "true"]).unwrap().at_most,
            Some(5)
        );
        for (text, per) in [
            ("hourly", Per::Hour),
            ("daily", Per::Day),
            ("1w", Per::Week),
            ("7d", Per::Week),
        ] {
            assert_eq!(
                parse(&["--once-per", text, "--", "true"]).unwrap().once_per,
                Some(per)
            );
        }
        assert!(parse(&["--once-per", "30d", "--", "true"]).is_err());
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
            &["--max-starts", "3", "--", "true"],
            &["--every", "1h", "--max-starts", "3", "--", "true"],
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
    }
}
