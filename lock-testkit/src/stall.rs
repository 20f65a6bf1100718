//! Measures stalls of the machine, for tests that assert a time limit in real time.
//!
//! A test adds the measured stall to its own bound. If the limit belongs to the tested code, such
//! as a ttl, the test calls [`fail_unless_stalled`] after a failure.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() {
//! use tokio::time::{Duration, Instant, sleep};
//!
//! let start = Instant::now();
//! let ((), stall) = lock_testkit::stall::measure(sleep(Duration::from_millis(100))).await;
//! assert!(start.elapsed() < Duration::from_millis(200) + stall);
//! # }
//! ```

use std::fmt::Display;
use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use lock_core::{LockBackend, LockKey, Moment};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::skip::skip;
use crate::strict::is_strict;

/// The interval between two measurements.
const TICK: Duration = Duration::from_millis(20);

/// The interval between two requests that probe a store. A shorter one would load a small server.
const STORE_TICK: Duration = Duration::from_millis(250);

/// Runs `work`, and returns its output and the longest delay of a timer meanwhile.
///
/// The time in which `work` blocks its thread counts as a stall.
///
/// # Cancel safety
///
/// Dropping the future drops `work`.
pub async fn measure<T>(work: impl Future<Output = T>) -> (T, Duration) {
    measure_with(work, || async {}).await
}

/// Like [`measure`], but the duration of `probe` also counts as a stall. The probe is called every
/// 20 ms. A probe that sends a request detects a stall of the server.
///
/// # Cancel safety
///
/// Dropping the future drops `work` and the current probe.
pub async fn measure_with<T, Probe: Future>(
    work: impl Future<Output = T>,
    mut probe: impl FnMut() -> Probe,
) -> (T, Duration) {
    let (mut tick, mut longest) = (Moment::now(), Duration::ZERO);
    let ticks = async {
        loop {
            probe().await;
            sleep(TICK).await;
            let now = Moment::now();
            longest = longest.max(tick.until(&now));
            tick = now;
        }
    };
    let output = tokio::select! {
        biased;
        output = work => output,
        never = ticks => never,
    };
    (output, longest.max(tick.elapsed()).saturating_sub(TICK))
}

/// Like [`measure`], but the store's slowest response also counts as a stall. `control` inspects a
/// key four times a second. It must be a separate client, which the faults of the test do not
/// reach.
///
/// # Cancel safety
///
/// Dropping the future drops `work` and the current request.
pub async fn measure_store<T>(
    control: &impl LockBackend,
    work: impl Future<Output = T>,
) -> (T, Duration) {
    let key = LockKey::new("stall-probe").expect("a valid key");
    // The first request may have to log in, which is not a stall.
    let _ = control.inspect(&key).await;
    let (mut sent, mut slowest) = (None, Duration::ZERO);
    let requests = async {
        loop {
            sleep(STORE_TICK).await;
            let start = *sent.insert(Moment::now());
            let _ = control.inspect(&key).await;
            (sent, slowest) = (None, slowest.max(start.elapsed()));
        }
    };
    let (output, stall) = tokio::select! {
        biased;
        measured = measure(work) => measured,
        never = requests => never,
    };
    let unanswered = sent.map_or(Duration::ZERO, |sent| sent.elapsed());
    (output, stall.max(slowest).max(unanswered))
}

/// Like [`measure_with`], for code that blocks. `work` runs on another thread.
///
/// # Panics
///
/// If `work` panics, or if async code calls this function.
pub fn measure_blocking<T: Send>(
    work: impl FnOnce() -> T + Send,
    probe: impl Fn(),
) -> (T, Duration) {
    let runtime = Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime can be started");
    let (running, ended) = oneshot::channel::<()>();
    thread::scope(|scope| {
        let worker = scope.spawn(move || {
            let _running = running;
            work()
        });
        let (_, stall) = runtime.block_on(measure_with(ended, || async { probe() }));
        let output = worker.join().unwrap_or_else(|panic| resume_unwind(panic));
        (output, stall)
    })
}

/// Reports a failure that a stall of `tolerated` or more can cause. After such a stall the run
/// proves nothing: the test fails as inconclusive in [strict mode](crate#strict-mode), and is
/// marked as [skipped](skip()) otherwise.
///
/// Use it only for missed time limits. A stall never excuses a violation of mutual exclusion.
///
/// # Panics
///
/// With the message `failure`, if `stall` is less than `tolerated`. In strict mode also after a
/// longer stall, with a message that begins with `INCONCLUSIVE`.
#[track_caller]
pub fn fail_unless_stalled(stall: Duration, tolerated: Duration, failure: impl Display) {
    assert!(stall >= tolerated, "{failure}");
    assert!(
        !is_strict(),
        "INCONCLUSIVE after a stall of {stall:?}: {failure}"
    );
    println!("after a stall of {stall:?}: {failure}");
    skip("the machine has stalled");
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    #[tokio::test(start_paused = true)]
    async fn waiting_is_no_stall() {
        let ((), stall) = measure(sleep(10 * TICK)).await;
        assert!(stall < TICK, "{stall:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_without_an_answer_is_a_stall() {
        let ((), stall) = measure_with(sleep(HOUR), std::future::pending::<()>).await;
        assert!(stall > HOUR / 2, "{stall:?}");
    }

    #[test]
    #[should_panic(expected = "too late")]
    fn a_short_stall_excuses_no_failure() {
        fail_unless_stalled(TICK, 2 * TICK, "too late");
    }
}
