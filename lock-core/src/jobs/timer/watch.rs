//! When a job with a limit on its starts polls the store, while it may not run.
//!
//! It polls without the job's lock, for a success elsewhere and for a change of the count. The
//! first reads come soon, because a cancelled run can give its start back just after its lock.

use std::time::Duration;

use crate::jobs::calendar::period::Period;
use crate::jobs::notes::starts::CountedStarts;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;

const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);
/// A job notices a reset within five minutes, even on a slow store.
pub(super) const LONGEST_INTERVAL: Duration = Duration::from_secs(240);

pub(super) struct Watch {
    /// The starts because of which the job waits. `None` if a reset would not let it run.
    pub(super) starts: Option<CountedStarts>,
    pub(super) since: Moment,
    /// The time from `since` to the next read.
    next_read: Duration,
}

impl Watch {
    pub(super) fn new(starts: Option<CountedStarts>) -> Self {
        Self {
            starts,
            since: Moment::now(),
            next_read: SHORTEST_INTERVAL,
        }
    }

    pub(super) fn time_until_read(&self) -> Duration {
        self.next_read.saturating_sub(self.since.elapsed())
    }

    /// Doubles the interval, up to its limit.
    pub(super) fn schedule_read(&mut self, period: &Period) {
        let waited = self.since.elapsed();
        let longest = divide(period.length(), 10).min(LONGEST_INTERVAL);
        self.next_read = waited.saturating_add(waited.min(longest));
    }
}
