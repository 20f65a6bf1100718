//! Flow control: limits the concurrent requests of callers whose last request was slow.
//!
//! The application decides how many first attempts there are. All later requests of a wait are load
//! that the library adds: retries, polls, subscriptions, and the releases of attempts that got no
//! response. On an overloaded store, this load slows the responses further, until every request
//! times out and is retried. The renewals of held locks then time out too.
//!
//! The *window* is a FIFO semaphore that prevents this collapse. A caller whose last request was
//! slow must get a [`RequestPermit`] before it sends the next one. The wait for the permit does not
//! count towards the request's timeout. The store's own queue then stays short, and the store
//! responds in time.
//!
//! Renewals, releases of guards, first attempts and waiters that got a wake-up never wait for a
//! permit. Each caller considers only its own latency, so an unresponsive shard does not slow down
//! the callers of a healthy one.
//!
//! A read waits for a permit whenever its caller has time to spare, even if the store is fast.
//! Scheduled jobs start at the same time, and each sends a dozen reads before it could notice that
//! the store is slow. Each write of a job follows a read, so limiting the reads also limits the
//! writes.
//!
//! # The number of permits
//!
//! A store can be slow because it is overloaded, or because the network has high latency. In the
//! second case, a small window would only delay the callers. As in TCP Vegas, the window tells the
//! two apart by how the latency changes with the load:
//!
//! - It grows by one permit if all permits are in use, and a response is about as fast as the
//!   fastest one so far.
//! - It shrinks by one permit after each slower response and each failure.
//!
//! A mix of cheap and expensive requests keeps the window small, which errs on the safe side.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::policy::Timeouts;
use crate::runtime::duration::divide;
use crate::runtime::mutex::lock;
use crate::runtime::timer;

/// The minimum number of permits. An idle window returns to this size. Failures never shrink it
/// further, so it needs no time to recover after an outage.
const MIN_SIZE: usize = 32;

/// The window of one store client.
pub(super) struct Window {
    permits: Arc<Semaphore>,
    state: Mutex<State>,
}

struct State {
    /// The total number of permits, including those in use.
    size: usize,
    /// The lowest latency since the window was last idle.
    base_latency: Duration,
    /// How many callers have received a permit. A waiting caller uses it to detect progress.
    entered: u64,
}

/// The permission to send one request. Dropping it returns it to the window.
pub(crate) struct RequestPermit(OwnedSemaphorePermit);

/// Whether a caller needs a [`RequestPermit`] for its next request, given that the last one `took`
/// this long. The threshold is a quarter of the operation timeout, so that the window takes effect
/// before requests time out.
///
/// `took` includes the wait for the last permit. The window itself keeps responses fast, so if
/// `took` excluded that wait, all callers would stop using the window at the same moment.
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

    /// Waits for a permit. Returns `None` if no caller has received one for two extended timeouts.
    ///
    /// A permit covers at most a subscription and an attempt. So if no permit becomes available for
    /// two extended timeouts, the permits must belong to futures that the application has stopped
    /// polling.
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

    /// If no permit is in use, resets the size and the base latency, because the store may have
    /// changed since the last burst.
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

    /// Returns the permit of a finished request, and adjusts the window's size. `latency` is `None`
    /// if the request failed.
    pub(super) fn leave(
        &self,
        RequestPermit(permit): RequestPermit,
        latency: Option<Duration>,
        timeout: Duration,
    ) {
        let mut state = lock(&self.state);
        let base = state.base_latency.min(latency.unwrap_or(Duration::MAX));
        state.base_latency = base;
        // Tolerate jitter, and queueing delays that are negligible compared with the timeout.
        let tolerance = divide(base, 4).max(divide(timeout, 100));
        let has_room = latency.is_some_and(|latency| latency <= base.saturating_add(tolerance));
        if has_room && self.permits.available_permits() == 0 {
            state.size = state.size.saturating_add(1);
            // Unlock first, because adding a permit runs the waker of the next caller.
            drop(state);
            self.permits.add_permits(1);
        } else if !has_room && state.size > MIN_SIZE {
            state.size = state.size.saturating_sub(1);
            permit.forget();
        }
    }
}
