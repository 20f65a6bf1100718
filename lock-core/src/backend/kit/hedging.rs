//! Hedged logins. A login that takes long may be distant, or may hang. So it goes on, and another
//! one starts beside it.

use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;

use crate::runtime::timer;

/// Calls `attempt`, and again after each `pause`, up to `max_attempts` times. Returns the first
/// success. Each attempt needs a time limit of its own.
///
/// # Errors
///
/// The error of the first attempt. A later one can fail only because the first has taken the last
/// connection that the server allows.
///
/// # Cancel safety
///
/// All attempts are dropped.
pub async fn hedged<T, E, F: Future<Output = Result<T, E>>>(
    pause: Duration,
    max_attempts: usize,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    let mut attempts = Vec::new();
    loop {
        let (is_first, next) = (attempts.is_empty(), attempt());
        attempts.push(Box::pin(async move {
            match next.await {
                Err(_) if !is_first => {}
                result => return result,
            }
            pending().await
        }));
        let is_last = attempts.len() >= max_attempts;
        let first = poll_fn(|context| {
            let mut polled = attempts.iter_mut().map(|it| it.as_mut().poll(context));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        if is_last {
            return first.await;
        }
        if let Some(result) = timer::timeout(pause, first).await {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::Moment;

    #[tokio::test(start_paused = true)]
    async fn a_login_is_repeated_after_silence_and_not_after_a_refusal() {
        // The seconds until the server is up, and until a login before that fails.
        for (up_after, fails_after, expected) in [
            (0, 10, (Ok(()), 3)),
            (1, 10, (Ok(()), 5)),
            (7, 20, (Err(()), 20)),
            (1, 0, (Err(()), 0)),
        ] {
            let start = Moment::now();
            let login = || async move {
                let is_up = start.elapsed().as_secs() >= up_after;
                timer::sleep(Duration::from_secs(if is_up { 3 } else { fails_after })).await;
                is_up.then_some(()).ok_or(())
            };
            let result = hedged(Duration::from_secs(2), 4, login).await;
            assert_eq!((result, start.elapsed().as_secs()), expected);
        }
    }
}
