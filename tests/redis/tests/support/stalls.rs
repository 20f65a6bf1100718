//! Tests of real time limits, which a stall of the machine can exceed.

use std::assert_matches;

use lock_core::BackendErrorKind::{Transient, Unknown};
use lock_testkit::stall;

use super::*;

/// The cases have several times as much to spare.
const TOLERATED: Duration = Duration::from_millis(100);

/// A missed time limit. Converting an error that no timeout can cause panics.
pub struct Late(String);

impl From<BackendError> for Late {
    fn from(error: BackendError) -> Self {
        assert_matches!(error.kind(), Transient | Unknown, "{error}");
        Self(error.to_string())
    }
}

impl From<LockError> for Late {
    fn from(error: LockError) -> Self {
        assert!(error.is_retryable() && !error.is_busy(), "{error}");
        Self(error.to_string())
    }
}

/// Checks a condition that holds only within a time limit.
pub fn in_time(is_met: bool, failure: &str) -> Result<(), Late> {
    is_met.then_some(()).ok_or_else(|| Late(failure.to_owned()))
}

/// Runs `case` once. If it is late and the machine has stalled meanwhile, the test is inconclusive.
/// No stall excuses a panic.
pub async fn unless_stalled(case: impl AsyncFnOnce() -> Result<(), Late>) {
    if let (Err(Late(failure)), stall) = stall::measure(Box::pin(case())).await {
        stall::fail_unless_stalled(stall, TOLERATED, failure);
    }
}
