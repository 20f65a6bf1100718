//! Counts how often a write is sent, because object_store does not report its retries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// An extension of a request, which object_store passes to the HTTP client with each retry. Only
/// the HTTP client that is built for a URL increments it. With the application's own store, the
/// count stays zero.
#[derive(Clone, Default)]
pub(crate) struct Copies(Arc<AtomicU32>);

impl Copies {
    #[cfg(feature = "cloud")]
    pub(crate) fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the request is known to have been sent exactly once.
    pub(crate) fn is_single(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 1
    }
}
