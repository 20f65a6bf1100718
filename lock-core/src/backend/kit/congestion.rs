//! Whether a server is slow for all requests, so that a slow login is no sign of one that hangs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::lock;
use crate::runtime::clock::Moment;

/// At this latency, a login takes longer than any store's pause between hedged logins.
const SLOW_REPLY: Duration = Duration::from_secs(1);

/// How long a slow reply counts: the pause until the next renewal, its timeout and its retry.
const LASTS: Duration = Duration::from_secs(30);

/// Remembers whether the last reply of a server was slow. A store that hedges by itself runs only
/// one login then, because each would delay the renewals further. Clones share what they know.
///
/// A missing reply does not count: the connection may be dead, and then hedging saves locks.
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

    pub(super) fn is_present(&self) -> bool {
        lock(&self.0.slow_at).is_some_and(|reply| reply.elapsed() < LASTS)
    }
}
