//! Calls that must not be left half done: they run inside the caller's future, and finish in the
//! background if that future is dropped.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;

use crate::runtime::boxed::{Boxed, boxed};

/// Runs one call to the store in the caller's own future, without spawning a task. If it is dropped
/// after the first poll and before the call is done, the rest of the call is spawned on the
/// runtime, and its output is dropped.
pub(crate) struct Shield<'a, T: Send + 'static> {
    call: Option<Boxed<'static, T>>,
    started: bool,
    runtime: &'a Handle,
}

impl<'a, T: Send + 'static> Shield<'a, T> {
    pub(crate) fn new(runtime: &'a Handle, call: impl Future<Output = T> + Send + 'static) -> Self {
        Self {
            call: Some(boxed(call)),
            started: false,
            runtime,
        }
    }
}

impl<T: Send + 'static> Future for Shield<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.started = true;
        // Taken out while it is polled, so that a call that panics is dropped and not spawned.
        let Some(mut call) = self.call.take() else {
            return Poll::Pending;
        };
        let polled = Pin::new(&mut call).poll(context);
        if polled.is_pending() {
            self.call = Some(call);
        }
        polled
    }
}

impl<T: Send + 'static> Drop for Shield<'_, T> {
    fn drop(&mut self) {
        if let Some(call) = self.call.take()
            && self.started
        {
            self.runtime.spawn(boxed(async move { drop(call.await) }));
        }
    }
}

impl<T: Send + 'static> fmt::Debug for Shield<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shield")
            .field("started", &self.started)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::runtime::timer;

    fn call(done: &Arc<AtomicBool>) -> impl Future<Output = ()> + Send + 'static {
        let done = Arc::clone(done);
        async move {
            timer::sleep(Duration::from_secs(1)).await;
            done.store(true, Ordering::SeqCst);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_started_call_finishes_after_a_drop() {
        let done = Arc::new(AtomicBool::new(false));
        let runtime = Handle::current();
        let shield = Shield::new(&runtime, call(&done));
        assert!(
            timer::timeout(Duration::from_millis(1), shield)
                .await
                .is_none()
        );
        timer::sleep(Duration::from_secs(2)).await;
        assert!(done.load(Ordering::SeqCst));
    }

    #[tokio::test(start_paused = true)]
    async fn an_unpolled_call_never_starts() {
        let done = Arc::new(AtomicBool::new(false));
        drop(Shield::new(&Handle::current(), call(&done)));
        timer::sleep(Duration::from_secs(2)).await;
        assert!(!done.load(Ordering::SeqCst));
    }
}
