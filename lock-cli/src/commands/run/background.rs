//! The wait for the processes that a command leaves running, such as `>(gzip)` or `export &`.
//!
//! After a success, their output is part of the result, so `run` holds the lock until they have
//! ended, as flock(1) does. After a failure, and with `lead`, they get one grace period.

use std::process::ExitStatus;
use std::time::Duration;

use fencelock::Moment;
use rustix::process::Signal;

use crate::duration::for_people;
use crate::log;
use crate::options::run_args::{Hold, Run};
use crate::supervisor::command::{POLL_INTERVAL, Running};
use crate::supervisor::signals::Signals;

/// Without `--hold-at-most`, the wait after a success ends after this many ttls. Otherwise a
/// forgotten `tail -f &` would block the job forever.
const MAX_TTLS: u32 = 20;

/// The longest such wait, which is that of the default ttl. With `--leave-to-expire`, the ttl is
/// the job's interval, so [`MAX_TTLS`] alone would block 20 runs.
const MAX_WAIT: Duration = Duration::from_mins(10);

/// A wait that began when the command exited.
pub(super) struct BackgroundWait<'a> {
    run: &'a Run,
    since: Moment,
    /// Whether the run succeeds only if the processes end by themselves.
    pub(super) decides_success: bool,
    /// Whether a signal had interrupted the run before the wait.
    pub(super) was_interrupted: bool,
    /// The names of the processes at the last poll that found any.
    pub(super) processes: String,
    is_announced: bool,
}

/// The result of [`BackgroundWait::poll`].
pub(super) enum Progress {
    Waiting,
    /// The grace period is over.
    CutOff,
    /// The [`time_limit`] is reached.
    TimedOut,
}

impl<'a> BackgroundWait<'a> {
    pub(super) fn new(run: &'a Run, status: ExitStatus, signals: &Signals) -> Self {
        Self {
            run,
            since: Moment::now(),
            decides_success: decides_success(run, status),
            was_interrupted: signals.was_interrupted,
            processes: "the background processes".to_owned(),
            is_announced: false,
        }
    }

    /// Decides whether to keep waiting for the processes of `running`. The lock `is_expiring` if
    /// the enforcer would send SIGTERM before the next update of its deadline.
    pub(super) fn poll(
        &mut self,
        running: &Running,
        signals: &Signals,
        is_expiring: bool,
    ) -> Progress {
        let hold = &self.run.hold;
        let waited = self.since.elapsed();
        if !self.decides_success || signals.must_end {
            return match waited >= hold.grace() || is_expiring {
                true => Progress::CutOff,
                false => Progress::Waiting,
            };
        }
        if let Some(names) = running.process_names() {
            self.processes = names;
        }
        let limit = time_limit(hold);
        if hold.hold_at_most.is_none() && waited >= limit {
            return Progress::TimedOut;
        }
        // A short wait is normal, and cron mails all output.
        if waited >= hold.grace() && !self.is_announced {
            self.is_announced = true;
            let limit = match hold.hold_at_most {
                Some(_) => "until the limit of --hold-at-most".to_owned(),
                None => format!("for up to {}", for_people(limit)),
            };
            log::say(&format_args!(
                "the command has exited; waiting for {}, {limit}",
                self.processes
            ));
        }
        Progress::Waiting
    }

    /// Discards a signal that asks for a reload, and returns whether it did. The command that would
    /// handle it has exited, and it would kill the other processes without our knowledge.
    pub(super) fn discards(&self, signal: Signal, signals: &mut Signals) -> bool {
        let is_reload = matches!(signal, Signal::HUP | Signal::USR1 | Signal::USR2);
        let discards = is_reload && self.decides_success && !signals.must_end;
        if discards {
            signals.was_interrupted = self.was_interrupted;
        }
        discards
    }

    /// The time until the next poll. A poll scans all processes of the machine, so a long wait
    /// polls only with the `usual` interval. On Linux, SIGCHLD ends that delay early.
    pub(super) fn interval(&self, usual: Duration) -> Duration {
        match self.is_announced {
            true => usual,
            false => POLL_INTERVAL,
        }
    }
}

/// How long the wait after a success lasts without `--hold-at-most`.
fn time_limit(hold: &Hold) -> Duration {
    let limit = hold.ttl.saturating_mul(MAX_TTLS).min(MAX_WAIT);
    limit.max(hold.grace())
}

/// Whether the background processes of a command that has exited with `status` must finish.
pub(super) fn decides_success(run: &Run, status: ExitStatus) -> bool {
    status.success() && !run.leads
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::options::args::{Arguments, Task};

    #[test]
    fn a_long_ttl_does_not_extend_the_wait_for_a_forgotten_helper() {
        for (options, minutes) in [
            ("--ttl 3s", 1),
            ("--ttl 30s", 10),
            ("--ttl 23h --leave-to-expire", 10),
            ("--ttl 2h --grace 30m", 30),
        ] {
            let line = format!("fencelock run --key k {options} -- true");
            let Task::Run(run) = Arguments::try_parse_from(line.split(' ')).unwrap().task else {
                panic!("it is another task");
            };
            let expected = Duration::from_mins(minutes);
            assert_eq!(time_limit(&run.hold), expected, "{options}");
        }
    }
}
