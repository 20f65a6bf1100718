//! When a call that renews several locks stops waiting for the slowest of them.

use std::pin::pin;

use crate::backend::RenewRequest;
use crate::runtime::clock::Moment;
use crate::runtime::duration::scale;
use crate::runtime::timer;

/// Runs `requests`, which send the `renewals` of one call and record each response as it arrives.
/// Returns early, so that an unresponsive key or server does not make the other responses time out
/// too.
///
/// It returns at 90 % of the caller's [timeout](RenewRequest::patience) if `has_answer` is true by
/// then. Otherwise all requests are slow, and their responses may still come in time. So it checks
/// again at 99 %. If there is still no response to return, it waits until the caller drops it.
///
/// # Cancel safety
///
/// `requests` is dropped, as it is after an early return. A renewal without a response may or may
/// not have been applied.
pub async fn await_renewals(
    renewals: &[RenewRequest<'_>],
    requests: impl Future,
    has_answer: impl Fn() -> bool,
) {
    let (start, mut requests) = (Moment::now(), pin!(requests));
    let patience = renewals.iter().filter_map(|it| it.patience).min();
    if let Some(patience) = patience.filter(|_| renewals.len() > 1) {
        for share in [0.9, 0.99] {
            let wait = timer::timeout_from(Some(start), scale(patience, share), &mut requests);
            if wait.await.is_some() || has_answer() {
                return;
            }
        }
    }
    requests.await;
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time")]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::backend::Renew;
    use crate::{LockKey, Owner};

    const PATIENCE: Duration = Duration::from_secs(1);
    const NEVER: u64 = 60_000;

    /// Runs a call whose responses take `delays` milliseconds. Returns when the call ends and how
    /// many responses it has, or `None` if its caller drops it.
    async fn call(delays: [u64; 2]) -> Option<(u128, u32)> {
        let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
        let renewals = delays.map(|_| {
            RenewRequest::new(&key, &owner, PATIENCE, Renew::AtLeast).with_patience(Some(PATIENCE))
        });
        let (start, answers) = (Instant::now(), Cell::new(0_u32));
        let requests = join_all(delays.map(async |delay| {
            sleep(Duration::from_millis(delay)).await;
            answers.set(answers.get().saturating_add(1));
        }));
        let call = pin!(await_renewals(&renewals, requests, || answers.get() > 0));
        timer::timeout(PATIENCE, call).await?;
        Some((start.elapsed().as_millis(), answers.get()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_with_its_last_answer() {
        assert_eq!(call([10, 20]).await, Some((20, 2)));
        assert_eq!(call([930, 970]).await, Some((970, 2)));
        assert_eq!(call([995, 998]).await, Some((998, 2)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_request_does_not_cost_the_other_one_its_answer() {
        assert_eq!(call([NEVER, 10]).await, Some((900, 1)));
        assert_eq!(call([NEVER, 950]).await, Some((990, 1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_without_answers_times_out() {
        assert_eq!(call([NEVER, NEVER]).await, None);
    }
}
