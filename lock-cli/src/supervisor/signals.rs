//! The signals that `fencelock run` and `fencelock lead` receive.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use procfs_core::FromRead as _;
use procfs_core::process::Status;
use rustix::process::Signal;
use tokio::select;
use tokio::signal::unix::{self, SignalKind};

use crate::failure::Failure;
use crate::supervisor::terminal::{Terminal, stop_this_process};
use crate::supervisor::tree;

/// The signals that `Running::receive` acts on. Signals that were ignored at the start, as with
/// `nohup`, stay ignored by this process and by the command, except for SIGTTIN in a terminal.
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// Whether a signal has told this process to exit.
    pub(crate) must_end: bool,
    /// Whether such a signal or SIGHUP has arrived.
    pub(crate) was_interrupted: bool,
    /// The first signal that has told this process to exit.
    pub(crate) ended_by: Option<Signal>,
    had_terminal: bool,
    /// Whether this is `lead`, which ignores reload signals while it waits for the lock.
    leads: bool,
}

impl Signals {
    pub(crate) fn new(leads: bool) -> Result<Self, Failure> {
        let ignored = ignored();
        let listen = |signal: Signal| {
            let stream = unix::signal(SignalKind::from_raw(signal.as_raw()));
            Ok((
                signal,
                stream.map_err(|error| Failure::system("listen for signals", &error))?,
            ))
        };
        let streams = [
            Signal::INT,
            Signal::TERM,
            Signal::HUP,
            Signal::QUIT,
            Signal::USR1,
            Signal::USR2,
            Signal::WINCH,
            Signal::TSTP,
            Signal::CHILD,
            Signal::CONT,
        ]
        .into_iter()
        .filter(|signal| !is_in(ignored, *signal) || *signal == Signal::CHILD)
        .map(listen)
        .collect::<Result<_, Failure>>()?;
        let terminal = Terminal::open(true);
        if is_in(ignored, Signal::TTIN) && terminal.as_ref().is_some_and(Terminal::is_ours) {
            // SIGTTIN stops the command when it reads from the terminal, which is how this process
            // learns that the command needs the foreground. tmux and bash's `$(..)` ignore SIGTTIN.
            // The command would inherit that, and its read would fail. So install a handler, which
            // `exec` resets to the default action. tokio keeps the handler after the stream is
            // dropped.
            drop(listen(Signal::TTIN)?);
        }
        Ok(Self {
            streams,
            must_end: false,
            was_interrupted: false,
            ended_by: None,
            had_terminal: terminal.is_some(),
            leads,
        })
    }

    /// Waits for `future`, or returns the signal if a terminating signal arrives first.
    pub(crate) async fn unless_ended<T>(
        &mut self,
        future: impl Future<Output = T>,
    ) -> Result<T, Signal> {
        let mut future = pin!(async {
            let output = future.await;
            // Lets the runtime deliver a signal that arrived in the meantime.
            tokio::task::yield_now().await;
            output
        });
        loop {
            // As PID 1 of a container, this process inherits all orphans and must reap them.
            while tree::reap_next(&[]).is_some() {}
            select! {
                // Check signals first, so that one that arrived during the wait is not forwarded to
                // the command.
                biased;
                signal = self.next() => match signal {
                    Signal::TSTP => stop_this_process(),
                    _ if self.ends_wait(signal) => return Err(signal),
                    _ => {}
                },
                result = &mut future => return Ok(result),
            }
        }
    }

    /// Whether `signal`, which has just arrived, ends a wait for the lock.
    pub(crate) const fn ends_wait(&self, signal: Signal) -> bool {
        match signal {
            // A terminal sends SIGWINCH when its size changes.
            Signal::CHILD | Signal::CONT | Signal::WINCH | Signal::TSTP => false,
            Signal::HUP | Signal::USR1 | Signal::USR2 => !self.leads || self.must_end,
            _ => true,
        }
    }

    /// The next signal, if one is already pending.
    pub(crate) async fn pending(&mut self) -> Option<Signal> {
        select! {
            biased;
            signal = self.next() => Some(signal),
            // Lets the runtime deliver it.
            () = tokio::task::yield_now() => None,
        }
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        let signal = poll_fn(|context| {
            for (signal, stream) in &mut self.streams {
                if stream.poll_recv(context).is_ready() {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await;
        // SIGHUP can also request a reload. It is a hangup only if the terminal is gone.
        let has_hung_up =
            signal == Signal::HUP && self.had_terminal && Terminal::open(true).is_none();
        self.must_end |= has_hung_up || matches!(signal, Signal::INT | Signal::TERM | Signal::QUIT);
        self.ended_by = self.ended_by.or(self.must_end.then_some(signal));
        self.was_interrupted |= self.must_end || signal == Signal::HUP;
        signal
    }
}

/// The signals that this process ignores, as a bit mask. Always 0 on systems other than Linux.
fn ignored() -> u64 {
    Status::from_file("/proc/self/status").map_or(0, |status| status.sigign)
}

fn is_in(mask: u64, signal: Signal) -> bool {
    let bit = u32::try_from(signal.as_raw().saturating_sub(1)).unwrap_or(u32::MAX);
    mask.checked_shr(bit).is_some_and(|mask| mask & 1 == 1)
}
