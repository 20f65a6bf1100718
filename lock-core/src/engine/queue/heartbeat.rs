//! The heartbeat, which lets waiters distinguish a head that is waiting from one that is no longer
//! polled.
//!
//! The application may keep a future without polling it, and the queue has no task that could
//! notice that. So before each wait, the head announces how long the wait can take. If the head has
//! not run again by then, a waiter takes over.

use std::time::Duration;

use crate::runtime::clock::Moment;

/// The queue head's promise to run again within `timeout`, counted from `since`.
#[derive(Clone, Copy)]
pub(super) struct Heartbeat {
    pub(super) since: Moment,
    pub(super) timeout: Duration,
    /// Whether the head sleeps for a retry delay that no wake-up can shorten. A waiter with a much
    /// shorter delay may then take over.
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
