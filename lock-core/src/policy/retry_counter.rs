//! Counts the retries of several waits that share one limit.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::mutex::lock;

/// Counts the retries of consecutive waits. A retry counts as used when its delay has passed.
#[derive(Default)]
pub(crate) struct RetryCounter(Mutex<Count>);

#[derive(Default)]
struct Count {
    used: u32,
    /// When the latest delay of the current wait ends.
    delay_end: Option<Deadline>,
}

impl RetryCounter {
    /// Records that the current wait starts a delay, which means that its previous delay has
    /// passed.
    pub(crate) fn begin_delay(&self, delay: Duration) {
        let mut count = self.count();
        if count
            .delay_end
            .replace(Moment::now().after(delay))
            .is_some()
        {
            count.used = count.used.saturating_add(1);
        }
    }

    /// The current wait has ended, perhaps in the middle of a delay.
    pub(crate) fn end_wait(&self) {
        let mut count = self.count();
        let end = count.delay_end.take();
        if end.is_some_and(|end| end.left(&Moment::now()).is_zero()) {
            count.used = count.used.saturating_add(1);
        }
    }

    /// The caller gives up the current wait and starts again, which is a retry.
    pub(crate) fn count_restart(&self) {
        let mut count = self.count();
        (count.used, count.delay_end) = (count.used.saturating_add(1), None);
    }

    pub(crate) fn used(&self) -> u32 {
        self.count().used
    }

    fn count(&self) -> MutexGuard<'_, Count> {
        lock(&self.0)
    }
}
