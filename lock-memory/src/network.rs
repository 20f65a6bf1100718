//! The connection between a client and the store. Tests can inject faults into it.

use std::collections::VecDeque;
use std::future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use lock_core::backend::BackendError;
use lock_core::backend::kit::lock;
use tokio::time::sleep;

use crate::signal::Signal;

/// The connection of one client, shared by its clones.
#[derive(Default)]
pub(crate) struct Network {
    /// Set when a test injects the first fault, so that other programs do not pay for this.
    faults: OnceLock<Faults>,
}

#[derive(Default)]
struct Faults {
    /// Faults of the next requests, one each.
    queue: Mutex<VecDeque<Fault>>,
    /// The error of every request, if set.
    refusal: Mutex<Option<BackendError>>,
    is_cut: AtomicBool,
    cut_changes: Signal,
    /// The time of a round trip.
    latency: Mutex<Duration>,
}

/// What happens to one request.
pub(crate) enum Fault {
    /// The request is not applied, and fails with this error.
    Fail(BackendError),
    /// The request is applied, but the client gets no reply.
    LoseReply,
}

impl Network {
    /// Sends a request to the store. `apply` applies it there.
    pub(crate) async fn call<T>(&self, apply: impl FnOnce() -> T) -> Result<T, BackendError> {
        let Some(faults) = self.faults.get() else {
            return Ok(apply());
        };
        if faults.is_cut() {
            return future::pending().await;
        }
        let each_way = self.latency().checked_div(2).unwrap_or_default();
        if each_way.is_zero() {
            return faults.answer(apply);
        }
        // Boxed, so that a request without latency stays small.
        Box::pin(sleep(each_way)).await;
        let answer = faults.answer(apply);
        Box::pin(sleep(each_way)).await;
        answer
    }

    pub(crate) fn latency(&self) -> Duration {
        self.faults
            .get()
            .map_or(Duration::ZERO, |faults| *faults.latency())
    }

    pub(crate) fn set_latency(&self, latency: Duration) {
        if latency != self.latency() {
            *self.faults().latency() = latency;
        }
    }

    /// Returns when the store's messages can reach the client.
    pub(crate) async fn connected(&self) {
        if let Some(faults) = self.faults.get() {
            faults.cut_changes.wait_until(|| !faults.is_cut()).await;
        }
    }

    pub(crate) fn add(&self, fault: Fault) {
        self.faults().queue().push_back(fault);
    }

    pub(crate) fn refuse(&self, error: Option<BackendError>) {
        *self.faults().refusal() = error;
    }

    pub(crate) fn cut(&self, is_cut: bool) {
        self.faults().is_cut.store(is_cut, Ordering::SeqCst);
        self.faults().cut_changes.send();
    }

    fn faults(&self) -> &Faults {
        self.faults.get_or_init(Faults::default)
    }
}

impl Faults {
    fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::SeqCst)
    }

    fn answer<T>(&self, apply: impl FnOnce() -> T) -> Result<T, BackendError> {
        if let Some(error) = self.refusal().clone() {
            return Err(error);
        }
        let fault = self.queue().pop_front();
        match fault {
            None => Ok(apply()),
            Some(Fault::Fail(error)) => Err(error),
            Some(Fault::LoseReply) => {
                apply();
                Err(BackendError::unknown(
                    "the reply was dropped to simulate a fault (`lose_next_reply`)",
                ))
            }
        }
    }

    fn latency(&self) -> MutexGuard<'_, Duration> {
        lock(&self.latency)
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<Fault>> {
        lock(&self.queue)
    }

    fn refusal(&self) -> MutexGuard<'_, Option<BackendError>> {
        lock(&self.refusal)
    }
}
