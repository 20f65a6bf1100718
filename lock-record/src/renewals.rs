//! A batch of renewals, on a store that renews one lock with each request.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lock_core::{BackendError, Ownership, RenewRequest};
use tokio::time::timeout;

/// How many renewals are under way at the same time.
const AT_ONCE: usize = 32;

/// Implements [`LockBackend::renew`](lock_core::LockBackend::renew) with a function for one
/// renewal, which it calls for 32 locks at a time.
///
/// A slow key does not cost the others their answers: this returns before the caller's
/// [patience](RenewRequest::patience) ends.
///
/// # Errors
///
/// Each renewal has its own result. One without an answer in time is unknown.
///
/// # Cancel safety
///
/// If the future is dropped, each renewal may or may not have been applied.
pub async fn renew_each<'a, F>(
    renewals: &'a [RenewRequest<'a>],
    renew: impl Fn(&'a RenewRequest<'a>) -> F,
) -> Vec<Result<Ownership, BackendError>>
where
    F: Future<Output = Result<Ownership, BackendError>>,
{
    let no_answer = Err(BackendError::unknown("no answer to a renewal in time"));
    let mut answers = vec![no_answer; renewals.len()];
    let work = async {
        let mut running = FuturesUnordered::new();
        for (request, answer) in renewals.iter().zip(&mut answers) {
            if running.len() == AT_ONCE {
                running.next().await;
            }
            let renewal = renew(request);
            running.push(async move { *answer = renewal.await });
        }
        while running.next().await.is_some() {}
    };
    match renewals.iter().filter_map(|request| request.patience).min() {
        Some(patience) if renewals.len() > 1 => drop(timeout(patience.mul_f64(0.9), work).await),
        _ => work.await,
    }
    answers
}
