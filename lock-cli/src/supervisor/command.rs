//! The command that runs under the lock, and the enforcer that terminates it.

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use fencelock::Moment;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncWriteExt as _;
use tokio::process::ChildStdin;
use tokio::time::{sleep, timeout};

use crate::exit;
use crate::failure::Failure;
use crate::log;
use crate::supervisor::enforcer::{self, Message};
use crate::supervisor::starter;
use crate::supervisor::terminal::{Terminal, stop_this_process};
use crate::supervisor::tree::{self, Search, Tree};

/// How often to check whether the job's processes are gone.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long sending a message to the enforcer may take. If it takes longer, the enforcer acts on an
/// earlier deadline.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

/// The bounds of the interval between scans for the job's sessions. Within them, the interval
/// equals the job's age. The enforcer cannot do these scans itself: if this process is killed, a
/// command such as `su` exits before the enforcer can find its session.
const SEARCH_PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// What to run, and how to terminate it.
pub(crate) struct Plan<'a> {
    pub(crate) command: &'a [OsString],
    pub(crate) environment: Vec<(&'static str, String)>,
    /// The variables of this process that the command does not inherit.
    pub(crate) not_inherited: &'a [&'a str],
    /// The message that the enforcer needs to release the locks if this process is killed.
    pub(crate) orphan: String,
    /// How long before the deadline the command gets SIGTERM.
    pub(crate) grace: Duration,
    /// How long before the deadline the command gets SIGKILL.
    pub(crate) margin: Duration,
    /// Whether signals are forwarded to the command only, and not to its group.
    pub(crate) signal_command_only: bool,
    /// Whether this process must receive Ctrl-C. If so, the command becomes the foreground process
    /// group only when it tries to use the terminal.
    pub(crate) keeps_terminal: bool,
}

/// The state of a job that the enforcer was told to terminate.
pub(crate) enum Termination {
    /// The enforcer is still running.
    InProgress,
    /// The job is gone. `in_time` is false if the enforcer had to act before it was told to,
    /// because the deadline was near.
    Done { in_time: bool },
    /// The enforcer must be replaced, for example because a service manager has signaled all
    /// processes.
    EnforcerKilled,
}

/// A command that was started. If this value is dropped, or this process exits, the enforcer
/// terminates the command.
pub(crate) struct Running {
    tree: Tree,
    status: Option<ExitStatus>,
    enforcer: Enforcer,
    terminal: Option<Terminal>,
    grace: Duration,
    margin: Duration,
    signal_command_only: bool,
    deadline: u64,
    started: Moment,
    /// The age of the job at the next search for its sessions.
    next_search: Duration,
    orphan: String,
}

impl Running {
    /// Starts the command under a lock with this deadline.
    pub(crate) async fn start(plan: Plan<'_>, deadline: u64) -> Result<Self, Failure> {
        tree::adopt_orphans();
        // The order matters: the enforcer must know the group before the command starts in it. See
        // `starter.rs`.
        let enforcer = Enforcer::start(plan.grace, plan.margin)?;
        let failed = |error: io::Error| Failure::system("start the command", &error);
        let (socket, starter_end) = UnixStream::pair().map_err(failed)?;
        let starter = own_program("start")
            .and_then(|mut starter| {
                for name in plan.not_inherited {
                    starter.env_remove(name);
                }
                starter
                    .arg("--")
                    .args(plan.command)
                    .envs(plan.environment)
                    .process_group(0)
                    .stdin(Stdio::from(OwnedFd::from(starter_end)))
                    .spawn()
            })
            .map_err(failed)?;
        let mut running = Self {
            tree: Tree::of(Pid::from_child(&starter)),
            status: None,
            enforcer,
            terminal: Terminal::open(plan.keeps_terminal),
            grace: plan.grace,
            margin: plan.margin,
            signal_command_only: plan.signal_command_only,
            deadline,
            started: Moment::now(),
            next_search: SEARCH_PAUSE.0,
            orphan: plan.orphan,
        };
        running.send_all().await;
        // The command must not start after the time at which the enforcer would send SIGTERM.
        let grace = u64::try_from(plan.grace.as_nanos()).unwrap_or(u64::MAX);
        let latest = deadline.saturating_sub(grace);
        let in_foreground = running.terminal.as_ref().is_some_and(Terminal::is_ours);
        if let Some(terminal) = &running.terminal {
            terminal.give_to(running.tree.root);
        }
        let sent = if io::stdin().is_terminal() && !in_foreground {
            // The system would stop a background group that reads from the terminal.
            File::open("/dev/null").and_then(|null| starter::send_start(&socket, latest, null))
        } else {
            starter::send_start(&socket, latest, io::stdin())
        };
        match sent {
            // A broken pipe is not an error: the starter has exited, and its exit code says why.
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(failed(error)),
            _ => Ok(running),
        }
    }

    /// The exit status of the command itself, once it has exited.
    pub(crate) const fn exited(&self) -> Option<ExitStatus> {
        self.status
    }

    /// Whether the command and all processes that it has left behind have exited.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.reap();
        self.tree.has_ended()
    }

    /// Names the processes that [`has_ended`](Self::has_ended) has found last, for a message.
    pub(crate) fn process_names(&self) -> Option<String> {
        self.tree.process_names()
    }

    /// A warning if the job has a process that this user may not signal, as under sudo.
    pub(crate) fn unkillable_warning(&mut self) -> Option<String> {
        self.tree.unkillable_warning()
    }

    /// Acts on a signal to this process. Most are forwarded to the command.
    pub(crate) fn receive(&mut self, signal: Signal) {
        match signal {
            Signal::CHILD => self.reap(),
            // The command is stopped already, or did not get Ctrl-Z, as in a pipeline.
            Signal::TSTP => {
                self.tree.signal_group(Signal::TSTP);
                stop_this_process();
                self.resume();
            }
            Signal::CONT => self.resume(),
            _ => {
                log::step(&format_args!("forwarding signal {}", signal.as_raw()));
                self.tree.follow_sessions(Search::Full);
                self.forward(signal);
                if !matches!(signal, Signal::USR1 | Signal::USR2 | Signal::WINCH) {
                    // A stopped process handles the signal only after it continues.
                    self.forward(Signal::CONT);
                }
            }
        }
    }

    fn forward(&mut self, signal: Signal) {
        let is_sent = !self.signal_command_only && self.tree.signal_group(signal);
        // Signaling the group fails if the command has moved to another process group.
        if !is_sent && self.status.is_none() {
            self.tree.signal_root(signal);
        }
    }

    /// Continues the command after this process was continued, and gives it the foreground if this
    /// process has it.
    fn resume(&mut self) {
        if let Some(terminal) = self.terminal.as_ref().filter(|_| self.status.is_none()) {
            terminal.give_to(self.tree.root);
        }
        self.tree.signal_group(Signal::CONT);
    }

    /// Reaps the child processes that have exited, and handles those that have stopped.
    fn reap(&mut self) {
        while let Some((process, status)) =
            tree::reap_next(&[self.tree.root, self.enforcer.process])
        {
            let signal = |raw: Option<i32>| raw.and_then(Signal::from_named_raw);
            // An orphan can have the PID of a child that was reaped earlier.
            let is_command = process == self.tree.root && self.status.is_none();
            let is_enforcer = process == self.enforcer.process && self.enforcer.status.is_none();
            let terminal = self.terminal.as_mut().filter(|_| is_command);
            if let Some(stopped_by) = signal(status.stopping_signal()) {
                if terminal.is_some_and(|it| it.command_stopped(process, stopped_by)) {
                    self.tree.signal_group(Signal::CONT);
                }
            } else if is_command {
                self.status = Some(ExitStatus::from_raw(status.as_raw()));
                if let Some(terminal) = terminal {
                    terminal.command_ended(process, signal(status.terminating_signal()));
                }
            } else if is_enforcer {
                self.enforcer.status = Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
    }

    /// Updates the lock's deadline, and replaces the enforcer if it was killed. If that fails, the
    /// command is killed before this returns the error.
    pub(crate) async fn set_deadline(&mut self, deadline: u64) -> Result<(), Failure> {
        self.reap();
        if self.enforcer.status.is_some() {
            self.enforcer = match Enforcer::start(self.grace, self.margin) {
                Ok(enforcer) => enforcer,
                Err(failure) => {
                    self.kill().await;
                    return Err(failure);
                }
            };
            self.deadline = deadline;
            self.send_all().await;
        } else if deadline != self.deadline {
            self.update_deadline(deadline).await;
        }
        self.send_sessions(Search::Quick).await;
        Ok(())
    }

    /// How soon [`set_deadline`](Self::set_deadline) must be called again, for its next search.
    pub(crate) fn until_search(&self) -> Duration {
        self.next_search.saturating_sub(self.started.elapsed())
    }

    /// Sends the job's sessions to the enforcer, which scans for them itself only while it
    /// terminates the job. So the enforcer never kills a process that
    /// [`has_ended`](Self::has_ended) did not wait for.
    async fn send_sessions(&mut self, search: Search) {
        if self.until_search().is_zero() {
            self.tree.follow_sessions(search);
            let age = self.started.elapsed();
            self.next_search = age.saturating_add(age.min(SEARCH_PAUSE.1));
        }
        for session in &self.tree.sessions {
            self.enforcer.send(Message::Session(*session)).await;
        }
    }

    /// As [`set_deadline`](Self::set_deadline), while the enforcer is terminating the job.
    pub(crate) async fn update_deadline(&mut self, deadline: u64) {
        self.deadline = deadline;
        self.enforcer.send(Message::Deadline(deadline)).await;
    }

    /// Tells the enforcer to terminate all processes of the job.
    pub(crate) async fn end(&mut self) {
        self.send_sessions(Search::Full).await;
        self.enforcer.send(Message::End).await;
    }

    /// How far the enforcer has got since [`end`](Self::end).
    pub(crate) fn termination(&mut self) -> Termination {
        self.reap();
        let Some(status) = self.enforcer.status else {
            return Termination::InProgress;
        };
        match status.code() {
            Some(code) => Termination::Done {
                in_time: code != i32::from(enforcer::BY_DEADLINE),
            },
            None => Termination::EnforcerKilled,
        }
    }

    /// Kills the job, and returns when it is gone.
    async fn kill(&mut self) {
        while !self.has_ended() {
            self.tree.signal_all(Signal::KILL);
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn send_all(&mut self) {
        let group = Message::Group(self.tree.root.as_raw_nonzero().get(), self.tree.started);
        self.enforcer.send(group).await;
        self.enforcer.send(Message::Deadline(self.deadline)).await;
        // No timeout here, because a partial write of this long line would corrupt the next
        // message. The enforcer already has the deadline.
        let line = format!("{}{}\n", enforcer::ORPHAN, self.orphan);
        let _ = self.enforcer.pipe.write_all(line.as_bytes()).await;
    }
}

/// The enforcer's process, and the pipe to its input. When the pipe closes, the enforcer terminates
/// the command.
struct Enforcer {
    process: Pid,
    status: Option<ExitStatus>,
    pipe: ChildStdin,
}

impl Enforcer {
    fn start(grace: Duration, margin: Duration) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::system("start the enforcer", &error);
        let mut command = own_program("enforce").map_err(failed)?;
        let milliseconds = |time: Duration| time.as_millis().to_string();
        command
            .args(["--grace", &milliseconds(grace)])
            .args(["--margin", &milliseconds(margin)])
            .args(["--parent", &std::process::id().to_string()])
            // Use a separate process group, so that Ctrl-C does not kill the enforcer.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        let mut process = command.spawn().map_err(failed)?;
        let pipe = process.stdin.take().ok_or_else(|| {
            Failure::new(
                exit::SYSTEM,
                "cannot open a pipe to the enforcer's \
                standard input",
            )
        })?;
        Ok(Self {
            process: Pid::from_child(&process),
            status: None,
            pipe: ChildStdin::from_std(pipe).map_err(failed)?,
        })
    }

    /// Sends a message. The line is short enough to be written atomically. Failures do not matter:
    /// the enforcer acts on the earlier deadline, and a dead one is replaced.
    async fn send(&mut self, message: Message) {
        // Resume the enforcer in case it was stopped.
        if self.status.is_none() {
            let _ = kill_process(self.process, Signal::CONT);
        }
        let line = message.line();
        let _ = timeout(SEND_TIMEOUT, self.pipe.write_all(line.as_bytes())).await;
    }
}

/// Builds a command that runs this executable with an internal subcommand.
fn own_program(subcommand: &str) -> io::Result<Command> {
    // This link works even if the program's file was replaced since. The child resolves it, while
    // it is still a copy of this process.
    let link = Path::new("/proc/self/exe");
    let program = if cfg!(target_os = "linux") && link.exists() {
        link.to_owned()
    } else {
        // Without `/proc`, `current_exe` fails on Linux, so fall back to `argv[0]`.
        env::current_exe().or_else(|error| env::args_os().next().map(Into::into).ok_or(error))?
    };
    let mut command = Command::new(program);
    command.arg0("fencelock").arg(subcommand);
    Ok(command)
}
