//! The queue of a server that serves one write at a time.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// The service time is constant, so the end of each write is known when it enters the queue.
#[derive(Default)]
pub(super) struct WriteQueue {
    /// Zero if the capacity is unlimited.
    pub(super) service_time: Duration,
    pub(super) writes: usize,
    /// When the last write in the queue is served.
    busy_until: Option<Instant>,
}

impl WriteQueue {
    /// Adds a write that is in transit until `transit` ends, if there is a delay. Returns the timer
    /// after which the server gets it.
    pub(super) fn push(&mut self, transit: Option<Sleep>) -> Option<Sleep> {
        self.writes += 1;
        if self.service_time.is_zero() {
            return transit;
        }
        let arrival = transit.unwrap_or_else(|| sleep(Duration::ZERO)).deadline();
        let served = self.busy_until.unwrap_or(arrival).max(arrival) + self.service_time;
        self.busy_until = Some(served);
        Some(tokio::time::sleep_until(served))
    }
}
