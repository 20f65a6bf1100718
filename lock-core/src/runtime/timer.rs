//! Timers that work on whichever runtime polls them. Whether a lease is still valid is decided in
//! `clock.rs`.
//!
//! A tokio `Sleep` belongs to the runtime on which it was created, and panics once that runtime has
//! ended. A future of this crate may be polled on one runtime first and on another later, so these
//! timers notice the change and create a new `Sleep`.

use std::future::{Future, pending, poll_fn};
use std::panic::catch_unwind;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::{Handle, Id};
use tokio::time::{Sleep, sleep_until};

use crate::runtime::call_context::CallContext;
use crate::runtime::clock::{Moment, Reading};

/// Whether the current runtime has a time driver.
pub(crate) fn timers_work_here() -> bool {
    Handle::try_current().is_ok() && make_sleep(Moment::now().reading()).is_some()
}

/// A runtime without a time driver reports that by a panic, and in no other way.
fn make_sleep(until: Reading) -> Option<Sleep> {
    catch_unwind(|| sleep_until(until.instant())).ok()
}

/// Waits for `after`, counted from the first poll. Outside a runtime it never resolves.
pub(crate) async fn sleep(after: Duration) {
    timeout(after, pending::<()>()).await;
}

/// The output of `future`, or `None` once `limit` has passed since the first poll. Outside a
/// runtime, and on one without timers, there is no limit.
pub(crate) fn timeout<F: Future + Unpin>(
    limit: Duration,
    future: F,
) -> impl Future<Output = Option<F::Output>> {
    timeout_from(None, limit, future)
}

/// Like [`timeout`], for callers that have read the clock in the same poll and save another
/// reading.
#[allow(
    clippy::manual_async_fn,
    reason = "an async fn would store its arguments twice"
)]
pub(crate) fn timeout_from<F: Future + Unpin>(
    now: Option<Moment>,
    limit: Duration,
    mut future: F,
) -> impl Future<Output = Option<F::Output>> {
    async move {
        let mut timer = Timer {
            limit,
            begun: now,
            made_on: None,
            is_first_poll: true,
        };
        let mut sleep = pin!(None);
        poll_fn(|context| match Pin::new(&mut future).poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => timer.poll(sleep.as_mut(), context).map(|()| None),
        })
        .await
    }
}

/// The part of a timeout that does not depend on its future, and so is compiled only once.
struct Timer {
    limit: Duration,
    begun: Option<Moment>,
    /// The runtime on which the `Sleep` was created.
    made_on: Option<Id>,
    is_first_poll: bool,
}

impl Timer {
    /// Creates `sleep` in the first call, and again on each other runtime.
    fn poll(&mut self, mut sleep: Pin<&mut Option<Sleep>>, context: &mut Context<'_>) -> Poll<()> {
        let begun = *self.begun.get_or_insert_with(Moment::now);
        let is_first_poll = std::mem::take(&mut self.is_first_poll);
        let Ok(runtime) = Handle::try_current() else {
            self.made_on = None;
            sleep.set(None);
            return Poll::Pending;
        };
        if self.made_on != Some(runtime.id()) {
            let end = if is_first_poll {
                // Counts from `begun` on tokio's clock. In a paused test that clock stands still
                // while real time counts, and a timer that fired early would fire again and again.
                begun.after(self.limit)
            } else {
                let now = Moment::now();
                now.after(self.limit.saturating_sub(begun.until(&now)))
            };
            self.made_on = Some(runtime.id());
            sleep.set(make_sleep(end.reading()));
        }
        match sleep.as_pin_mut() {
            Some(sleep) => sleep.poll(context),
            None => Poll::Pending,
        }
    }
}

/// Like [`timeout_from`], for a call to a backend. After the timeout, the call is polled once
/// more, with [`CallContext::is_last_poll`] set. So a call that is still waiting for its connection
/// can report that nothing was sent.
#[allow(
    clippy::manual_async_fn,
    reason = "an async fn would store its arguments twice"
)]
pub(crate) fn request_timeout<F: Future + Unpin>(
    now: Option<Moment>,
    limit: Duration,
    mut call: F,
) -> impl Future<Output = Option<F::Output>> {
    async move {
        let limited = poll_fn(|context| {
            let _entered = CallContext::enter(|current| current.timeout = Some(limit));
            Pin::new(&mut call).poll(context)
        });
        if let Some(answer) = timeout_from(now, limit, limited).await {
            return Some(answer);
        }
        poll_fn(|context| {
            let _entered = CallContext::enter(|current| current.is_last_poll = true);
            Poll::Ready(match Pin::new(&mut call).poll(context) {
                Poll::Ready(answer) => Some(answer),
                Poll::Pending => None,
            })
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap()
    }

    #[test]
    fn a_timer_survives_the_end_of_its_first_runtime() {
        let (first, second) = (runtime(), runtime());
        let mut waiting = Box::pin(sleep(Duration::from_millis(30)));
        first.block_on(async {
            poll_fn(|context| {
                assert!(waiting.as_mut().poll(context).is_pending());
                Poll::Ready(())
            })
            .await;
        });
        drop(first);
        second.block_on(waiting);
    }

    #[test]
    fn a_runtime_without_timers_is_detected() {
        assert!(!timers_work_here());
        let bare = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        assert!(!bare.block_on(async { timers_work_here() }));
        assert!(runtime().block_on(async { timers_work_here() }));
    }

    #[tokio::test(start_paused = true)]
    #[allow(clippy::disallowed_methods, reason = "tokio's clock alone")]
    async fn a_timer_never_fires_early_on_tokios_clock() {
        for nanos in [1, 50, 1_000, 999_999, 1_000_001] {
            let (start, after) = (tokio::time::Instant::now(), Duration::from_nanos(nanos));
            sleep(after).await;
            assert!(start.elapsed() >= after, "{after:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_ends_a_slow_future() {
        assert_eq!(
            timeout(Duration::from_secs(1), std::future::pending::<()>()).await,
            None
        );
        assert_eq!(timeout(Duration::ZERO, pin!(async { 7 })).await, Some(7));
    }
}
