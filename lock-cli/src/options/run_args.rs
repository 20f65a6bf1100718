//! The arguments of `run` and `lead`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};
use fencelock::{Per, RetryPolicy};

use crate::options::store_args::{LockArgs, StoreArgs};
use crate::options::times;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("period").args(["once_per", "every", "leave_to_expire"]))]
pub(crate) struct Run {
    /// The name of the lock. Repeat --key to acquire several locks, all or none
    #[arg(short, long = "key", value_name = "KEY", required = true)]
    pub(crate) keys: Vec<String>,

    #[command(flatten)]
    pub(crate) store: StoreArgs,

    #[command(flatten)]
    pub(crate) hold: Hold,

    /// How long to wait for the lock and for its server, such as 90, 10m or forever. Default: 30s
    ///
    /// With --once-per, the default limits only the wait for the server. fencelock waits for a
    /// holder and for --backoff until the period is done or ends.
    ///
    /// After a restart or a failover, a store may grant no new lock for a while. The default does
    /// not count this recovery pause. An explicit limit counts all but 2s of it.
    #[arg(short, long, value_name = "TIME", value_parser = times::wait)]
    pub(crate) wait: Option<Duration>,

    /// Make one attempt instead of waiting
    ///
    /// If the lock is free but the store is in its recovery pause, the attempt follows that pause.
    /// Use --wait 0 to fail instead.
    #[arg(short = 'n', long = "try", conflicts_with = "wait")]
    pub(crate) one_attempt: bool,

    /// Acquire a read-write lock as a reader
    ///
    /// Any number of commands with --shared can run concurrently, but never with a command that
    /// holds the lock exclusively.
    #[arg(short, long, conflicts_with_all = ["at_most", "period"])]
    pub(crate) shared: bool,

    /// Acquire one of the N permits of a semaphore
    ///
    /// Use the same N everywhere, because the smallest one applies. With --every, N commands can
    /// succeed in each interval.
    #[arg(long = "permits", alias = "at-most", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) at_most: Option<u32>,

    /// Allow one success per minute, hour, day, week or month, or per 15m or 6h
    ///
    /// A number of minutes must divide an hour, and a number of hours must divide a day. The limit
    /// applies across all machines: see "Scheduled jobs" below.
    #[arg(long, value_name = "PERIOD", value_parser = times::PerParser)]
    #[arg(conflicts_with = "at_most", hide_possible_values = true)]
    pub(crate) once_per: Option<Per>,

    /// The time zone of --once-per, such as Europe/Berlin
    ///
    /// Default: CRON_TZ, then TZ, then the system's time zone.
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
    /// The limit applies across all machines. A run counts even if its machine dies, but not if you
    /// stop fencelock with a signal. At the limit, the exit code is 80. Not supported on a quorum.
    #[arg(conflicts_with_all = ["every", "leave_to_expire", "shared", "at_most"])]
    #[arg(long, value_name = "N", requires = "once_per")]
    pub(crate) max_starts: Option<u32>,

    /// Spread out the --max-starts with a backoff that all machines share
    ///
    /// Without this flag, the waiting machines use up all starts as fast as the job fails. With it,
    /// a daily job starts after about 0, 1 and 15 minutes, and then the backoff doubles. Each
    /// fencelock still runs the command at most once, so three starts need three runs.
    #[arg(conflicts_with_all = ["every", "leave_to_expire", "shared", "at_most"])]
    #[arg(long, requires = "max_starts")]
    pub(crate) backoff: bool,

    /// Allow at most one success in this interval, such as 1h or 7days
    ///
    /// The limit applies across all machines. If the command succeeds, the lock stays busy until
    /// 99 % of the interval has passed since the start. For a job that cron starts, use --once-per.
    #[arg(long, value_name = "TIME", value_parser = times::duration)]
    pub(crate) every: Option<Duration>,

    /// The same as --every, with --ttl as the interval
    #[arg(long, hide = true)]
    pub(crate) leave_to_expire: bool,

    /// Do not run again in this period, even if the command fails
    ///
    /// With --once-per, the period is used up before the command starts. With --every, it is used
    /// up when the command ends, but not if its machine dies.
    #[arg(long, requires = "period")]
    pub(crate) any_result: bool,

    /// The exit code if the lock is busy. With --once-per, prefer --done-code: 0 hides a hung job
    ///
    /// With 0, warnings about the store need --verbose too. A blocked job is still reported.
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = crate::exit::BUSY)]
    pub(crate) busy_code: u8,

    /// The exit code if the job of --once-per has already succeeded. Default: --busy-code
    #[arg(conflicts_with_all = ["every", "leave_to_expire", "shared", "at_most"])]
    #[arg(
        long,
        value_name = "CODE",
        requires = "once_per",
        hide_short_help = true
    )]
    pub(crate) done_code: Option<u8>,

    /// Whether this is `lead`, which restarts the command after it regains a lost lock.
    #[arg(skip)]
    pub(crate) leads: bool,

    /// The option `--listed` of `lead`.
    #[arg(skip)]
    pub(crate) is_listed: bool,

    /// The option `--standby-interval` of `lead`.
    #[arg(skip)]
    pub(crate) standby_interval: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct Lead {
    #[command(flatten)]
    lock: LockArgs,

    #[command(flatten)]
    hold: Hold,

    /// List this process in `fencelock candidates`, even as a standby. Uses one more lock
    #[arg(long)]
    listed: bool,

    /// As a standby on Redis or PostgreSQL, write nothing and poll only this often, 1s to 24h
    ///
    /// By default, a standby writes each second to keep its place in the store's queue. With 10s
    /// and the default ttl, it sends at most 22 requests a minute instead of about 80. It still
    /// takes over as soon as the leader resigns or its lock expires.
    ///
    /// The price: if the lock becomes free early and no wake-up arrives, the takeover is delayed by
    /// up to this interval. The standby also has no place in the FIFO order, so others go first.
    ///
    /// The option has no effect on other stores, on a quorum, or without wake-ups, as behind
    /// PgBouncer. With --listed, a standby still renews its entry in the list.
    #[arg(long, value_name = "TIME", value_parser = times::standby_interval)]
    #[arg(hide_short_help = true)]
    standby_interval: Option<Duration>,
}

/// `lead` is `run` with an unlimited wait.
impl From<Lead> for Run {
    fn from(lead: Lead) -> Self {
        Self {
            keys: vec![lead.lock.key],
            store: lead.lock.store,
            hold: lead.hold,
            wait: Some(Duration::MAX),
            one_attempt: false,
            shared: false,
            at_most: None,
            once_per: None,
            time_zone: None,
            max_starts: None,
            backoff: false,
            every: None,
            leave_to_expire: false,
            any_result: false,
            busy_code: crate::exit::BUSY,
            done_code: None,
            leads: true,
            is_listed: lead.listed,
            standby_interval: lead.standby_interval,
        }
    }
}

/// A command, and how it runs while its lock is held.
#[derive(Debug, Args)]
pub(crate) struct Hold {
    /// How long the lock lasts without renewal, 1s to 24h
    ///
    /// If this machine dies, other clients wait up to this long for the lock.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = times::ttl)]
    pub(crate) ttl: Duration,

    /// How long the command has to exit after SIGTERM if the lock cannot be renewed
    ///
    /// The command gets SIGTERM this long before the lock's deadline. Default: a third of the ttl,
    /// at most 10s. The background processes of a command that has failed also get this long to
    /// finish. Once SIGTERM is sent, the lock counts as lost, even if a later renewal succeeds.
    #[arg(long, value_name = "TIME", value_parser = times::duration)]
    pub(crate) grace: Option<Duration>,

    /// Hold the lock for this long before the command starts, at least --ttl
    ///
    /// The previous holder's command has ended by then, even if the store has lost its lock in a
    /// restart, a flush or a failover. All holders need a delay of at least the longest ttl. If a
    /// former primary can still confirm renewals, add that time.
    ///
    /// Every start waits. Meanwhile the lock is busy, and `status` and `watch` name this holder.
    /// If the lock is lost, `run` exits with 79, and `lead` competes again. The delay counts
    /// towards --hold-at-most. Scheduled jobs cannot use it.
    #[arg(long, value_name = "TIME", value_parser = times::duration, hide_short_help = true)]
    pub(crate) takeover_delay: Option<Duration>,

    /// A fixed timeout for each attempt, renewal and release, for a high-latency store
    ///
    /// At most (ttl - grace) / 4. Default: a fifth of the ttl, at most 2s. With the default,
    /// renewals get about a fifth of the ttl, at most 10s, and so do attempts while the store is
    /// slow, except with --try or --wait 0.
    #[arg(long, value_name = "TIME", value_parser = times::duration, hide_short_help = true)]
    pub(crate) op_timeout: Option<Duration>,

    /// Terminate the command when it has held the lock for this long
    ///
    /// The command is treated as if it had lost the lock. It gets SIGTERM --grace before this
    /// limit. With `run`, the limit also ends the wait for background processes.
    #[arg(long, value_name = "TIME", value_parser = times::duration)]
    pub(crate) hold_at_most: Option<Duration>,

    /// Forward signals to the command only, and not to its child processes
    ///
    /// Use this for a worker that finishes its running jobs after SIGTERM. If the lock is lost, all
    /// processes are still terminated. In a systemd service, also set KillMode=mixed, because
    /// systemd signals all processes by default.
    #[arg(long, hide_short_help = true)]
    pub(crate) signal_command_only: bool,

    /// The name that other clients see for this holder, at most 128 bytes. Default: host:pid
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,

    /// The command and its arguments, after `--`
    #[arg(value_name = "COMMAND", required = true, last = true)]
    pub(crate) command: Vec<OsString>,
}

impl Run {
    /// The limit of `--wait`, or the library's default.
    pub(crate) fn wait_limit(&self) -> Duration {
        let default = RetryPolicy::default().wait_limit();
        self.wait.or(default).unwrap_or(Duration::MAX)
    }

    /// The interval of `--every` or `--leave-to-expire`.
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

    /// The upper limit of `--op-timeout`. Two requests on a dead connection and one on its
    /// replacement must fit into the time before the command gets SIGTERM.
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
        let error = parse(&["--at-most", "0", "--", "true"]).unwrap_err();
        assert!(error.to_string().contains("'--permits <N>'"), "{error}");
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
            &["--backoff", "--", "true"],
            &["--once-per", "day", "--backoff", "--", "true"],
            &["--max-starts", "3", "--backoff", "--", "true"],
            &["--every", "1h", "--backoff", "--", "true"],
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
