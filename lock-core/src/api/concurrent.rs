//! Runs the requests for many locks in batches, so that a large set does not overload the store.
//!
//! The store must respond to all requests of a batch within one operation timeout. So a batch has
//! more than [`BATCH_SIZE`] requests only if the previous one has shown that the store is fast.

use std::time::Duration;

use futures_util::future::join_all;

use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;

/// The number of requests that a set may have in flight on any store.
const BATCH_SIZE: usize = 100;

/// The maximum number of requests that a set has in flight on a fast store.
const MAX_BATCH_SIZE: usize = 1000;

/// Each batch is at most this many times as large as the one before.
const GROWTH: usize = 10;

/// A batch above [`BATCH_SIZE`] is still in time if the store becomes this many times slower.
const SLOWDOWN: u32 = 8;

/// The longest time that a batch above [`BATCH_SIZE`] may be expected to take. Other locks wait
/// behind it on the connection, and their timeouts can be much shorter than the set's.
const LONG_BATCH: Duration = Duration::from_millis(100);

/// Batches that take less than this stay at [`BATCH_SIZE`]. A larger one would save little latency,
/// and needs more CPU time for each lock: about a fifth at [`MAX_BATCH_SIZE`].
const SHORT_BATCH: Duration = Duration::from_millis(3);

/// The size of the next batch, after one of `size` requests that `took` so long.
///
/// It assumes the worst case, in which the store has served these requests one after the other.
pub(super) fn next_batch_size(size: usize, took: Duration, op_timeout: Duration) -> usize {
    let grown = size.saturating_mul(GROWTH);
    if took < SHORT_BATCH {
        return grown.min(BATCH_SIZE);
    }
    let budget = divide(op_timeout, SLOWDOWN).min(LONG_BATCH).as_nanos();
    let affordable = budget
        .saturating_mul(size as u128)
        .checked_div(took.as_nanos())
        .and_then(|count| usize::try_from(count).ok())
        .unwrap_or(usize::MAX);
    grown.min(affordable.clamp(BATCH_SIZE, MAX_BATCH_SIZE))
}

/// Runs the futures in batches, and returns their outputs in the same order. After a batch with an
/// error it drops the other futures, so that an unresponsive store costs only one timeout.
pub(super) async fn join_in_batches<T, E, F>(
    futures: Vec<F>,
    op_timeout: Duration,
) -> Vec<Result<T, E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut outputs = Vec::with_capacity(futures.len());
    let mut futures = futures.into_iter();
    let mut has_failed = false;
    let mut size = BATCH_SIZE;
    while futures.len() > 0 && !has_failed {
        let start = Moment::now();
        let batch = join_all(futures.by_ref().take(size)).await;
        size = next_batch_size(size, start.elapsed(), op_timeout);
        has_failed = batch.iter().any(Result::is_err);
        outputs.extend(batch);
    }
    outputs
}
