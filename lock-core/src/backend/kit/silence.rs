//! When a connection that is open but gets no replies counts as lost.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::lock;
use crate::runtime::clock::Moment;

/// The renewals of a lock with a ttl of 3 s wait for 0.6 s. With this limit, the lock is renewed in
/// time over the next connection.
const MAX_SILENCE: Duration = Duration::from_millis(500);

/// Decides when a connection that gets no replies counts as lost, for example because a proxy or a
/// firewall has forgotten it. Neither client libraries nor TCP notice that in time.
///
/// A request counts only if its caller gives up. The connection is lost if that request has waited
/// for half a second, or for as long as opening took if that is longer. The connection is also lost
/// after two such requests in a row, with no reply between them.
///
/// [`Reconnecting`](super::Reconnecting) does this for its connections.
#[derive(Debug)]
pub struct Silence {
    limit: Duration,
    /// Whether `given_up` is set. A reply reads only this.
    has_begun: AtomicBool,
    /// When the first caller gave up since the last reply.
    given_up: Mutex<Option<Moment>>,
}

impl Default for Silence {
    fn default() -> Self {
        Self::after_opening(Duration::ZERO)
    }
}

impl Silence {
    /// For a connection that took `opening` to open. A single request may wait as long: the server
    /// may be distant, and the caller may have spent most of its time on waiting for the
    /// connection.
    pub(super) fn after_opening(opening: Duration) -> Self {
        Self {
            limit: opening.max(MAX_SILENCE),
            has_begun: AtomicBool::new(false),
            given_up: Mutex::new(None),
        }
    }

    /// How long a single request may stay unanswered.
    pub(super) const fn limit(&self) -> Duration {
        self.limit
    }

    /// The time since the first caller gave up, if there was no reply since.
    pub(super) fn duration(&self) -> Duration {
        lock(&self.given_up).map_or(Duration::ZERO, |first| first.elapsed())
    }

    /// Notes a reply.
    pub fn end(&self) {
        if self.has_begun.load(Ordering::Relaxed) {
            let mut given_up = lock(&self.given_up);
            *given_up = None;
            self.has_begun.store(false, Ordering::Relaxed);
        }
    }

    /// Notes that a request has no reply, and that its caller gave up. Returns whether the
    /// connection counts as lost.
    pub fn continues(&self, sent: &Moment) -> bool {
        let now = Moment::now();
        let mut given_up = lock(&self.given_up);
        self.has_begun.store(true, Ordering::Relaxed);
        let is_second = given_up.is_some_and(|first| sent.until(&first).is_zero());
        given_up.get_or_insert(now);
        is_second || sent.until(&now) >= self.limit
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SHORT: Duration = Duration::from_millis(100);

    /// Whether a request that is given up after `time` loses the connection.
    async fn gives_up(silence: &Silence, time: Duration) -> bool {
        let sent = Moment::now();
        advance(time).await;
        silence.continues(&sent)
    }

    #[tokio::test(start_paused = true)]
    async fn one_long_request_or_two_short_ones_in_a_row_lose_the_connection() {
        let silence = Silence::default();
        assert!(!gives_up(&silence, SHORT).await);
        assert!(gives_up(&silence, SHORT).await);
        silence.end();
        assert!(!gives_up(&silence, SHORT).await);
        silence.end();
        assert!(gives_up(&silence, MAX_SILENCE).await);
    }

    /// As after they have waited together for a connection to a high-latency server.
    #[tokio::test(start_paused = true)]
    async fn short_requests_at_the_same_time_count_as_one() {
        let (silence, sent) = (Silence::default(), Moment::now());
        advance(SHORT).await;
        for _ in 0..10 {
            assert!(!silence.continues(&sent));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_may_wait_as_long_as_opening_took() {
        let silence = Silence::after_opening(30 * SHORT);
        assert!(!gives_up(&silence, 29 * SHORT).await);
        silence.end();
        assert!(gives_up(&silence, 30 * SHORT).await);
    }
}
