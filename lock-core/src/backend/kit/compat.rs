//! Released parts of the kit that none of our stores uses. They are kept for third-party stores,
//! and a reader can skip this file.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::hedging::{Pace, hedge_while, may_hedge, with_hedging_condition};
use super::lock;
use crate::runtime::clock::Moment;

/// At this latency, a login takes longer than any store's delay between hedged logins.
const SLOW_REPLY: Duration = Duration::from_secs(1);

/// How long a slow reply counts: the delay until the next renewal, its timeout and its retry.
const LASTS: Duration = Duration::from_secs(30);

/// Remembers whether the last reply of a server was slow. After a slow reply, a store that hedges
/// its own logins runs only one, because each extra login would delay the renewals further. Clones
/// share their state.
///
/// A missing reply does not count: the connection may be dead, and then a hedged login can keep
/// locks from being lost.
#[derive(Debug, Clone, Default)]
pub struct Congestion(Arc<LastReply>);

#[derive(Debug, Default)]
struct LastReply {
    /// Whether `slow_at` is set. It lets a quick reply skip the mutex.
    was_slow: AtomicBool,
    slow_at: Mutex<Option<Moment>>,
}

impl Congestion {
    pub(super) fn note_reply(&self, latency: Duration) {
        let is_slow = latency >= SLOW_REPLY;
        if is_slow || self.0.was_slow.load(Ordering::Relaxed) {
            let mut slow_at = lock(&self.0.slow_at);
            *slow_at = is_slow.then(Moment::now);
            self.0.was_slow.store(is_slow, Ordering::Relaxed);
        }
    }

    fn is_present(&self) -> bool {
        lock(&self.0.slow_at).is_some_and(|reply| reply.elapsed() < LASTS)
    }
}

/// Runs `opening`. Inside it, hedged logins run only their first attempt during `congestion`.
pub(super) fn with_congestion<F: Future>(
    congestion: Congestion,
    opening: F,
) -> impl Future<Output = F::Output> {
    with_hedging_condition(move || !congestion.is_present(), opening)
}

/// Like [`hedged`](super::hedged), but new attempts keep starting until the first one ends, with at
/// most `at_once` running concurrently. The oldest of the later attempts is dropped to make room.
///
/// So the first attempt can have a long timeout, for a high-latency server, and a server that comes
/// back after an outage is still found within `pause`.
///
/// # Errors
///
/// The error of the first attempt.
///
/// # Cancel safety
///
/// All attempts are dropped.
pub async fn keep_hedging<T, E, F: Future<Output = Result<T, E>>>(
    pause: Duration,
    at_once: usize,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    hedge_while(may_hedge, Pace::steady(pause), at_once, attempt).await
}

/// The renewals of a lock with a ttl of 3 s wait for 0.6 s. With this limit, the lock is renewed in
/// time over the next connection.
const MAX_SILENCE: Duration = Duration::from_millis(500);

/// Decides when a connection that gets no replies counts as lost, for example because a proxy or a
/// firewall has forgotten it. Neither client libraries nor TCP notice that in time.
///
/// A request counts only if its caller gives up. The connection is lost if that request has waited
/// for half a second, or after two such requests with no reply between them.
///
/// Use it for a connection that the application owns, where the store cannot open a replacement
/// concurrently.
#[derive(Debug, Default)]
pub struct Silence {
    /// Whether `given_up` is set. It lets a reply skip the mutex.
    has_begun: AtomicBool,
    /// When the first caller gave up since the last reply.
    given_up: Mutex<Option<Moment>>,
}

impl Silence {
    /// Records a reply.
    pub fn end(&self) {
        if self.has_begun.load(Ordering::Relaxed) {
            let mut given_up = lock(&self.given_up);
            *given_up = None;
            self.has_begun.store(false, Ordering::Relaxed);
        }
    }

    /// Records that a request has no reply, and that its caller gave up. Returns whether the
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
    use std::future::pending;

    use tokio::time::advance;

    use super::*;
    use crate::runtime::timer;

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
    async fn a_slow_reply_ends_all_logins_but_the_first() {
        let (congestion, running) = (Congestion::default(), &Arc::new(()));
        let login = || async move {
            let _running = Arc::clone(running);
            pending::<Result<(), ()>>().await
        };
        let logins = keep_hedging(Duration::from_secs(2), 5, login);
        let mut logins = std::pin::pin!(with_congestion(congestion.clone(), logins));
        for (latency, expected) in [(0, 3), (1, 1), (0, 3)] {
            congestion.note_reply(Duration::from_secs(latency));
            timer::timeout(Duration::from_millis(4500), &mut logins).await;
            assert_eq!(Arc::strong_count(running), 1 + expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn logins_keep_starting_while_the_first_one_hangs() {
        let (start, running) = (Moment::now(), &Arc::new(()));
        let login = || async move {
            let running = Arc::clone(running);
            assert!(Arc::strong_count(&running) <= 1 + 3);
            let is_up = start.elapsed().as_secs() >= 40;
            timer::sleep(Duration::from_secs(if is_up { 1 } else { 60 })).await;
            is_up.then_some(()).ok_or(())
        };
        let result = keep_hedging(Duration::from_secs(2), 3, login).await;
        assert_eq!((result, start.elapsed().as_secs()), (Ok(()), 41));
    }
}
