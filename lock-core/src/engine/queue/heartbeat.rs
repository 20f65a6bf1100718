//! The heartbeat by which waiters tell a queue head that waits from one whose task does not run.
//!
//! The application may keep a future without polling it, and the queue has no task that could
//! notice that. So the head says before each wait how long that takes, and waiters take over after
//! that time.

use std::time::Duration;

use crate::runtime::clock::Moment;

/// The queue head's promise to run again within `timeout`, counted from `since`.
#[derive(Clone, Copy)]
pub(super) struct Heartbeat {
    pub(super) since: Moment,
    pub(super) timeout: Duration,
    /// The head sleeps for a retry delay, and no wake-up ends that sleep early.
    pub(super) polls_without_wakeups: bool,
}

impl Heartbeat {
    /// The heartbeat of a head that sends an attempt at `since`, with the time limit `timeout`.
    pub(super) fn attempt(since: Moment, timeout: Duration) -> Self {
        Self {
            since,
            timeout,
            polls_without_wakeups: false,
        }
    }
}
