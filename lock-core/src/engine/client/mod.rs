//! The store client: the only path from the engine to a backend.
//!
//! The clones of one [`Locks`](crate::Locks) share a [`StoreClient`]. The backend is a private
//! field, so no request can be sent without a timeout, and the latency of every request is recorded
//! in one place.
//!
//! | File | Contents |
//! |---|---|
//! | `requests.rs` | a method for each request, and the steps that all of them take |
//! | `outcome.rs` | the result of a request: a response, not applied, or unknown |
//! | `slowness.rs` | the longer timeouts after a slow request |
//! | `pauses.rs` | the store's recovery pauses, which extend the default wait |
//! | `window.rs` | flow control for the callers of a slow store |
//! | `rejection_timer.rs` | how long a waiting caller retries after permanent errors |
//! | `abandoned.rs` | the attempts that the store may still apply |
//! | `pending.rs` | lets the next attempt wait for a release of the same lock |
//! | `workload.rs` | the application's bodies and jobs, for which a stop waits |

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::backend::{Capabilities, Holders, LockBackend, Ownership, UNLIMITED, Wakeups};
use crate::engine::shutdown::{Call, InFlight};
use crate::policy::Timeouts;
use crate::runtime::timer;
use crate::telemetry;
use crate::telemetry::MetricLabel;
use crate::telemetry::loss_log::LossLog;
use crate::telemetry::outage_log::OutageLog;
use crate::types::error::LockError;
use crate::types::key::LockKey;

mod abandoned;
mod outcome;
mod pauses;
mod pending;
mod rejection_timer;
mod requests;
mod slowness;
mod window;
mod workload;

use abandoned::AbandonedAttempts;
pub(crate) use outcome::Outcome;
pub(crate) use pauses::BRIEF;
use pauses::Pauses;
pub(crate) use pending::PendingRelease;
use pending::PendingReleases;
#[cfg(feature = "calendar")]
pub(crate) use rejection_timer::MAX_REJECTION_TIME;
pub(crate) use rejection_timer::RejectionTimer;
pub(crate) use requests::{Budget, ReadBudget};
use slowness::Slowness;
use window::Window;
pub(crate) use window::{RequestPermit, needs_permit};
use workload::Workload;

/// A shutdown wakes all waiters, so that they leave the store's queue. This is how long it waits
/// for them to do so. The limit is needed because the application may never poll their futures
/// again.
const WAITER_POLL_LIMIT: Duration = Duration::from_millis(500);

/// A guard for an operation that a shutdown must wait for. `C` is a reference to the
/// [`StoreClient`], or to a value that contains one.
pub(crate) type InFlightCall<C = Arc<StoreClient>> = Call<C>;

/// Which timeout a read gets.
#[derive(Clone, Copy)]
pub(crate) enum ReadTimeout {
    /// One operation timeout, as the documentation of a single call promises.
    Usual,
    /// A longer one while the store is slow, for a caller that waits anyway.
    Adaptive,
}

/// A backend, together with the state that all its requests share: flow control, the count of
/// requests in flight, and whether a shutdown has begun.
pub(crate) struct StoreClient {
    backend: Arc<dyn LockBackend>,
    pub(crate) capabilities: Capabilities,
    wakeups: Option<Arc<dyn Wakeups>>,
    #[cfg(feature = "metrics")]
    pub(crate) counters: telemetry::counters::Counters,
    pub(crate) losses: LossLog,
    pub(crate) outages: OutageLog,
    pub(crate) pauses: Pauses,
    /// The releases in flight. `try_acquire` waits for those of its lock, so that it does not find
    /// the lock still busy. Requests that remove a waiter from the store's queue are tracked too.
    ///
    /// A release needs no tracking here if it already blocks the lock's wait queue until the store
    /// responds. Callers then wait in that queue instead.
    pub(crate) pending_releases: Arc<PendingReleases>,
    pub(crate) abandoned: AbandonedAttempts,
    slowness: Slowness,
    window: Window,
    pub(crate) workload: Workload,
    /// Counts the places that this process's waiters have in the store's queue.
    pub(crate) places: Arc<InFlight>,
    has_accepted: AtomicBool,
    in_flight: InFlight,
}

impl StoreClient {
    pub(crate) fn new(backend: Arc<dyn LockBackend>) -> Self {
        Self {
            capabilities: backend.capabilities(),
            wakeups: backend.wakeups(),
            backend,
            #[cfg(feature = "metrics")]
            counters: Default::default(),
            losses: LossLog::default(),
            outages: OutageLog::default(),
            pauses: Pauses::default(),
            pending_releases: Arc::default(),
            abandoned: AbandonedAttempts::default(),
            slowness: Slowness::default(),
            window: Window::new(),
            workload: Workload::default(),
            places: Arc::default(),
            has_accepted: AtomicBool::new(false),
            in_flight: InFlight::default(),
        }
    }

    /// Whether the store has ever granted an attempt of this client, or reported it as busy. Reads
    /// do not count, because they do not prove that the client has permission to take locks.
    pub(crate) fn has_accepted(&self) -> bool {
        self.has_accepted.load(Ordering::Relaxed)
    }

    pub(crate) fn address(&self) -> Option<String> {
        self.backend.address()
    }

    /// Lets a store with a recovery pause check the locks of `holders`.
    pub(crate) fn add_holders(&self, holders: Holders) {
        if self.capabilities.recovery_pause.is_some() {
            self.backend.add_holders(holders);
        }
    }

    pub(crate) fn has_wakeups(&self) -> bool {
        self.wakeups.is_some()
    }

    /// Whether a request was slow recently.
    pub(crate) fn is_slow(&self) -> bool {
        self.slowness.is_slow()
    }

    /// The timeout for a request that is retried if it fails. It is longer while the store is slow.
    pub(crate) fn adaptive_timeout(&self, timeouts: Timeouts) -> Duration {
        if self.is_slow() {
            timeouts.extended
        } else {
            timeouts.usual
        }
    }

    /// Waits for a permit from the semaphore that limits concurrent requests to a slow store. A
    /// caller [needs one](needs_permit) if its last request was slow. Returns `None` if the caller
    /// must continue without a permit, for example after a shutdown has begun.
    pub(crate) async fn request_permit(&self, timeouts: Timeouts) -> Option<RequestPermit> {
        self.unless_closed(pin!(self.window.enter(timeouts)))
            .await?
    }

    /// Counts a request, or a series of them, as in flight until the returned guard is dropped.
    pub(crate) fn call(&self) -> InFlightCall<&Self> {
        InFlightCall::new(self)
    }

    /// Like [`call`](Self::call), but the guard owns an `Arc` of the client, so that a background
    /// task can keep it.
    pub(crate) fn owned_call(self: &Arc<Self>) -> InFlightCall {
        InFlightCall::new(Arc::clone(self))
    }

    /// Waits until no request is in flight, including the backend's own background requests.
    pub(crate) async fn idle(&self) {
        self.in_flight.idle().await;
        self.backend_idle().await;
    }

    /// Begins a shutdown. It first makes this client reject new attempts, and then calls
    /// `release_scheduled`. That closure must release every lease that is held through this client.
    pub(crate) fn close(&self, release_scheduled: impl FnOnce()) {
        self.in_flight.close(release_scheduled);
    }

    /// Waits until the waiters have left the store's queue and no request is in flight, including
    /// the backend's own background requests. Call it after [`close`](Self::close).
    pub(crate) async fn drained(&self) {
        self.in_flight.idle().await;
        timer::timeout(WAITER_POLL_LIMIT, pin!(self.places.idle())).await;
        self.in_flight.idle().await;
        self.backend_idle().await;
    }

    /// Waits for the requests that the backend continues in the background after their calls have
    /// returned.
    async fn backend_idle(&self) {
        if self.capabilities.background {
            self.backend.idle().await;
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.in_flight.is_closed()
    }

    pub(crate) fn check_open(&self, key: &LockKey) -> Result<(), LockError> {
        if self.is_closed() {
            return Err(LockError::Closed { key: key.clone() });
        }
        Ok(())
    }

    /// Fails if the store can renew an entry only with the ttl that it was created with. `call` is
    /// the name of the public method that needs a different ttl, and appears in the error message.
    pub(crate) fn check_any_ttl(&self, key: &LockKey, call: &str) -> Result<(), LockError> {
        if self.capabilities.any_ttl {
            return Ok(());
        }
        Err(LockError::Unsupported {
            key: key.clone(),
            what: format!("{call}, because it can renew a lock only with its original ttl"),
        })
    }

    /// Fails if the store cannot give a lock to `at_most` holders at the same time.
    pub(crate) fn check_limit(&self, key: &LockKey, at_most: u32) -> Result<(), LockError> {
        let (is_supported, what) = match at_most {
            0 => return Err(LockError::invalid("at_most", "must be at least 1, got 0")),
            1 => return Ok(()),
            UNLIMITED => (self.capabilities.shared, "shared locks"),
            _ => (self.capabilities.counted, "locks with several holders"),
        };
        if is_supported {
            return Ok(());
        }
        Err(LockError::Unsupported {
            key: key.clone(),
            what: what.to_owned(),
        })
    }

    /// Waits until a shutdown begins.
    pub(crate) async fn closed(&self) {
        self.in_flight.closed().await;
    }

    /// Returns the output of `future`, or `None` if a shutdown begins first.
    pub(crate) async fn unless_closed<F: Future + Unpin>(&self, future: F) -> Option<F::Output> {
        self.in_flight.unless_closed(future).await
    }

    /// Records the result of a release in the traces and metrics.
    pub(crate) fn count_release(
        &self,
        key: &LockKey,
        label: MetricLabel,
        response: &Result<Ownership, LockError>,
    ) {
        match response {
            Ok(Ownership::Absent) if self.capabilities.resends => {
                telemetry::released(key, label, &Ok(Ownership::Held));
            }
            _ => telemetry::released(key, label, response),
        }
    }
}

impl fmt::Debug for StoreClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreClient")
            .field("backend", &self.backend)
            .finish_non_exhaustive()
    }
}

impl AsRef<InFlight> for StoreClient {
    fn as_ref(&self) -> &InFlight {
        &self.in_flight
    }
}

impl AsRef<InFlight> for Arc<StoreClient> {
    fn as_ref(&self) -> &InFlight {
        &self.in_flight
    }
}
