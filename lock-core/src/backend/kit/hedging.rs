//! Hedged logins. A slow login may be due to high latency, or may hang. So it keeps running, and
//! another one starts concurrently.

use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;

use crate::runtime::timer;

/// When further attempts start.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// The time between two regular attempts.
    pub(super) interval: Duration,
    /// When one extra attempt starts within the first interval. It does not delay the regular ones,
    /// which would notice the end of a longer outage later.
    pub(super) extra_after: Option<Duration>,
}

impl Pace {
    /// The two delays into which the extra attempt splits the first interval.
    fn early_delays(self) -> impl Iterator<Item = Duration> {
        let split = move |extra| [extra, self.interval.saturating_sub(extra)];
        self.extra_after.into_iter().flat_map(split)
    }
}

/// Calls `attempt`, and again after each delay of `pause`, up to `max_attempts` times. Returns the
/// first success. Each attempt needs its own timeout.
///
/// # Errors
///
/// The error of the first attempt. The errors of later attempts are ignored, because their only
/// cause may be that the first attempt has taken the last connection that the server allows.
///
/// # Cancel safety
///
/// All attempts are dropped.
pub async fn hedged<T, E, F: Future<Output = Result<T, E>>>(
    pause: Duration,
    max_attempts: usize,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    let pace = Pace {
        interval: pause,
        extra_after: None,
    };
    hedge(|| true, pace, max_attempts, WhenFull::Wait, attempt).await
}

/// Keeps starting attempts at `pace` until one succeeds or the first one fails, with at most
/// `at_once` running concurrently, which must be at least 2. The oldest of the later attempts is
/// dropped to make room. Only the first attempt runs while `may_hedge` is false.
pub(super) async fn hedge_while<T, E, F: Future<Output = Result<T, E>>>(
    may_hedge: impl Fn() -> bool,
    pace: Pace,
    at_once: usize,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    hedge(may_hedge, pace, at_once, WhenFull::Replace, attempt).await
}

/// What happens after a delay if no further attempt may run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenFull {
    Wait,
    Replace,
}

async fn hedge<T, E, F: Future<Output = Result<T, E>>>(
    may_hedge: impl Fn() -> bool,
    pace: Pace,
    at_once: usize,
    when_full: WhenFull,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    let mut attempts = Vec::new();
    let mut early_delays = pace.early_delays();
    loop {
        let is_first = attempts.is_empty();
        if !is_first && !may_hedge() {
            attempts.truncate(1);
        } else {
            let next = attempt();
            attempts.push(Box::pin(async move {
                match next.await {
                    Err(_) if !is_first => {}
                    result => return result,
                }
                pending().await
            }));
        }
        let is_full = attempts.len() >= at_once;
        let first = poll_fn(|context| {
            let mut polled = attempts.iter_mut().map(|it| it.as_mut().poll(context));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        if is_full && when_full == WhenFull::Wait {
            return first.await;
        }
        let delay = early_delays.next().unwrap_or(pace.interval);
        if let Some(result) = timer::timeout(delay, first).await {
            return result;
        }
        if is_full {
            drop(attempts.remove(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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

    #[tokio::test(start_paused = true)]
    async fn logins_keep_starting_while_the_first_one_hangs() {
        let (start, running) = (Moment::now(), &Arc::new(()));
        let login = || async move {
            let running = Arc::clone(running);
            assert!(Arc::strong_count(&running) <= 1 + 3);
            let is_up = start.elapsed().as_secs() >= 40;
            timer::sleep(Duration::from_secs(if is_up { 1 } else { 60 })).await;
            is_up.then_some(()).ok_or(())
        };
        let pace = Pace {
            interval: Duration::from_secs(2),
            extra_after: None,
        };
        let result = hedge_while(|| true, pace, 3, login).await;
        assert_eq!((result, start.elapsed().as_secs()), (Ok(()), 41));
    }
}
