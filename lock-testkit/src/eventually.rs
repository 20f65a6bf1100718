//! Polls a condition until it holds. The benchmarks include this file for the servers.
#![allow(
    clippy::disallowed_methods,
    reason = "these time limits only detect a hang"
)]

use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Polls `is_done` until it returns true, on tokio's clock.
///
/// The delay between two calls is 5 ms, and up to 100 ms after a slow call.
///
/// # Panics
///
/// If a call that begins after a minute still returns false. The message contains `what`.
///
/// # Cancel safety
///
/// Dropping the future drops the current call of `is_done`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let task = tokio::spawn(async {});
/// lock_testkit::eventually("the task ends", async || task.is_finished()).await;
/// # }
/// ```
pub async fn eventually(what: &str, is_done: impl AsyncFnMut() -> bool) {
    let has_happened = poll(TIMEOUT, MAX_PAUSE, is_done).await;
    assert!(has_happened, "did not happen within {TIMEOUT:?}: {what}");
}

/// Like [`eventually()`], but blocks the thread and uses real time.
///
/// # Panics
///
/// As [`eventually()`].
#[track_caller]
pub fn eventually_blocking(what: &str, mut is_done: impl FnMut() -> bool) {
    let start = std::time::Instant::now();
    loop {
        let waited = start.elapsed();
        if is_done() {
            return;
        }
        assert!(
            waited < TIMEOUT,
            "did not happen within {TIMEOUT:?}: {what}"
        );
        std::thread::sleep(pause_after(start.elapsed() - waited, MAX_PAUSE));
    }
}

/// Like [`eventually()`], with another time limit and a fixed delay. Returns `false` at the limit.
pub(crate) async fn happens_within(bound: Duration, is_done: impl AsyncFnMut() -> bool) -> bool {
    poll(bound, MIN_PAUSE, is_done).await
}

/// The last call begins after `bound`, so that a process that has stalled checks once more.
async fn poll(
    bound: Duration,
    max_pause: Duration,
    mut is_done: impl AsyncFnMut() -> bool,
) -> bool {
    let start = tokio::time::Instant::now();
    loop {
        let waited = start.elapsed();
        if is_done().await {
            return true;
        }
        if waited >= bound {
            return false;
        }
        tokio::time::sleep(pause_after(start.elapsed() - waited, max_pause)).await;
    }
}

/// Some conditions start a process for each call, and must leave the CPU to other tests.
fn pause_after(call: Duration, max_pause: Duration) -> Duration {
    (4 * call).clamp(MIN_PAUSE, max_pause)
}
