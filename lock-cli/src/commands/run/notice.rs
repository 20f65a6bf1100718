//! Tells a person at a terminal why `fencelock run` waits. A notice never stops or delays the run.

use std::io::{self, IsTerminal as _};
use std::thread;
use std::time::Duration;

use nix::unistd::getpgrp;
use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp};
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
        show(notice);
    }
    wait.await
}

/// Prints `notice` if standard error is a terminal that accepts it.
pub(super) fn show(notice: String) {
    if io::stderr().is_terminal() && !is_stopped_by_output() {
        // A paused terminal blocks the write, so nothing waits for this thread.
        let _ = thread::Builder::new().spawn(move || log::say(&notice));
    }
}

/// After `stty tostop`, a background job is stopped when it writes to its terminal.
fn is_stopped_by_output() -> bool {
    let terminal = io::stderr();
    tcgetattr(&terminal).is_ok_and(|modes| modes.local_modes.contains(LocalModes::TOSTOP))
        && tcgetpgrp(&terminal)
            .is_ok_and(|group| group.as_raw_nonzero().get() != getpgrp().as_raw())
}
