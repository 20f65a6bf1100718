//! The signal that tells a running body that its job is being stopped.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use crate::engine::shutdown::InFlight;

/// The stop signal of one run.
#[derive(Debug, Default)]
pub(crate) struct StopSignal {
    /// Closed by the task that polls the body.
    sent: InFlight,
    /// Closed by the handle of a spawned job. A body that computes blocks the job's task, so it
    /// must read this flag itself.
    handle: Option<Arc<InFlight>>,
    was_seen: AtomicBool,
}

impl StopSignal {
    pub(crate) fn send(&self) {
        self.sent.close(|| {});
    }

    /// Makes [`is_sent`](Self::is_sent) true as soon as `handle` is closed.
    pub(crate) fn follow(&mut self, handle: &Arc<InFlight>) {
        self.handle = Some(Arc::clone(handle));
    }

    /// Whether the body has received the `Stopped` error for this signal.
    pub(crate) fn was_seen(&self) -> bool {
        self.was_seen.load(SeqCst)
    }

    pub(super) fn mark_as_seen(&self) {
        self.was_seen.store(true, SeqCst);
    }

    pub(super) fn is_sent(&self) -> bool {
        self.sent.is_closed() || self.handle.as_deref().is_some_and(InFlight::is_closed)
    }

    pub(super) async fn sent(&self) {
        if !self.is_sent() {
            self.sent.closed().await;
        }
    }
}
