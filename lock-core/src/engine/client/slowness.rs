//! Adaptive timeouts: after a slow request, the next ones get more time, as in TCP.
//!
//! The operation timeout is short, so that an unresponsive connection is detected quickly. If the
//! store needs longer than that for every response, each retry would time out too, and no attempt
//! or release would ever succeed. So for five minutes after a slow request, requests that can be
//! retried get a longer timeout (`Timeouts::extended`).

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::mutex::lock;
use crate::telemetry;

/// A request that takes at least this long counts as slow. The value is half of the default
/// operation timeout, so if a store slows down gradually, the timeouts are extended before any
/// request times out.
const SLOW_REQUEST: Duration = Duration::from_secs(1);

/// How long a store counts as slow after a slow request. A fast response does not end this period,
/// because that response may be for a cheap read, or come from another server of the store.
const SLOW_PERIOD: Duration = Duration::from_secs(300);

/// Tracks whether a recent request to the store was slow. Each store is tracked separately.
#[derive(Default)]
pub(super) struct Slowness {
    /// Whether `until` is set. While the store is fast, this flag lets requests skip the mutex.
    is_set: AtomicBool,
    until: Mutex<Option<Deadline>>,
}

impl Slowness {
    /// Records that a request took `latency`, whether or not it got a response.
    pub(super) fn record(&self, latency: Duration) {
        if latency < SLOW_REQUEST {
            return;
        }
        let now = Moment::now();
        let mut until = lock(&self.until);
        let before = until.replace(now.after(SLOW_PERIOD));
        self.is_set.store(true, Ordering::Relaxed);
        drop(until);
        telemetry::slow_request(latency, before.is_none_or(|it| it.left(&now).is_zero()));
    }

    pub(super) fn is_slow(&self) -> bool {
        if !self.is_set.load(Ordering::Relaxed) {
            return false;
        }
        let now = Moment::now();
        let mut until = lock(&self.until);
        until.take_if(|until| until.left(&now).is_zero());
        self.is_set.store(until.is_some(), Ordering::Relaxed);
        until.is_some()
    }
}
