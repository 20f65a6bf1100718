//! The code that runs under a lock, and is dropped when the lock is lost.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use crate::types::error::{LockError, LossReason};

/// Runs `future` as long as `check` succeeds, and calls `check` before each poll. `lost` must
/// resolve when `check` begins to fail, and not earlier.
pub(crate) async fn run_while_held<F: Future>(
    future: F,
    lost: impl Future<Output = LossReason>,
    check: impl Fn() -> Result<(), LockError>,
) -> Result<F::Output, LockError> {
    let mut future = pin!(future);
    let mut lost = pin!(lost);
    poll_fn(|context| {
        // This poll only registers the waker for a loss. `check` decides whether the lock is lost.
        let _ = lost.as_mut().poll(context);
        match check() {
            Ok(()) => future.as_mut().poll(context).map(Ok),
            Err(lost) => Poll::Ready(Err(lost)),
        }
    })
    .await
}
