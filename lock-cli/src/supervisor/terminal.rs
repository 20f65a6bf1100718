//! Job control. The command runs in its own process group, which must be the terminal's foreground
//! group to read input and to receive Ctrl-C and Ctrl-Z.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::signal::{SigSet, Signal as BlockedSignal};
use nix::unistd::{getpgrp, getsid};
use rustix::process::{Pid, Signal, getpid, kill_current_process_group, kill_process};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

/// The controlling terminal of this process.
pub(crate) struct Terminal {
    terminal: File,
    /// The process group of this process.
    ours: Pid,
    /// Whether the command gets the foreground. In a pipeline it does so only when it tries to use
    /// the terminal, because the next program, such as `less`, may need it.
    is_wanted: bool,
}

impl Terminal {
    /// Opens the controlling terminal, if there is one. With `keeps`, this process stays in the
    /// foreground until the command tries to use the terminal.
    pub(crate) fn open(keeps: bool) -> Option<Self> {
        let terminal = File::open("/dev/tty").ok()?;
        // The ID is 0 for a group outside the PID namespace, as after `unshare --pid`, and rustix's
        // `getpgrp` would panic. Such a group could not regain the foreground, so return `None`.
        let ours = Pid::from_raw(getpgrp().as_raw())?;
        let output = io::stdout().as_fd().try_clone_to_owned().map(File::from);
        let output = output.and_then(|output| output.metadata());
        let is_pipe = output.is_ok_and(|output| output.file_type().is_fifo());
        Some(Self {
            terminal,
            ours,
            is_wanted: io::stdin().is_terminal() && !is_pipe && !keeps,
        })
    }

    /// Whether the group of this process has the foreground.
    pub(crate) fn is_ours(&self) -> bool {
        self.belongs_to(self.ours)
    }

    fn belongs_to(&self, group: Pid) -> bool {
        tcgetpgrp(&self.terminal) == Ok(group)
    }

    /// Gives the foreground to `command` if the command needs it and this process has it.
    pub(crate) fn give_to(&self, command: Pid) -> bool {
        self.is_wanted && self.is_ours() && tcsetpgrp(&self.terminal, command).is_ok()
    }

    /// Takes the foreground from `command`. Returns false if another group has it: a shell takes it
    /// when the command is suspended, and must keep it.
    fn take_from(&self, command: Pid) -> bool {
        // The system stops a background process that takes the foreground, unless it blocks
        // SIGTTOU.
        let stop = SigSet::from(BlockedSignal::SIGTTOU);
        if !self.belongs_to(command) || stop.thread_block().is_err() {
            return false;
        }
        let is_taken = tcsetpgrp(&self.terminal, self.ours).is_ok();
        let _ = stop.thread_unblock();
        is_taken
    }

    /// Decides what happens after `signal` has stopped `command`. Returns whether the command must
    /// continue now.
    pub(crate) fn command_stopped(&mut self, command: Pid, signal: Signal) -> bool {
        if self.take_from(command) || signal == Signal::TSTP {
            // Ctrl-Z stops the whole job, so that the shell notices. For this process, see
            // `Running::receive`.
            let _ = kill_current_process_group(Signal::TSTP);
            return false;
        }
        if signal != Signal::TTIN && signal != Signal::TTOU {
            // Another process has stopped the command on purpose.
            return false;
        }
        // The command tried to use the terminal from the background.
        self.is_wanted = true;
        let is_given = self.give_to(command);
        if !is_given {
            // Stop this process group too, so that the shell reports a stopped job. `fg` then gives
            // it the foreground and sends SIGCONT.
            let _ = kill_current_process_group(signal);
        }
        is_given
    }

    /// Takes the foreground back after the command has exited. `signal` is the signal that killed
    /// it, if any.
    pub(crate) fn command_ended(&self, command: Pid, signal: Option<Signal>) {
        // Ctrl-C reached only the command. Pass it on, so that it also interrupts a script that
        // started this process.
        if self.take_from(command)
            && let Some(signal) = signal.filter(|it| *it == Signal::INT || *it == Signal::QUIT)
        {
            let _ = kill_current_process_group(signal);
        }
    }
}

/// Suspends this process until it is continued. SIGTSTP has a handler, so this uses SIGTTOU.
///
/// As with SIGTSTP, and unlike with SIGSTOP, the system does nothing if no shell could continue the
/// process.
pub(crate) fn stop_this_process() {
    let _ = kill_process(getpid(), Signal::TTOU);
}

/// Kills this process with SIGINT if it was interrupted in a terminal. Bash aborts a script or a
/// loop only if its child dies from that signal, and not because of an exit code. Returns if no
/// shell started this process.
pub(crate) fn end_as_interrupted() {
    let is_ours = || Terminal::open(true).is_some_and(|terminal| terminal.is_ours());
    let is_session_leader = getsid(None) == Ok(nix::unistd::getpid());
    if !is_session_leader && is_ours() {
        // `exec` removes this process's SIGINT handler, so that the signal is fatal.
        let _ = Command::new("sh")
            .args(["-c", "kill -INT $$; exit 130"])
            .exec();
    }
}
