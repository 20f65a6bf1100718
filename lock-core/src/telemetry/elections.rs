//! The events of elections.

use super::catch_panic;
#[cfg(feature = "tracing")]
use super::reason_of;
use crate::types::error::LockError;

/// Logs the beginning of a term, and its end when it is dropped.
pub(crate) struct TermLog(u64);

impl TermLog {
    pub(crate) fn begin(term: u64) -> Self {
        leadership("this candidate leads", term);
        Self(term)
    }
}

impl Drop for TermLog {
    fn drop(&mut self) {
        leadership("this candidate no longer leads", self.0);
    }
}

fn leadership(change: &'static str, term: u64) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::info!(target: "fencelock", term, "{change}");
    });
}

/// A candidate cannot take its place in the list of candidates.
pub(crate) fn not_listed(error: &LockError) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::warn!(target: "fencelock", reason = reason_of(error), "a candidate is not listed");
    });
}

/// A candidate in the background has met an error that a retry cannot fix.
pub(crate) fn candidacy_failed(error: &LockError) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::error!(target: "fencelock", reason = reason_of(error), "a candidate gives up");
    });
}

/// A candidate in the background does not compete, because no task is left to do its work.
pub(crate) fn work_panicked() {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::error!(
            target: "fencelock",
            "a candidate stops competing until next_term is called, because its work has panicked"
        );
    });
}
