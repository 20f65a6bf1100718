//! Reports a release that may have removed its entry, or may have come after a loss.

use lock_core::backend::BackendError;
use lock_core::backend::kit::__warn_recurring;

const MESSAGE: &str = "the lock may have been lost before its release: the store's response does \
                       not show whether it applied the release, and other clients have since \
                       overwritten the record that would show it";

/// Logs the doubt when it is dropped, because `run` ignores a release that fails or times out.
pub(super) struct DoubtfulRelease {
    address: Option<String>,
    is_resolved: bool,
}

impl DoubtfulRelease {
    pub(super) const fn new(address: Option<String>) -> Self {
        Self {
            address,
            is_resolved: false,
        }
    }

    /// Fails unless the release is known to have been rejected.
    pub(super) fn resolve(mut self, is_rejected: bool) -> Result<(), BackendError> {
        self.is_resolved = is_rejected;
        if self.is_resolved {
            return Ok(());
        }
        Err(BackendError::unknown(MESSAGE))
    }
}

impl Drop for DoubtfulRelease {
    fn drop(&mut self) {
        if !self.is_resolved {
            let address = self.address.as_deref().unwrap_or("its store");
            __warn_recurring(&format!(
                "cannot confirm the release of a lock on {address}: {MESSAGE}"
            ));
        }
    }
}
