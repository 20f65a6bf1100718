//! Limits the number of background releases that are in flight on one runtime.
//!
//! An application can drop many thousands of guards in one statement. Their releases queue here,
//! and the timeout of a release starts only when it is sent. The limit is generous, because each
//! release frees a lock that another process may be waiting for.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::engine::client::Outcome;
use crate::runtime::duration::divide;
use crate::runtime::spawner::Spawner;
use crate::runtime::timer;

/// Maximum number of background releases in flight per runtime. Without a limit, dropping 100,000
/// guards together would time out most releases before the store reached them.
const MAX_IN_FLIGHT: usize = 512;

/// A release in flight is checked periodically to see whether it is stuck. The interval is the
/// release's timeout divided by this number. A stuck release no longer counts towards the limit on
/// concurrent releases.
const CHECKS: u32 = 16;

/// Limits how many background releases of one runtime are in flight concurrently.
///
/// Each release in flight checks periodically whether it is stuck. It counts as stuck if the store
/// has stopped responding to releases, or has already responded to a release that started later.
///
/// A stuck release no longer counts towards the limit. So one unresponsive server, such as a
/// cluster node, delays the releases on other servers only briefly.
pub(crate) struct ReleaseLimiter {
    spawner: Arc<Spawner>,
    permits: Semaphore,
    /// The number of releases that were started.
    started: AtomicU64,
    /// Releases are numbered in the order in which they start. This is the highest number among
    /// those that got a response.
    last_answered: AtomicU64,
}

/// Permission to send one release.
pub(crate) struct ReleasePermit<'a> {
    limiter: &'a ReleaseLimiter,
    permit: Option<SemaphorePermit<'a>>,
    /// Whether the release had to wait because too many other releases were in flight.
    pub(crate) was_delayed: bool,
}

impl ReleaseLimiter {
    pub(crate) fn new(spawner: Arc<Spawner>) -> Arc<Self> {
        Arc::new(Self {
            spawner,
            permits: Semaphore::new(MAX_IN_FLIGHT),
            started: AtomicU64::new(0),
            last_answered: AtomicU64::new(0),
        })
    }

    pub(crate) fn spawner(&self) -> &Arc<Spawner> {
        &self.spawner
    }

    pub(crate) async fn permit(&self) -> ReleasePermit<'_> {
        let (permit, was_delayed) = match self.permits.try_acquire() {
            Ok(permit) => (Some(permit), false),
            Err(_) => (self.permits.acquire().await.ok(), true),
        };
        ReleasePermit {
            limiter: self,
            permit,
            was_delayed,
        }
    }
}

impl ReleasePermit<'_> {
    /// Runs `release`, whose timeout is `limit`. The release counts towards the maximum number of
    /// concurrent releases until it finishes or seems to be stuck. A stuck release keeps running,
    /// but no longer keeps another release from starting.
    pub(crate) async fn run<T>(
        self,
        limit: Duration,
        mut release: impl Future<Output = Outcome<T>> + Unpin,
    ) -> Outcome<T> {
        let ReleaseLimiter {
            started,
            last_answered,
            ..
        } = self.limiter;
        let number = started.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        let outcome = loop {
            let before = last_answered.load(Ordering::Relaxed);
            if let Some(outcome) = timer::timeout(divide(limit, CHECKS), &mut release).await {
                break outcome;
            }
            let now = last_answered.load(Ordering::Relaxed);
            // A stuck release must not count towards the concurrency limit, so return its semaphore
            // permit. This release counts as stuck in two cases: the store has made no progress on
            // releases since the last check, or it has already responded to a release that started
            // after this one.
            if now == before || now > number {
                drop(self.permit);
                break release.await;
            }
        };
        if matches!(outcome, Outcome::Answered(_)) {
            last_answered.fetch_max(number, Ordering::Relaxed);
        }
        outcome
    }
}
