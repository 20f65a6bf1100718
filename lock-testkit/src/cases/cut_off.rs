//! Helpers for cases that cut connections while calls are in progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::{AcquireRequest, Attempt, BackendError, LockBackend, LockKey, Moment, Owner};
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use super::{BOUND, HOLD, MILLISECOND, case_timeout, eventually, is_paused, key, owner};
use crate::doubles::faulty::Op;
use crate::fixture::Fixture;

/// The number of concurrent tasks. With so many, a cut finds some of their calls in progress.
const TASKS: usize = 16;

/// How often each task repeats its calls in virtual time, which stands still while a store responds
/// immediately.
const TIMES: usize = 32;

/// The number of calls of each kind with an unknown outcome that are enough for a case.
const ENOUGH: usize = 24;

/// Decides when to cut connections, and when enough calls were interrupted.
pub(crate) struct Cuts {
    start: Moment,
    number: u32,
    /// Whether a call has failed.
    has_hit: bool,
    /// Whether a cut must interrupt at least one call in the end. Not in virtual time, where a
    /// store may respond immediately. Not if the client resends interrupted requests, because then
    /// no error is visible.
    must_hit: bool,
}

impl Cuts {
    pub(crate) fn of<F: Fixture>(fixture: &F, client: &F::Backend) -> Self {
        Self {
            start: Moment::now(),
            number: 0,
            has_hit: false,
            must_hit: !is_paused(fixture) && !client.capabilities().resends,
        }
    }

    /// Records how many calls the last cut made fail.
    pub(crate) fn hit(&mut self, failed: usize) {
        self.has_hit |= failed > 0;
    }

    /// Whether any cut has made a call fail.
    pub(crate) const fn has_hit(&self) -> bool {
        self.has_hit
    }

    /// How long to wait for the next cut after the calls have started. `hits` has the number of
    /// calls of each kind with an unknown outcome. `None` if they are enough, or if there was
    /// enough time: a store may know the outcome of each call.
    pub(crate) fn next(&mut self, hits: &[usize]) -> Option<Duration> {
        let elapsed = self.start.elapsed();
        let is_over = if !self.must_hit {
            self.number == 4
        } else if self.has_hit || hits.iter().any(|hits| *hits > 0) {
            elapsed > BOUND || hits.iter().all(|hits| *hits >= ENOUGH)
        } else {
            // On a busy machine one cut in thirty hits, because the client mostly waits for a core
            // and then notices the cut before it sends. So this takes what time the case has.
            assert!(
                elapsed < case_timeout() * 3 / 4,
                "no call was in progress when connections were cut"
            );
            false
        };
        if is_over {
            return None;
        }
        self.number += 1;
        Some(MILLISECOND * (1 + self.number % 4))
    }
}

/// Runs `life` in many tasks, again and again with a new key. A task ends when `life` returns
/// `Some`, or when `cut` is over: cutting the connections of a cluster can take long. `cut` starts
/// after `pause`.
///
/// Returns what `life` returned.
pub(crate) async fn cut_off<F, T, Fut>(
    fixture: &F,
    pause: Duration,
    cut: impl Future<Output = ()>,
    life: impl Fn(LockKey) -> Fut + Clone + Send + 'static,
) -> Vec<T>
where
    F: Fixture,
    T: Send + 'static,
    Fut: Future<Output = Option<T>> + Send + 'static,
{
    let (is_over, mut tasks) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    let times = if is_paused(fixture) {
        TIMES
    } else {
        usize::MAX
    };
    for _ in 0..TASKS {
        let (is_over, life) = (Arc::clone(&is_over), life.clone());
        let (prefix, first) = (fixture.prefix().to_owned(), key(fixture, "k"));
        tasks.spawn(async move {
            for time in 0..times {
                let key = LockKey::with_prefix(&prefix, format!("{}{time}", first.name()));
                let came_to = life(key.expect("a valid key")).await;
                if came_to.is_some() || is_over.load(Ordering::SeqCst) {
                    return came_to;
                }
                // The calls may never wait, and the cut needs a thread too.
                yield_now().await;
            }
            None
        });
    }
    sleep(pause).await;
    cut.await;
    is_over.store(true, Ordering::SeqCst);
    tasks.join_all().await.into_iter().flatten().collect()
}

/// A call that failed.
pub(crate) struct FailedCall {
    /// `Acquire` for an attempt, `Release` for the release of what it was granted.
    pub(crate) op: Op,
    pub(crate) key: LockKey,
    pub(crate) owner: Owner,
    pub(crate) error: BackendError,
}

/// Takes `key`, which is free, and releases it. Returns the call that failed, if one did.
pub(crate) async fn acquire_and_release(
    client: Arc<impl LockBackend>,
    key: LockKey,
) -> Option<FailedCall> {
    let owner = owner();
    let request = AcquireRequest::new(&key, &owner, HOLD);
    let (op, error) = match client.try_acquire(request).await {
        Ok(Attempt::Granted(_)) => (Op::Release, client.release(&key, &owner).await.err()?),
        Ok(Attempt::Busy(busy)) => panic!("{key} is free and was reported as busy: {busy:?}"),
        Err(error) => (Op::Acquire, error),
    };
    Some(FailedCall {
        op,
        key,
        owner,
        error,
    })
}

/// Waits until the store responds to `client` again.
pub(crate) async fn connected<F: Fixture>(fixture: &F, client: &F::Backend) {
    let key = key(fixture, "k");
    let is_answered = async || client.inspect(&key).await.is_ok();
    eventually("the client is connected again", is_answered).await;
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn cuts(must_hit: bool) -> Cuts {
        Cuts {
            start: Moment::now(),
            number: 0,
            has_hit: false,
            must_hit,
        }
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "no call was in progress when connections were cut")]
    async fn cuts_that_interrupt_no_call_fail_the_case() {
        let mut cuts = cuts(true);
        while cuts.next(&[0, 0]).is_some() {
            advance(BOUND / 4).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cuts_go_on_until_one_interrupts_a_call() {
        let mut cuts = cuts(true);
        for _ in 0..300 {
            assert!(cuts.next(&[0]).is_some());
            advance(BOUND / 40).await;
        }
        cuts.hit(1);
        assert!(cuts.next(&[1]).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_may_know_the_outcome_of_each_call() {
        let mut cuts = cuts(true);
        while cuts.next(&[0]).is_some() {
            cuts.hit(1);
            advance(BOUND / 4).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cutting_ends_after_enough_interrupted_calls_or_four_cuts() {
        let mut must = cuts(true);
        assert!(must.next(&[ENOUGH, ENOUGH - 1]).is_some());
        assert!(must.next(&[ENOUGH, ENOUGH]).is_none());
        let mut may = cuts(false);
        assert!((0..4).all(|_| may.next(&[0]).is_some()) && may.next(&[0]).is_none());
    }
}
