//! A batch of renewals, on a store that renews one lock with each request.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lock_core::{BackendError, Ownership, RenewRequest};
use tokio::time::timeout;

/// How many renewals are under way at the same time.
pub(crate) const AT_ONCE: usize = 32;

/// Implements [`LockBackend::renew`](lock_core::LockBackend::renew) with a function for one
/// renewal, which it runs for 32 locks at a time.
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
    let mut answers = vec![Err(no_answer()); renewals.len()];
    let mut requests = Vec::new();
    for (request, answer) in renewals.iter().zip(&mut answers) {
        let renewal = renew(request);
        requests.push(async move { *answer = renewal.await });
    }
    let patience = renewals.iter().filter_map(|it| it.patience).min();
    run_in_time(requests, AT_ONCE, patience).await;
    answers
}

pub(crate) fn no_answer() -> BackendError {
    BackendError::unknown("no answer to a renewal in time")
}

/// Runs `at_once` requests at a time. If there are several, returns before `patience` ends.
pub(crate) async fn run_in_time(
    requests: Vec<impl Future<Output = ()>>,
    at_once: usize,
    patience: Option<Duration>,
) {
    let patience = patience.filter(|_| requests.len() > 1);
    let work = async {
        let mut running = FuturesUnordered::new();
        for request in requests {
            if running.len() == at_once {
                running.next().await;
            }
            running.push(request);
        }
        while running.next().await.is_some() {}
    };
    match patience {
        Some(patience) => drop(timeout(patience.mul_f64(0.9), work).await),
        None => work.await,
    }
}
