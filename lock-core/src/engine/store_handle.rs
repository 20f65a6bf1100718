//! The backend handle of one [`Locks`](crate::Locks) and its clones: the store's client, its
//! capabilities, and the requests in flight.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

use crate::backend::{Capabilities, LockBackend, UNLIMITED, Wakeups};
use crate::engine::release::pending::PendingReleases;
use crate::telemetry::catch_panic;
use crate::telemetry::loss_log::LossLog;
use crate::types::error::LockError;
use crate::types::key::LockKey;

/// A backend, and whether it may still be used.
///
/// # Shutdown
///
/// A request first counts itself in `calls` and then checks `closed`. A shutdown first sets
/// `closed` and then reads `calls`. All of these accesses are sequentially consistent, so that
/// either the request sees the shutdown, or the shutdown sees the request and waits for it.
pub(crate) struct StoreHandle {
    pub(crate) backend: Arc<dyn LockBackend>,
    pub(crate) capabilities: Capabilities,
    pub(crate) wakeups: Option<Arc<dyn Wakeups>>,
    pub(crate) losses: LossLog,
    /// Of locks without a position in a wait queue, and of places in the store's queue.
    pub(crate) pending_releases: Arc<PendingReleases>,
    closed: AtomicBool,
    closing: Notify,
    calls: AtomicUsize,
    idle: Notify,
    /// The number of tasks that wait for `idle`.
    idle_waiters: AtomicUsize,
}

impl StoreHandle {
    pub(crate) fn new(backend: Arc<dyn LockBackend>) -> Self {
        Self {
            capabilities: backend.capabilities(),
            wakeups: backend.wakeups(),
            backend,
            losses: LossLog::default(),
            pending_releases: Arc::default(),
            closed: AtomicBool::new(false),
            closing: Notify::new(),
            calls: AtomicUsize::new(0),
            idle: Notify::new(),
            idle_waiters: AtomicUsize::new(0),
        }
    }

    /// Whether this process must pause now and then so that others can get a lock: the store wakes
    /// their waiters, but does not serve them in order.
    pub(crate) fn yields_to_other_processes(&self) -> bool {
        self.wakeups.is_some() && !self.capabilities.order
    }

    /// Counts a request, or a series of them, as in flight until the result is dropped.
    pub(crate) fn call(&self) -> InFlightCall<&Self> {
        InFlightCall::new(self)
    }

    /// Like [`call`](Self::call), for background tasks.
    pub(crate) fn owned_call(self: &Arc<Self>) -> InFlightCall {
        InFlightCall::new(Arc::clone(self))
    }

    /// The number of requests in flight.
    pub(crate) fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }

    /// Waits until no request is in flight, also in the background of the backend.
    pub(crate) async fn idle(&self) {
        let _waiter = IdleWaiter::new(&self.idle_waiters);
        loop {
            let idle = self.idle.notified();
            if self.calls() == 0 {
                break;
            }
            idle.await;
        }
        // Last, because each call can leave requests there.
        if self.capabilities.background {
            self.backend.idle().await;
        }
    }

    /// Rejects all new requests from now on.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        catch_panic(|| self.closing.notify_waiters());
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    pub(crate) fn check_open(&self, key: &LockKey) -> Result<(), LockError> {
        if self.is_closed() {
            return Err(LockError::Closed { key: key.clone() });
        }
        Ok(())
    }

    /// Fails if the store can renew an entry only with the ttl of its grant, which `call` changes.
    pub(crate) fn check_any_ttl(&self, key: &LockKey, call: &str) -> Result<(), LockError> {
        if self.capabilities.any_ttl {
            return Ok(());
        }
        Err(LockError::Unsupported {
            key: key.clone(),
            what: format!("{call}, only renewals with the lock's own ttl"),
        })
    }

    /// Fails if the store cannot give a lock to so many holders at the same time.
    pub(crate) fn check_limit(&self, key: &LockKey, at_most: u32) -> Result<(), LockError> {
        let (is_supported, what) = match at_most {
            0 => return Err(LockError::invalid("at_most", "0; use at least 1")),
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
        loop {
            let closing = self.closing.notified();
            if self.is_closed() {
                return;
            }
            closing.await;
        }
    }
}

impl fmt::Debug for StoreHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreHandle")
            .field("backend", &self.backend)
            .finish_non_exhaustive()
    }
}

impl AsRef<Self> for StoreHandle {
    fn as_ref(&self) -> &Self {
        self
    }
}

/// A request that [`StoreHandle::idle`] waits for.
#[derive(Debug)]
pub(crate) struct InFlightCall<C: AsRef<StoreHandle> = Arc<StoreHandle>>(C);

impl<C: AsRef<StoreHandle>> InFlightCall<C> {
    pub(crate) fn new(store: C) -> Self {
        store.as_ref().calls.fetch_add(1, Ordering::SeqCst);
        Self(store)
    }

    /// The value with which the call was created.
    pub(crate) fn get(&self) -> &C {
        &self.0
    }
}

impl<C: AsRef<StoreHandle>> Drop for InFlightCall<C> {
    fn drop(&mut self) {
        let store = self.0.as_ref();
        // A waiter counts itself in `idle_waiters` before it reads `calls`.
        if store.calls.fetch_sub(1, Ordering::SeqCst) == 1
            && store.idle_waiters.load(Ordering::SeqCst) > 0
        {
            catch_panic(|| store.idle.notify_waiters());
        }
    }
}

/// Counts a task that waits until no request is in flight.
struct IdleWaiter<'a>(&'a AtomicUsize);

impl<'a> IdleWaiter<'a> {
    fn new(waiters: &'a AtomicUsize) -> Self {
        waiters.fetch_add(1, Ordering::SeqCst);
        Self(waiters)
    }
}

impl Drop for IdleWaiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
