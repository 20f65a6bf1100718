//! Decides how many calls share a request, and when it is sent. There is no I/O here.
//!
//! The server commits the calls of a request one after another, and replies at the end. Sharing
//! saves round trips, but if commits are slow, all callers of a large request time out together. So
//! requests grow only while they take little longer than a single call.

use std::time::Duration;

const INITIAL_CALLS: usize = 16;
pub(super) const MAX_CALLS: usize = 128;

/// How much longer than two single calls a request may take. It allows for two waits for a row.
const SLACK: Duration = Duration::from_millis(100);

/// The resolution of tokio's timer. It is enough for a caller on another thread to react.
const TICK: Duration = Duration::from_millis(1);

pub(super) struct Pace {
    /// The maximum number of calls in the next request.
    limit: usize,
    /// The latency of the last single call, or of a faster request since.
    single: Duration,
}

impl Pace {
    pub(super) const fn new() -> Self {
        Self {
            limit: INITIAL_CALLS,
            single: Duration::MAX,
        }
    }

    pub(super) const fn limit(&self) -> usize {
        self.limit
    }

    /// Records that a request with `calls` took `latency`. Returns the delay before the next one.
    ///
    /// Most callers send their next call right after a response. Without the delay, they would just
    /// miss the next request, and wait for a whole round trip.
    pub(super) fn record(&mut self, calls: usize, latency: Duration) -> Option<Duration> {
        if calls == 1 || latency < self.single {
            self.single = latency;
        }
        if latency > self.single.saturating_mul(2).saturating_add(SLACK) {
            self.limit = calls.div_ceil(2);
        } else if calls == self.limit {
            self.limit = calls.saturating_mul(2).min(MAX_CALLS);
        }
        (calls > 1 && self.single > TICK.saturating_mul(10)).then_some(TICK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a single call, and then 20 requests that are as large as allowed. Returns the limit
    /// after them, and the latency of the slowest one in milliseconds.
    fn saturate(pace: &mut Pace, round_trip: usize, commit: usize) -> (usize, usize) {
        let mut send = |calls: Option<usize>| {
            let calls = calls.unwrap_or(pace.limit());
            let latency = commit.saturating_mul(calls).saturating_add(round_trip);
            pace.record(calls, Duration::from_millis(latency.try_into().unwrap()));
            latency
        };
        send(Some(1));
        let slowest = (0..20).map(|_| send(None)).max().unwrap();
        (pace.limit(), slowest)
    }

    #[test]
    fn requests_grow_to_the_maximum_at_a_high_latency() {
        assert_eq!(saturate(&mut Pace::new(), 100, 1).0, MAX_CALLS);
    }

    #[test]
    fn requests_stay_short_while_commits_are_slow() {
        let mut pace = Pace::new();
        assert!(saturate(&mut pace, 1, 30).1 < 500);
        assert_eq!(saturate(&mut pace, 1, 0).0, MAX_CALLS);
    }

    #[test]
    fn requests_grow_again_after_a_jump_in_latency() {
        let mut pace = Pace::new();
        saturate(&mut pace, 1, 0);
        for _ in 0..20 {
            pace.record(pace.limit(), Duration::from_millis(400));
        }
        assert_eq!(pace.limit(), MAX_CALLS);
    }

    #[test]
    fn only_a_shared_request_with_a_high_latency_delays_the_next_one() {
        let delay = |calls, millis| Pace::new().record(calls, Duration::from_millis(millis));
        assert_eq!(
            [delay(2, 20), delay(1, 20), delay(2, 1)],
            [Some(TICK), None, None]
        );
    }
}
