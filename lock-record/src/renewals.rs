//! A batch of renewals, on a store that renews one lock with each request.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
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
/// A slow key does not cost the others their answers: if there are answers shortly before the
/// caller's [patience](RenewRequest::patience) ends, this returns with them. If there is none by
/// then, it goes on waiting until the caller drops it.
///
/// # Errors
///
/// Each renewal has its own result. One that is left without an answer is unknown.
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

/// Runs `at_once` requests at a time, and returns before `patience` ends if that saves an answer.
/// Otherwise all requests are slow, and their answers may still come in time.
pub(crate) async fn run_in_time(
    requests: Vec<impl Future<Output = ()>>,
    at_once: usize,
    patience: Option<Duration>,
) {
    let patience = patience.filter(|_| requests.len() > 1);
    let has_answer = AtomicBool::new(false);
    let mut work = pin!(async {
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
    });
    if let Some(patience) = patience {
        let is_done = timeout(patience.mul_f64(0.9), &mut work).await.is_ok();
        if is_done || has_answer.load(Ordering::Relaxed) {
            return;
        }
    }
    work.await;
}
