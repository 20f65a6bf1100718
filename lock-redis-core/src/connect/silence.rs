//! When a connection that is open but gets no replies counts as lost, for example because a proxy
//! or a firewall has forgotten it. Neither the client libraries nor TCP notice that in time.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lock_core::Moment;
use tokio::runtime::Handle;

/// A request that has waited for this long is enough. The renewals of a lock with a ttl of 3 s wait
/// for 0.6 s, so the lock is renewed in time over the next connection.
const MAX_SILENCE: Duration = Duration::from_millis(500);

/// So many requests in a row without a reply are enough too, although each was given up earlier.
const MAX_UNANSWERED: u32 = 2;

/// The requests of a connection since its last reply.
#[derive(Debug, Default)]
pub struct Silence {
    unanswered: AtomicU32,
}

impl Silence {
    /// Notes a reply.
    pub fn end(&self) {
        // The common path does not write.
        if self.unanswered.load(Ordering::Relaxed) != 0 {
            self.unanswered.store(0, Ordering::Relaxed);
        }
    }

    /// Notes that a request that was sent at `since` has no reply, and that its caller gave up.
    /// Returns whether the connection counts as lost.
    pub fn continues(&self, since: &Moment) -> bool {
        let before = self.unanswered.fetch_add(1, Ordering::Relaxed);
        // The clock panics while a thread is being destroyed.
        before.saturating_add(1) >= MAX_UNANSWERED
            || Handle::try_current().is_ok() && since.elapsed() >= MAX_SILENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_long_request_or_two_short_ones_without_a_reply_are_enough() {
        let silence = Silence::default();
        let sent = Moment::now();
        assert!(!silence.continues(&sent));
        assert!(silence.continues(&sent));
        silence.end();
        assert!(!silence.continues(&sent));
        silence.end();
        tokio::time::advance(MAX_SILENCE).await;
        assert!(silence.continues(&sent));
    }
}
