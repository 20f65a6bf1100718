//! Tells a busy connection from an unresponsive one, if it has one request in flight at a time.

use std::sync::Mutex;
use std::time::Duration;

use lock_core::backend::Moment;
use lock_core::backend::kit::lock;

/// The timing of a connection's requests, without the time for which they wait in its queue.
pub(super) struct RoundTrips(Mutex<Timing>);

struct Timing {
    /// When the last request was sent.
    sent: Moment,
    /// The latency of the last reply.
    latency: Duration,
}

impl Default for RoundTrips {
    fn default() -> Self {
        Self(Mutex::new(Timing {
            sent: Moment::now(),
            latency: Duration::ZERO,
        }))
    }
}

impl RoundTrips {
    /// Returns the reply and its latency.
    pub(super) async fn measure<T>(&self, request: impl Future<Output = T>) -> (T, Duration) {
        let sent = Moment::now();
        lock(&self.0).sent = sent;
        let reply = request.await;
        let latency = sent.elapsed();
        lock(&self.0).latency = latency;
        (reply, latency)
    }

    /// Estimates the time until the request in flight and `more` requests have their replies. An
    /// overdue reply is expected to take as long again as it is late.
    pub(super) fn until_reply(&self, more: usize) -> Duration {
        let timing = lock(&self.0);
        let later = timing
            .latency
            .saturating_mul(more.try_into().unwrap_or(u32::MAX));
        let next = timing.latency.abs_diff(timing.sent.elapsed());
        next.saturating_add(later)
    }

    /// Whether the connection is not to blame if a caller gives up after `waited`. That is so if
    /// the next reply is not due yet, or if replies arrived for most of that time.
    pub(super) fn is_on_time(&self, waited: Duration) -> bool {
        let timing = lock(&self.0);
        timing.sent.elapsed() < timing.latency.mul_f64(1.25).max(waited.div_f64(2.0))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{sleep, timeout};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A connection whose last reply took `latency`, and whose next one is missing for `silence`.
    async fn connection(latency: Duration, silence: Duration) -> RoundTrips {
        let round_trips = RoundTrips::default();
        round_trips.measure(sleep(latency)).await;
        let unanswered = timeout(silence, round_trips.measure(pending::<()>()));
        unanswered.await.unwrap_err();
        round_trips
    }

    #[tokio::test(start_paused = true)]
    async fn a_reply_is_expected_after_the_last_latency_and_later_once_it_is_overdue() {
        let on_time = connection(100 * MS, 70 * MS).await;
        assert_eq!(
            [0, 2].map(|more| on_time.until_reply(more)),
            [30 * MS, 230 * MS]
        );
        assert_eq!(
            connection(100 * MS, 900 * MS).await.until_reply(0),
            800 * MS
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_waited_in_silence_blames_the_connection() {
        assert!(!connection(MS, 200 * MS).await.is_on_time(200 * MS));
        // The caller came after the request that gets no reply.
        assert!(!connection(MS, 5000 * MS).await.is_on_time(2000 * MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_waited_for_its_turn_does_not_blame_the_connection() {
        assert!(connection(100 * MS, 600 * MS).await.is_on_time(2000 * MS));
        assert!(connection(3000 * MS, 2000 * MS).await.is_on_time(2000 * MS));
    }
}
