//! Runs the requests for many locks in batches, so that a large set does not overload the store.

use futures_util::future::join_all;

/// The maximum number of requests that a set has in flight. The store must respond to all of them
/// within one operation timeout.
pub(super) const BATCH_SIZE: usize = 100;

/// Runs the futures in batches, and returns their outputs in the same order. After a batch with an
/// error it drops the other futures, so that an unresponsive store costs only one timeout.
pub(super) async fn join_in_batches<T, E, F>(futures: Vec<F>) -> Vec<Result<T, E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut outputs = Vec::with_capacity(futures.len());
    let mut futures = futures.into_iter();
    let mut has_failed = false;
    while futures.len() > 0 && !has_failed {
        let batch = join_all(futures.by_ref().take(BATCH_SIZE)).await;
        has_failed = batch.iter().any(Result::is_err);
        outputs.extend(batch);
    }
    outputs
}
