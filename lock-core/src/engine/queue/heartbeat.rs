//! The *heartbeat*: the queue head's promise to run again by a certain time. It lets waiters
//! distinguish a head that is sleeping from a head whose future is no longer polled.
//!
//! The application may keep a future without polling it, and the queue has no background task that
//! could detect such a future. So before each wait, the queue head announces how long the wait can
//! take. If the head has not run again by that time, a waiter replaces it.

use std::time::Duration;

use crate::runtime::clock::Moment;

/// Tells the other waiters when to consider the queue head stalled: if its task has not run again
/// within `timeout` after `since`.
#[derive(Clone, Copy)]
pub(super) struct Heartbeat {
    pub(super) since: Moment,
    pub(super) timeout: Duration,
    /// Whether the head sleeps for a retry delay that no wake-up can shorten. If so, a waiter with
    /// a much shorter retry delay may replace the head.
    pub(super) polls_without_wakeups: bool,
}

impl Heartbeat {
    /// Creates a `Heartbeat` for a queue head that sends an attempt at the time `since`. If the
    /// head does not run again within `timeout`, the other waiters treat it as stalled.
    pub(super) fn attempt(since: Moment, timeout: Duration) -> Self {
        Self {
            since,
            timeout,
            polls_without_wakeups: false,
        }
    }
}
