//! Lets a signal end `run` while its only runtime is blocked, before the command has started.
//!
//! The clients of the stores read certificates and other files with blocking calls, and a FIFO
//! without a writer or a dead network file system never returns from those. The handlers of
//! [`Signals`] only notify the runtime, so nothing but SIGKILL would end the process.
//!
//! A thread checks that the runtime still runs its tasks. Only if it does not, the thread handles
//! the signals itself. It exits without a cleanup, so a lock that was just granted expires.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{process, thread};

use rustix::process::Signal;
use tokio::runtime::{Builder, Handle};
use tokio::select;

use crate::exit;
use crate::supervisor::signals::Signals;
use crate::supervisor::terminal::end_as_interrupted;

/// A runtime that has not run a task for this long counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// Dropping this value ends the thread.
pub(crate) struct Watchdog {
    _stop: Sender<()>,
}

impl Watchdog {
    /// Watches the current runtime. Returns `None` if the system has no resources for that. `leads`
    /// is as for [`Signals::new`].
    pub(crate) fn start(leads: bool) -> Option<Self> {
        let signals = Signals::new(leads).ok()?;
        let runtime = Handle::current();
        let (stop, stopped) = mpsc::channel();
        let watch = move || watch(&runtime, signals, &stopped);
        thread::Builder::new().spawn(watch).ok()?;
        Some(Self { _stop: stop })
    }
}

fn watch(watched: &Handle, mut signals: Signals, stopped: &Receiver<()>) {
    loop {
        let ping = watched.spawn(async {});
        if stopped.recv_timeout(BLOCKED_AFTER) != Err(RecvTimeoutError::Timeout) {
            return;
        }
        if ping.is_finished() {
            continue;
        }
        // Any runtime with I/O delivers the pending signals to all listeners of the process.
        let Ok(runtime) = Builder::new_current_thread().enable_io().build() else {
            return;
        };
        runtime.block_on(async {
            select! {
                biased;
                _ = ping => {}
                signal = next_fatal(&mut signals) => {
                    if signal == Signal::INT {
                        end_as_interrupted();
                    }
                    process::exit(exit::of_signal(signal.as_raw()).into());
                }
            }
        });
    }
}

async fn next_fatal(signals: &mut Signals) -> Signal {
    loop {
        let signal = signals.next().await;
        if signals.ends_wait(signal) {
            return signal;
        }
    }
}
