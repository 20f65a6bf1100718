//! Decides how many calls share a request, and when it is sent. There is no I/O here.
//!
//! The server commits the calls of a request one after another, and replies at the end. Sharing
//! saves round trips, but if commits are slow, all callers of a large request time out together. So
//! the server's work on a request should take little longer than the network's round trip.

use std::time::Duration;

pub(super) const MAX_CALLS: usize = 128;

/// A request has at most this many times as many calls as the largest one before it, because cheap
/// reads say nothing about commits.
const GROWTH: usize = 4;

/// How much longer than a round trip the server may work on a request: two waits for a row.
const SLACK: Duration = Duration::from_millis(100);

/// The resolution of tokio's timer. It is enough for a caller on another thread to react.
const TICK: Duration = Duration::from_millis(1);

pub(super) struct Pace {
    /// The maximum number of calls in the next request.
    limit: usize,
    /// The estimated latency of a request without work.
    round_trip: Duration,
    /// The latency of the last request, if it had one call.
    single: Option<Duration>,
}

impl Pace {
    pub(super) const fn new(round_trip: Duration) -> Self {
        Self {
            limit: GROWTH,
            round_trip,
            single: None,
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
        // A slow request can have a slow network or slow commits. The difference between one call
        // and two shows which.
        if let Some(single) = self.single.filter(|_| calls == 2) {
            self.round_trip = single.saturating_sub(latency.saturating_sub(single));
        }
        self.round_trip = self.round_trip.min(latency);
        self.single = (calls == 1).then_some(latency);

        let work = latency.saturating_sub(self.round_trip).as_micros();
        let allowed = self.round_trip.saturating_add(SLACK).as_micros();
        let fitting = allowed.saturating_mul(calls as u128).checked_div(work);
        let fitting = fitting.and_then(|calls| usize::try_from(calls).ok());
        let grown = self.limit.max(calls.saturating_mul(GROWTH)).min(MAX_CALLS);
        let least = if calls == 1 { 2 } else { 1 };
        self.limit = fitting.unwrap_or(grown).clamp(least, grown);

        (calls > 1 && self.round_trip > TICK.saturating_mul(10)).then_some(TICK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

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
        assert_eq!(saturate(&mut Pace::new(100 * MS), 100, 1).0, MAX_CALLS);
    }

    #[test]
    fn requests_stay_short_while_commits_are_slow() {
        let mut pace = Pace::new(MS);
        assert!(saturate(&mut pace, 1, 30).1 < 150);
        assert!(saturate(&mut pace, 1, 400).1 < 1000);
        assert_eq!(saturate(&mut pace, 1, 0).0, MAX_CALLS);
    }

    #[test]
    fn requests_grow_again_after_a_jump_in_latency() {
        let mut pace = Pace::new(MS);
        saturate(&mut pace, 1, 0);
        for _ in 0..20 {
            pace.record(pace.limit(), Duration::from_millis(400));
        }
        assert_eq!(pace.limit(), MAX_CALLS);
    }

    #[test]
    fn only_a_shared_request_with_a_high_latency_delays_the_next_one() {
        let delay =
            |calls, millis| Pace::new(Duration::MAX).record(calls, Duration::from_millis(millis));
        assert_eq!(
            [delay(2, 20), delay(1, 20), delay(2, 1)],
            [Some(TICK), None, None]
        );
    }
}
