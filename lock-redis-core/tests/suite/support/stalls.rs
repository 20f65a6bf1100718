//! Tests of real time limits, which a stall of the machine can exceed.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use lock_testkit::stall;

use super::*;

/// The cases have several times as much to spare.
const TOLERATED: Duration = Duration::from_millis(100);

/// Runs `case` once. If it panics and the machine has stalled meanwhile, the test is skipped.
pub async fn unless_stalled(case: impl AsyncFnOnce()) {
    let case = AssertUnwindSafe(Box::pin(case())).catch_unwind();
    if let (Err(_), stall) = stall::measure(case).await {
        stall::fail_unless_stalled(stall, TOLERATED, "the case has panicked");
    }
}
