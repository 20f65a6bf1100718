//! Asking several stores at the same time, in one task.

use std::future::poll_fn;
use std::task::Poll;

/// Runs all futures to their ends, and returns their results in the same order.
pub(super) async fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let pending = futures.into_iter().map(|future| (Box::pin(future), None));
    let mut all: Vec<_> = pending.collect();
    poll_fn(|context| {
        for (future, result) in all.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                *result = Some(output);
            }
        }
        if all.iter().all(|(_, result)| result.is_some()) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    all.into_iter().filter_map(|(_, result)| result).collect()
}
