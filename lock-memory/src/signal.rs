//! A signal that wakes its waiters in FIFO order.
//!
//! tokio's `watch` wakes them in random order, so a test in virtual time would differ in each run.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

#[derive(Clone, Default)]
pub(crate) struct Signal(Arc<Shared>);

#[derive(Default)]
struct Shared {
    count: AtomicUsize,
    waiters: Notify,
}

impl Signal {
    pub(crate) fn send(&self) {
        self.0.count.fetch_add(1, Ordering::SeqCst);
        self.0.waiters.notify_waiters();
    }

    /// How many times the signal was sent.
    pub(crate) fn count(&self) -> usize {
        self.0.count.load(Ordering::SeqCst)
    }

    /// Waits until `is_met`, which is checked now and after each signal.
    pub(crate) async fn wait_until(&self, is_met: impl Fn() -> bool) {
        loop {
            // It is created before the check, so that it receives a signal in between.
            let next = self.0.waiters.notified();
            if is_met() {
                return;
            }
            next.await;
        }
    }
}
