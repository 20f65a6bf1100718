//! The enforcer: the process that terminates the command before the lock's deadline.
//!
//! It is separate from `fencelock run`, so that it works even if that process is stopped, killed or
//! starved. The enforcer always does the terminating, but `run` decides when the lock is lost.
//!
//! It reads one message per line from standard input: `group ID [START]`, `session ID`,
//! `deadline NANOSECONDS` (the lock's deadline on the clock of [`now`]) and `end`. EOF also means
//! `end`, because the sender is gone. The enforcer then releases the locks of the message
//! `orphan JSON`, once the job is gone too.

use std::io::{self, BufRead as _};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::{self, Pid, Signal};

use crate::log::print_error;
use crate::options::args::Enforce;
use crate::supervisor::exit_order::ExitOrder;
use crate::supervisor::orphan;
use crate::supervisor::tree::{Search, Tree};

/// The start of the line with the message of [`orphan`].
pub(crate) const ORPHAN: &str = "orphan ";

/// The longest sleep. Timers stop while the system is suspended, but the lock's deadline does not,
/// so the enforcer must read the clock often.
const MAX_SLEEP: Duration = Duration::from_millis(200);

/// How often to check whether a job that is being terminated is gone.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait after SIGKILL, in nanoseconds, if the sender is gone. Without `/proc`, zombies
/// that no process reaps would appear to be running forever.
const KILL_TIMEOUT: u64 = 1_000_000_000;

/// Nanoseconds on a clock that all processes share and that continues while the system is
/// suspended.
pub(crate) fn now() -> u64 {
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = rustix::time::ClockId::Monotonic;
    let now = rustix::time::clock_gettime(clock);
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    let nanoseconds = u64::try_from(now.tv_nsec).unwrap_or_default();
    seconds
        .saturating_mul(1_000_000_000)
        .saturating_add(nanoseconds)
}

/// The minimum time between two searches for the job's processes while it runs, in nanoseconds.
const SEARCH_INTERVAL: u64 = 1_000_000_000;

/// A message to the enforcer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Message {
    /// The process group of the command, and [`Tree::started`].
    Group(i32, Option<u64>),
    /// One of the [`Tree::sessions`].
    Session(i32),
    /// The lock's deadline, on [`now`]'s clock.
    Deadline(u64),
    /// Terminate the job immediately.
    End,
}

impl Message {
    pub(crate) fn line(self) -> String {
        match self {
            Self::Group(id, None) => format!("group {id}\n"),
            Self::Group(id, Some(started)) => format!("group {id} {started}\n"),
            Self::Session(id) => format!("session {id}\n"),
            Self::Deadline(deadline) => format!("deadline {deadline}\n"),
            Self::End => "end\n".into(),
        }
    }

    /// Parses a line. An invalid line means `End`, because terminating too early is safer than too
    /// late.
    fn parse(text: &str) -> Self {
        let (word, rest) = text.trim_end().split_once(' ').unwrap_or((text, ""));
        let (rest, started) = rest.split_once(' ').unwrap_or((rest, ""));
        match (word, rest.parse(), rest.parse()) {
            ("group", Ok(id), _) => Self::Group(id, started.parse().ok()),
            ("session", Ok(id), _) => Self::Session(id),
            ("deadline", _, Ok(deadline)) => Self::Deadline(deadline),
            _ => Self::End,
        }
    }
}

/// The exit code if the enforcer terminated the command because the deadline was near, and not
/// because of [`Message::End`].
pub(crate) const BY_DEADLINE: u8 = 1;

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Wait(Duration),
    Terminate,
    Kill,
}

/// Decides when the job gets which signal. All times are in nanoseconds.
#[derive(Debug)]
struct Watchdog {
    grace: u64,
    margin: u64,
    deadline: Option<u64>,
    /// When the termination of the job began.
    ending: Option<u64>,
    /// Whether the termination began because the deadline was near.
    by_deadline: bool,
    terminated: bool,
}

impl Watchdog {
    fn receive(&mut self, message: Message, now: u64) {
        match message {
            Message::Group(..) | Message::Session(_) => {}
            Message::Deadline(deadline) => self.deadline = Some(deadline),
            Message::End => {
                self.ending.get_or_insert(now);
            }
        }
    }

    /// The last moment for SIGKILL.
    fn latest_kill(&self) -> u64 {
        let deadline = self.deadline.unwrap_or(u64::MAX);
        deadline.saturating_sub(self.margin)
    }

    /// Whether there is time to scan for the job's processes. A scan is slow on a busy machine, and
    /// must not delay SIGKILL.
    fn has_time_to_search(&self, now: u64) -> bool {
        now.saturating_add(self.margin) < self.latest_kill()
    }

    fn next_action(&mut self, now: u64) -> Action {
        let terminate_at = self
            .deadline
            .map(|deadline| deadline.saturating_sub(self.grace));
        if self.ending.is_none() && terminate_at.is_some_and(|at| now >= at) {
            self.ending = Some(now);
            self.by_deadline = true;
        }
        let Some(ending) = self.ending else {
            let left = terminate_at.map_or(u64::MAX, |at| at.saturating_sub(now));
            return Action::Wait(Duration::from_nanos(left).min(MAX_SLEEP));
        };
        let kill_at = ending.saturating_add(self.grace).min(self.latest_kill());
        if now >= kill_at {
            return Action::Kill;
        }
        if !self.terminated {
            self.terminated = true;
            return Action::Terminate;
        }
        Action::Wait(Duration::from_nanos(kill_at.saturating_sub(now)).min(POLL_INTERVAL))
    }
}

/// Runs until the job is gone. Returns the exit code of the process.
pub(crate) fn run(enforce: &Enforce) -> u8 {
    let nanoseconds = |milliseconds: u64| milliseconds.saturating_mul(1_000_000);
    let mut watchdog = Watchdog {
        grace: nanoseconds(enforce.grace),
        margin: nanoseconds(enforce.margin),
        deadline: None,
        ending: None,
        by_deadline: false,
        terminated: false,
    };
    let (mut order, run) = (ExitOrder::new(), Pid::from_raw(enforce.parent));
    let (messages, reader) = read_messages();
    // Whether the command has outlived `run`, once that is gone.
    let mut outlived_run = None;
    let mut pause = Duration::ZERO;
    let (mut killed, mut tree) = (None, None::<Tree>);
    let mut searched = now();
    loop {
        match messages.recv_timeout(pause) {
            Ok(message) => {
                if let Message::Group(id, started) = message
                    && let Some(command) = Pid::from_raw(id)
                {
                    let tree = tree.insert(Tree::new(command, started, run));
                    // The replacement of a killed enforcer can start after the command has exited.
                    if tree.check_root() {
                        order.watch(command);
                    }
                }
                if let (Message::Session(id), Some(tree)) = (message, &mut tree) {
                    tree.sessions.insert(id);
                }
                watchdog.receive(message, now());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                // Determine the exit order before this process signals the command.
                outlived_run.get_or_insert_with(|| order.has_outlived_run());
                if killed.is_some_and(|at| now() > KILL_TIMEOUT.saturating_add(at)) {
                    if let Some(warning) = tree.as_mut().and_then(Tree::unkillable_warning) {
                        print_error(&warning);
                    }
                    return BY_DEADLINE;
                }
                if watchdog.ending.is_some() {
                    // `recv_timeout` returns immediately on a closed channel, so sleep here.
                    thread::sleep(pause);
                }
                watchdog.receive(Message::End, now());
            }
        }
        if let Some(tree) = &mut tree
            && (outlived_run.is_some() || process::getppid() != run)
        {
            tree.reaper = None;
        }
        let may_search = || killed.is_some() || watchdog.has_time_to_search(now());
        if may_search() && now() > searched.saturating_add(SEARCH_INTERVAL) {
            if let Some(tree) = &mut tree {
                tree.remember_members(Search::Quick);
            }
            searched = now();
        }
        if watchdog.ending.is_some() && may_search() && tree.as_mut().is_none_or(Tree::has_ended) {
            if let Some(outlived_run) = outlived_run
                && let Ok(Some(message)) = reader.join()
            {
                orphan::release(&message, outlived_run);
            }
            return if watchdog.by_deadline { BY_DEADLINE } else { 0 };
        }
        pause = match watchdog.next_action(now()) {
            Action::Wait(pause) => pause,
            Action::Terminate => {
                if let Some(tree) = &mut tree {
                    tree.signal_all(Signal::TERM);
                    // A stopped process handles SIGTERM only after it continues.
                    tree.signal_known(Signal::CONT);
                }
                POLL_INTERVAL
            }
            Action::Kill => {
                killed.get_or_insert_with(now);
                tree.iter_mut().for_each(|it| it.signal_all(Signal::KILL));
                POLL_INTERVAL
            }
        };
    }
}

/// Spawns the thread that reads standard input. At EOF, it returns the message of [`orphan`].
fn read_messages() -> (Receiver<Message>, JoinHandle<Option<String>>) {
    let (sender, messages) = mpsc::channel();
    let reader = thread::spawn(move || {
        let mut orphan = None;
        for line in io::stdin().lock().lines().map_while(Result::ok) {
            match line.strip_prefix(ORPHAN) {
                Some(message) => orphan = Some(message.to_owned()),
                None => sender.send(Message::parse(&line)).ok()?,
            }
        }
        orphan
    });
    (messages, reader)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn watchdog() -> Watchdog {
        Watchdog {
            grace: 1000,
            margin: 100,
            deadline: None,
            ending: None,
            by_deadline: false,
            terminated: false,
        }
    }

    #[test]
    fn a_message_is_parsed_as_it_was_written() {
        for message in [
            Message::Group(7, None),
            Message::Group(7, Some(9)),
            Message::Session(8),
            Message::Deadline(u64::MAX),
            Message::End,
        ] {
            assert_eq!(Message::parse(message.line().trim_end()), message);
        }
        for invalid in ["", "group", "group x", "deadline -1", "what 1"] {
            assert_eq!(Message::parse(invalid), Message::End, "{invalid:?}");
        }
    }

    #[test]
    fn a_command_whose_lock_is_renewed_gets_no_signal() {
        let mut watchdog = watchdog();
        for now in (0..100_000).step_by(500) {
            watchdog.receive(Message::Deadline(now + 2000), now);
            let action = watchdog.next_action(now);
            assert_matches!(action, Action::Wait(_), "at {now}");
        }
    }

    #[test]
    fn a_lock_that_is_not_renewed_ends_the_command_before_the_deadline() {
        let mut watchdog = watchdog();
        watchdog.receive(Message::Deadline(5000), 0);
        assert_matches!(watchdog.next_action(3999), Action::Wait(_));
        assert_eq!(watchdog.next_action(4000), Action::Terminate);
        assert_matches!(watchdog.next_action(4899), Action::Wait(_));
        // A late renewal does not cancel the termination.
        watchdog.receive(Message::Deadline(5300), 4899);
        assert_matches!(watchdog.next_action(4999), Action::Wait(_));
        assert_eq!(watchdog.next_action(5000), Action::Kill);
        assert_eq!(watchdog.next_action(5001), Action::Kill);
        watchdog.receive(Message::End, 5001);
        assert!(watchdog.by_deadline, "the first reason counts");
    }

    #[test]
    fn an_end_leaves_the_grace_or_the_rest_of_the_lock() {
        for (deadline, killed) in [(None, 1500), (Some(9000), 1500), (Some(1200), 1100)] {
            let mut watchdog = watchdog();
            deadline.inspect(|deadline| watchdog.receive(Message::Deadline(*deadline), 0));
            watchdog.receive(Message::End, 500);
            assert_eq!(watchdog.next_action(500), Action::Terminate);
            let before = watchdog.next_action(killed - 1);
            assert_matches!(before, Action::Wait(_), "{deadline:?}");
            assert_eq!(watchdog.next_action(killed), Action::Kill, "{deadline:?}");
            assert!(!watchdog.by_deadline);
        }
    }

    #[test]
    fn no_search_begins_shortly_before_the_last_moment_for_sigkill() {
        let mut watchdog = watchdog();
        assert!(watchdog.has_time_to_search(9000));
        watchdog.receive(Message::Deadline(5000), 0);
        assert!(watchdog.has_time_to_search(4799) && !watchdog.has_time_to_search(4800));
    }

    #[test]
    fn a_deadline_in_the_past_kills_at_once() {
        let mut watchdog = watchdog();
        watchdog.receive(Message::Deadline(5000), 0);
        assert_eq!(watchdog.next_action(6000), Action::Kill);
    }
}
