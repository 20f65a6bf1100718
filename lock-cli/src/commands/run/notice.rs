//! Tells a person at a terminal why `fencelock run` waits. [`show`] never blocks or stops the run,
//! but its output takes room in the buffer of a terminal that nobody reads.
//!
//! If the first attempt to acquire finds that the store fails, that is reported with [`log::say`]
//! instead, which can block like any error message.

use std::io::{self, IsTerminal as _};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use fencelock::LockError;
use nix::unistd::getpgrp;
use rustix::fs::{Mode, OFlags, open};
use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp, ttyname};
use tokio::time::timeout;

use crate::log;

/// A wait for a busy lock is explained after this time.
const SILENT_WAIT: Duration = Duration::from_secs(2);

/// Awaits `wait`, and shows `notice` if that takes longer than [`SILENT_WAIT`].
pub(super) async fn with_notice<F: Future + Unpin>(
    mut wait: F,
    notice: Option<String>,
) -> F::Output {
    if let Some(notice) = notice {
        if let Ok(output) = timeout(SILENT_WAIT, &mut wait).await {
            return output;
        }
        show(&notice);
    }
    wait.await
}

/// The notice of a wait for a store that fails with `error`.
pub(super) fn of_store(error: &LockError) -> String {
    format!("waiting for the store: {error}")
}

/// Prints as much of `notice` as a terminal on standard error accepts now. Returns whether it
/// printed all of it.
pub(super) fn show(notice: &str) -> bool {
    io::stderr().is_terminal() && show_on(io::stderr(), notice)
}

/// A write to a paused or full terminal must not block. Even on another thread, it would keep the
/// command from changing the terminal's modes.
fn show_on(terminal: impl AsFd, notice: &str) -> bool {
    let line = log::line(&notice);
    reopen_nonblocking(terminal).is_some_and(|terminal| {
        !may_stop_on_output(&terminal)
            && rustix::io::write(terminal, line.as_bytes()) == Ok(line.len())
    })
}

/// Opens the same terminal again, or returns `None`. Other processes share the flags of an
/// inherited descriptor, so these must not change.
fn reopen_nonblocking(terminal: impl AsFd) -> Option<OwnedFd> {
    // The master side of a pseudo-terminal cannot be opened again: its device creates a new one.
    // `ptsname` succeeds only on that side, and some systems lack it.
    #[cfg(any(target_os = "linux", target_os = "macos", target_os = "freebsd"))]
    if rustix::pty::ptsname(&terminal, Vec::new()).is_ok() {
        return None;
    }
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    ttyname(&terminal, Vec::new())
        .and_then(|path| open(path, flags, Mode::empty()))
        // After `su`, the terminal belongs to another user.
        .or_else(|_| open("/dev/tty", flags, Mode::empty()))
        .ok()
        // `/dev/tty` opens the controlling terminal, and `tcgetpgrp` fails on any other. Compare
        // only the errors, because the foreground job can change between the calls.
        .filter(|reopened| tcgetpgrp(reopened).err() == tcgetpgrp(&terminal).err())
}

/// After `stty tostop`, a background job is stopped when it writes to its terminal. In a PID
/// namespace, the foreground job can be unknown.
fn may_stop_on_output(terminal: &OwnedFd) -> bool {
    let is_in_foreground =
        tcgetpgrp(terminal).is_ok_and(|group| group.as_raw_nonzero().get() == getpgrp().as_raw());
    !is_in_foreground
        && tcgetattr(terminal).is_ok_and(|modes| modes.local_modes.contains(LocalModes::TOSTOP))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

    use super::*;

    #[test]
    fn a_terminal_with_too_little_room_gets_a_part_of_the_notice() {
        let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&screen).unwrap();
        unlockpt(&screen).unwrap();
        let path = ptsname(&screen, Vec::new()).unwrap();
        let terminal = open(path, OFlags::RDWR | OFlags::NOCTTY, Mode::empty()).unwrap();

        let (shown, has_shown) = mpsc::channel();
        thread::spawn(move || {
            let is_complete = show_on(&terminal, &"x".repeat(1 << 20));
            shown.send((terminal, is_complete))
        });
        let outcome = has_shown.recv_timeout(Duration::from_secs(60));
        let (_terminal, is_complete) = outcome.expect("the notice does not wait for a reader");
        assert!(!is_complete);

        let mut start = [0; 12];
        rustix::io::read(&screen, &mut start).unwrap();
        assert_eq!(&start, b"fencelock: x");
    }

    #[test]
    fn the_master_side_of_a_terminal_gets_no_notice() {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        assert!(!show_on(&master, "waiting"));
    }
}
