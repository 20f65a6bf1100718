//! Flow control: limits the concurrent requests of callers whose last request was slow.
//!
//! One call to acquire a lock can cause many requests. After the first attempt, the library adds
//! retries, polls, subscriptions, and releases after attempts that got no response. Without a
//! limit, this extra load would slow an overloaded store further, until every request timed out and
//! was retried. The renewals of held locks would then time out too.
//!
//! The *window* is a FIFO semaphore that keeps retries from overloading a slow store. A caller
//! whose last request was slow must get a [`RequestPermit`] before it sends its next request. The
//! wait for the permit does not count towards the request's timeout. So requests queue up in this
//! process instead of in the store, and the store responds in time.
//!
//! Renewals, releases of guards, first attempts and waiters that got a wake-up never wait for a
//! permit. Whether a caller needs a permit depends only on the latency of its own last request. So
//! one unresponsive server of a cluster does not slow down the callers whose keys are on healthy
//! servers.
//!
//! Requests that read a lock's state are different: they wait for a permit even if the store is
//! fast. If no permit is available within the time that the caller allows, the read is sent without
//! one.
//!
//! This protects the store when many scheduled jobs start at the same time. Each job sends a dozen
//! reads before it could notice that the store is slow. A job reads before each write, so limiting
//! its reads also limits its writes.
//!
//! # The number of permits
//!
//! A store can be slow because it is overloaded, or because the network has high latency. If the
//! network is the cause, having few permits would only delay the callers. As in TCP Vegas, the
//! window distinguishes the two causes by how the latency changes with the load:
//!
//! - The number of permits grows by one if all permits are in use, and a response is about as fast
//!   as the fastest response so far.
//! - The number of permits shrinks by one after each response that is clearly slower than the
//!   fastest response, and after each failure.
//!
//! Some kinds of request take longer than others even on an idle store, and the semaphore mistakes
//! their latency for overload. A mix of fast and slow kinds therefore keeps the number of permits
//! small. This may delay callers, but does not overload the store.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::policy::Timeouts;
use crate::runtime::duration::divide;
use crate::runtime::mutex::lock;
use crate::runtime::timer;

/// The minimum number of permits in the semaphore that limits concurrent requests. The number of
/// permits is reset to this value when no permit is in use. Failures never reduce the number below
/// this minimum, so the request rate needs no time to recover after an outage.
const MIN_SIZE: usize = 32;

/// A semaphore that limits one client's concurrent requests to a slow store. Its number of permits
/// adapts to the store's latency.
pub(super) struct Window {
    permits: Arc<Semaphore>,
    state: Mutex<State>,
}

struct State {
    /// The total number of permits, including those in use.
    size: usize,
    /// The lowest request latency so far. It is the baseline for detecting an overloaded store. It
    /// is reset when a caller asks for a permit to send a request while no permits are in use.
    base_latency: Duration,
    /// How many permits have been given out so far. A caller that waits for a permit watches this
    /// number, to detect whether other callers are still getting permits.
    entered: u64,
}

/// The permission to send one request under flow control. Dropping it makes the permit available to
/// the next caller.
pub(crate) struct RequestPermit(OwnedSemaphorePermit);

/// Whether a caller needs a [`RequestPermit`] for its next request, given that its last request
/// `took` this long. The threshold is a quarter of the operation timeout, so that flow control
/// takes effect before requests time out.
///
/// `took` includes the time that the request waited for its permit. That wait is the only sign of
/// overload once flow control is active, because the store then responds quickly. If the wait were
/// not counted, callers would stop asking for permits and overload the store again.
pub(crate) fn needs_permit(took: Duration, timeouts: Timeouts) -> bool {
    took >= divide(timeouts.usual, 4)
}

impl Window {
    pub(super) fn new() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(MIN_SIZE)),
            state: Mutex::new(State {
                size: MIN_SIZE,
                base_latency: Duration::MAX,
                entered: 0,
            }),
        }
    }

    /// Waits for a permit to send a request to the store. Gives up and returns `None` if no caller
    /// at all gets a permit for twice the request timeout of a slow store (`timeouts.extended`).
    ///
    /// A caller keeps a permit for at most two requests: a subscription and an attempt. So if no
    /// permit becomes available within two request timeouts, the permits must belong to futures
    /// that the application has stopped polling.
    pub(super) async fn enter(&self, timeouts: Timeouts) -> Option<RequestPermit> {
        self.reset_if_idle();
        let mut permit = pin!(Arc::clone(&self.permits).acquire_owned());
        loop {
            let before = lock(&self.state).entered;
            let granted =
                timer::timeout(timeouts.extended.saturating_mul(2), permit.as_mut()).await;
            let mut state = lock(&self.state);
            if let Some(permit) = granted {
                state.entered = state.entered.wrapping_add(1);
                return permit.ok().map(RequestPermit);
            }
            if state.entered == before {
                return None;
            }
        }
    }

    /// Resets the semaphore that limits concurrent requests, if none of its permits is in use. The
    /// number of permits returns to the minimum, and the lowest measured latency is discarded,
    /// because the store's speed may have changed in the meantime.
    fn reset_if_idle(&self) {
        let mut state = lock(&self.state);
        if self.permits.available_permits() == state.size {
            let removed = self
                .permits
                .forget_permits(state.size.saturating_sub(MIN_SIZE));
            state.size = state.size.saturating_sub(removed);
            state.base_latency = Duration::MAX;
        }
    }

    /// Takes back the permit of a finished request, and adjusts the number of permits according to
    /// the request's `latency`. `latency` is `None` if the request failed.
    pub(super) fn leave(
        &self,
        RequestPermit(permit): RequestPermit,
        latency: Option<Duration>,
        timeout: Duration,
    ) {
        let mut state = lock(&self.state);
        let base = state.base_latency.min(latency.unwrap_or(Duration::MAX));
        state.base_latency = base;
        // A response that is slightly slower than the fastest one does not indicate overload.
        // Tolerate jitter, and queueing delays that are negligible compared with the timeout.
        let tolerance = divide(base, 4).max(divide(timeout, 100));
        let has_room = latency.is_some_and(|latency| latency <= base.saturating_add(tolerance));
        if has_room && self.permits.available_permits() == 0 {
            state.size = state.size.saturating_add(1);
            // Unlock `state` first, because adding a permit runs the waker of the next caller.
            drop(state);
            self.permits.add_permits(1);
        } else if !has_room && state.size > MIN_SIZE {
            state.size = state.size.saturating_sub(1);
            permit.forget();
        }
    }
}
