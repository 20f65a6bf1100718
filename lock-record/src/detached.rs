//! Requests over a client library that does not allow its futures to be dropped.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use lock_core::backend::BackendError;
use lock_core::backend::kit::current_runtime;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::kit::{REQUEST_LIMIT, REQUESTS_AT_ONCE};

/// Runs each request in its own task, so that the request continues if its caller is cancelled. At
/// most [`REQUESTS_AT_ONCE`] requests run at a time. Dropping this value cancels the tasks.
///
/// Create a struct that contains both this value and the store's client, and use that struct as the
/// connection type of the pool that you pass to [`send_over`](crate::send_over). When the client is
/// unresponsive, `send_over` replaces the whole struct. That drops this value, and so cancels the
/// requests that would otherwise hang forever.
#[derive(Debug)]
pub struct DetachedRequests {
    permits: Arc<Semaphore>,
    /// The tasks end when this is dropped.
    alive: watch::Sender<()>,
}

impl Default for DetachedRequests {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(REQUESTS_AT_ONCE)),
            alive: watch::Sender::new(()),
        }
    }
}

impl DetachedRequests {
    /// Runs `request` on the current runtime. Returns `None` if it has no result within
    /// [`REQUEST_LIMIT`].
    ///
    /// # Errors
    ///
    /// Returns an error of the kind `Unknown` if `request` panics.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a request that has started continues. A request that is still
    /// queued because of the concurrency limit is never sent.
    pub async fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Result<Option<T>, BackendError> {
        let (runtime, mut alive) = (current_runtime()?, self.alive.subscribe());
        let answer = async {
            let permit = Arc::clone(&self.permits).acquire_owned().await;
            let task = runtime.spawn(async move {
                let _permit = permit;
                match select(pin!(request), pin!(alive.changed())).await {
                    Either::Left((answer, _)) => Some(answer),
                    Either::Right(_) => None,
                }
            });
            let panicked = |_| BackendError::unknown("the store's client panicked");
            task.await.map_err(panicked)
        };
        timeout(REQUEST_LIMIT, answer).await.unwrap_or(Ok(None))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::future::join_all;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_outlast_their_callers_up_to_the_limit_and_end_with_their_client() {
        let (requests, running) = (DetachedRequests::default(), Arc::new(()));
        let calls = (0..2 * REQUESTS_AT_ONCE).map(|_| {
            let running = Arc::clone(&running);
            requests.run(async move {
                let _running = running;
                pending::<()>().await;
            })
        });
        let answers = join_all(calls).await;
        assert!(answers.iter().all(|answer| matches!(answer, Ok(None))));
        assert_eq!(Arc::strong_count(&running), 1 + REQUESTS_AT_ONCE);
        drop(requests);
        yield_now().await;
        assert_eq!(Arc::strong_count(&running), 1);
    }
}
