//! A batch of renewals, on a store that renews one lock with each request.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lock_core::backend::kit::await_renewals;
use lock_core::backend::{BackendError, Ownership, RenewRequest};

/// How many renewals are in flight at the same time.
pub(crate) const AT_ONCE: usize = 32;

/// Implements [`LockBackend::renew`](lock_core::LockBackend::renew) by calling `renew` once for
/// each lock, with up to 32 calls running concurrently.
///
/// One slow renewal does not make the other renewals fail: this function returns their results
/// before the caller's [timeout](RenewRequest::patience) expires, as [`await_renewals`] describes.
///
/// # Errors
///
/// Each renewal has its own result. A renewal that gets no response in time fails with an error of
/// the kind `Unknown`.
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
    let mut answers = vec![Err(no_answer()); renewals.len()];
    let mut requests = Vec::new();
    for (request, answer) in renewals.iter().zip(&mut answers) {
        let renewal = renew(request);
        requests.push(async move { *answer = renewal.await });
    }
    run_in_time(renewals, requests, AT_ONCE).await;
    answers
}

pub(crate) fn no_answer() -> BackendError {
    BackendError::unknown("no response to a renewal in time")
}

/// Runs the `requests` that send `renewals`, `at_once` at a time.
pub(crate) async fn run_in_time(
    renewals: &[RenewRequest<'_>],
    requests: Vec<impl Future<Output = ()>>,
    at_once: usize,
) {
    let has_answer = AtomicBool::new(false);
    let work = async {
        let mut running = FuturesUnordered::new();
        for request in requests {
            if running.len() == at_once {
                running.next().await;
            }
            running.push(async {
                request.await;
                has_answer.store(true, Ordering::Relaxed);
            });
        }
        while running.next().await.is_some() {}
    };
    await_renewals(renewals, work, || has_answer.load(Ordering::Relaxed)).await;
}
