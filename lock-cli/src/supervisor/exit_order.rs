//! Tells the enforcer whether `fencelock run` exited before its command.
//!
//! The enforcer cannot get the command's exit code. Polling would be too late as well, because
//! Linux sends the command SIGTERM as soon as `run` exits. So the enforcer registers both exits in
//! an epoll set, which returns its events in FIFO order.

use rustix::process::Pid;

#[cfg(target_os = "linux")]
pub(crate) use linux::ExitOrder;

#[cfg(target_os = "linux")]
mod linux {
    use std::os::fd::OwnedFd;

    use nix::sys::signal::{self, SigSet};
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    use rustix::event::Timespec;
    use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
    use rustix::process::{PidfdFlags, Signal, pidfd_open, set_parent_process_death_signal};

    use super::Pid;

    const COMMAND: u64 = 0;
    const RUN: u64 = 1;

    /// Watches both processes. After any error, the command is assumed to have exited first.
    pub(crate) struct ExitOrder {
        /// Receives the parent-death signal when `run` exits. The enforcer is the older child, so
        /// it gets this signal before the command gets SIGTERM.
        run: Option<SignalFd>,
        /// The epoll set, and the command's pidfd.
        events: Option<(OwnedFd, OwnedFd)>,
    }

    impl ExitOrder {
        /// Call this before any thread is spawned, because all threads must block the signal.
        pub(crate) fn new() -> Self {
            let signals = SigSet::from(signal::SIGURG);
            let watch_run = || {
                signals.thread_block().ok()?;
                set_parent_process_death_signal(Some(Signal::URG)).ok()?;
                SignalFd::with_flags(&signals, SfdFlags::SFD_CLOEXEC).ok()
            };
            Self {
                run: watch_run(),
                events: None,
            }
        }

        pub(crate) fn watch(&mut self, command: Pid) {
            self.events = self.epoll_set(command);
        }

        fn epoll_set(&self, command: Pid) -> Option<(OwnedFd, OwnedFd)> {
            let command = pidfd_open(command, PidfdFlags::empty()).ok()?;
            let set = epoll::create(CreateFlags::CLOEXEC).ok()?;
            epoll::add(&set, &command, EventData::new_u64(COMMAND), EventFlags::IN).ok()?;
            epoll::add(
                &set,
                self.run.as_ref()?,
                EventData::new_u64(RUN),
                EventFlags::IN,
            )
            .ok()?;
            Some((set, command))
        }

        /// Whether the command is known to have outlived `run`. The pipe from `run` must be closed.
        pub(crate) fn has_outlived_run(&self) -> bool {
            // The default applies if there is no event: the command is still running, and the
            // parent-death signal has not arrived yet.
            let mut first = [Event {
                flags: EventFlags::empty(),
                data: EventData::new_u64(RUN),
            }];
            let at_once = Some(&Timespec::default());
            let mut events = self.events.iter();
            let is_known = events.any(|(set, _)| epoll::wait(set, &mut first, at_once).is_ok());
            let [Event { data, .. }] = first;
            is_known && data.u64() == RUN
        }
    }
}

/// On other systems the order is never known.
#[cfg(not(target_os = "linux"))]
pub(crate) struct ExitOrder;

#[cfg(not(target_os = "linux"))]
impl ExitOrder {
    pub(crate) const fn new() -> Self {
        Self
    }

    pub(crate) const fn watch(&mut self, _command: Pid) {}

    pub(crate) const fn has_outlived_run(&self) -> bool {
        false
    }
}
