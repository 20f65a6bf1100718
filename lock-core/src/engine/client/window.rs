//! Flow control: a limit for the repeated requests of callers whose last request was slow.
//!
//! The application decides how many first attempts there are. All further requests of a wait are
//! load that the library adds on its own: retries, polls, subscriptions, and the releases of
//! attempts without an answer. On a full store that load makes the answers slower, until every
//! request times out and is repeated, and the renewals of held locks time out with them.
//!
//! So a caller whose last request was slow waits for a *slot* in this window, in FIFO order and
//! outside the timeout of its request. The store then has few requests in its own queue, and
//! answers those in time. Renewals, releases of guards, first attempts and waiters that were woken
//! never wait here. Each caller judges by its own requests, so a silent shard does not slow down
//! the callers of a healthy one.
//!
//! A read waits for a slot whenever its caller has time to spare, also on a quick store. Jobs begin
//! together, and each sends a dozen reads before it could learn that the store is slow. Each write
//! of a job follows a read, so the reads set the pace of the writes too.
//!
//! # The size
//!
//! A store can be slow because it is full, or because it is far away. A distant store has room, and
//! a small window would only delay its callers. The two differ in how their latency responds to
//! load, which TCP Vegas uses too. The window grows while callers wait for it and answers come
//! about as quickly as the quickest one. It shrinks with each slower answer and each failure.
//!
//! A mix of cheap and expensive requests makes the window stay small. That is the safe mistake.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::policy::Timeouts;
use crate::runtime::duration::divide;
use crate::runtime::mutex::lock;
use crate::runtime::timer;

/// The smallest size, and the size after a pause. So the window needs no recovery after an outage.
const MIN_SIZE: usize = 32;

/// The window of one store client.
pub(super) struct Window {
    permits: Arc<Semaphore>,
    state: Mutex<State>,
}

struct State {
    /// The number of slots, free or not.
    size: usize,
    /// The lowest latency since all slots were last free.
    base_latency: Duration,
    /// How many callers have received a slot.
    entered: u64,
}

/// The permission to send one request. Dropping it frees the slot.
pub(crate) struct RequestPermit(OwnedSemaphorePermit);

/// Whether a caller needs a slot for its next request, if its last one `took` this long.
///
/// `took` includes the wait for the last slot. Otherwise the quick answers that the window brings
/// about would let all callers leave it at once.
pub(crate) fn needs_slot(took: Duration, timeouts: Timeouts) -> bool {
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

    /// Waits for a slot. Returns `None` if no caller has received one for two timeouts: the slots
    /// are then with futures that the application no longer polls.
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

    /// Forgets what an earlier burst has shown, because the store may have changed since.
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

    /// Frees the slot of a request that has ended, and adapts the size. `latency` is `None` after a
    /// failure.
    pub(super) fn leave(
        &self,
        RequestPermit(permit): RequestPermit,
        latency: Option<Duration>,
        timeout: Duration,
    ) {
        let mut state = lock(&self.state);
        let base = state.base_latency.min(latency.unwrap_or(Duration::MAX));
        state.base_latency = base;
        // Jitter is no sign of load, and a queue this short endangers no request.
        let tolerance = divide(base, 4).max(divide(timeout, 100));
        let has_room = latency.is_some_and(|latency| latency <= base.saturating_add(tolerance));
        if has_room && self.permits.available_permits() == 0 {
            state.size = state.size.saturating_add(1);
            // Adding a permit runs the waker of the next caller.
            drop(state);
            self.permits.add_permits(1);
        } else if !has_room && state.size > MIN_SIZE {
            state.size = state.size.saturating_sub(1);
            permit.forget();
        }
    }
}
