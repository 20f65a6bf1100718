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
/// for half a second, or after two such requests with no reply between them.
///
/// This is for a connection of the application, which cannot get a successor beside it.
#[derive(Debug, Default)]
pub struct Silence {
    /// Whether `given_up` is set. It lets a reply skip the mutex.
    has_begun: AtomicBool,
    /// When the first caller gave up since the last reply.
    given_up: Mutex<Option<Moment>>,
}

impl Silence {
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
        is_second || sent.until(&now) >= MAX_SILENCE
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
}
