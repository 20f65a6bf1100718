//! What callers see of a store's recovery pause.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::{DistributedLock, LockError, RetryPolicy};
use lock_testkit::Op;
use tokio::time::sleep;

use crate::common::*;
use store::Pausing;

mod quorum;
mod reclaim;
mod store;

/// How long a new server waits for the reports of holders.
const BRIEF: Duration = Duration::from_secs(2);

/// A pause that is longer than the default wait.
const LONG: Duration = Duration::from_secs(45);

#[track_caller]
fn assert_about(actual: Duration, expected: Duration) {
    assert!(is_about(actual, expected), "{actual:?}, not {expected:?}");
}

/// Acquires the lock, and releases it after a millisecond.
async fn hold_briefly(lock: DistributedLock) -> Result<(), LockError> {
    let guard = lock.acquire().await?;
    sleep(MS).await;
    guard.release().await
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_follows_a_brief_wait_with_a_new_owner_and_a_full_ttl() {
    let mut store = Pausing::until([BRIEF]);
    store.inner = store.inner.with_resends();
    let lock = store.locks().lock("k").with_ttl(SECOND);
    let (guard, took) = timed(lock.try_acquire()).await;
    assert!(guard.as_ref().unwrap().remaining() > 900 * MS);
    assert_about(took, BRIEF);
    let paused = store.paused_owners();
    assert!(paused.len() == 1 && paused[0] != store.inner.entries()["k"].owner);
    assert_eq!(count(&store.inner, Op::Release), 0);
}

#[tokio::test(start_paused = true)]
async fn the_text_of_a_pause_is_its_whole_report() {
    let lock = Pausing::until([LONG]).locks().lock("k");
    let error = lock.try_acquire().await.unwrap_err();
    assert!(error.pause_left().is_some());
    assert!(std::error::Error::source(&error).is_none(), "{error:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_brief_wait_is_no_error_with_any_policy() {
    for retry in [
        RetryPolicy::never(),
        RetryPolicy::default().give_up_after(Duration::ZERO),
        RetryPolicy::default().give_up_after(MS),
        RetryPolicy::every(MS).max_retries(1),
    ] {
        let new_locks = || {
            let mut store = Pausing::until([BRIEF, BRIEF + 500 * MS]);
            store.latency = 100 * MS;
            store.locks()
        };
        let lock = new_locks().lock("k").with_retry(retry);
        drop(lock.acquire().await.unwrap());
        let set = new_locks().all(["a", "b", "c"]).with_retry(retry);
        drop(set.acquire().await.unwrap());
        let any = new_locks().any(["a", "b"]).with_retry(retry);
        drop(any.acquire().await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn of_concurrent_tries_in_a_brief_wait_one_is_granted_and_the_others_are_busy() {
    let lock = Pausing::until([BRIEF]).locks().lock("k");
    let results = join_all((0..5).map(|_| lock.try_acquire())).await;
    let errors = Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()));
    assert_eq!(errors.len(), 4);
    assert!(errors.iter().all(|error| error.is_busy()), "{errors:?}");
}

#[tokio::test(start_paused = true)]
async fn queued_waiters_with_a_short_limit_survive_a_brief_wait() {
    let lock = Pausing::until([BRIEF]).locks().lock("k");
    let lock = lock.with_wait(100 * MS);
    for result in join_all((0..5).map(|_| hold_briefly(lock.clone()))).await {
        result.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_fails_if_a_brief_wait_turns_into_a_pause() {
    let lock = Pausing::until([BRIEF, LONG]).locks().lock("k");
    let (result, took) = timed(lock.try_acquire()).await;
    let error = result.unwrap_err();
    assert_about(took, BRIEF);
    assert_eq!(error.pause_left(), Some(LONG - took));
    assert!(error.is_retryable() && !error.is_busy());
    assert!(error.to_string().contains("recovery_pause"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_is_busy_only_if_the_holders_leave_no_room() {
    let store = Pausing::until([]);
    let others = store.locks();
    let _guards = [
        others.lock("writer").acquire().await.unwrap(),
        others.lock("reader").shared().acquire().await.unwrap(),
        others.lock("half").permits(2).acquire().await.unwrap(),
        others.lock("full").permits(2).acquire().await.unwrap(),
        others.lock("full").permits(2).acquire().await.unwrap(),
    ];
    store.pause_for(LONG);
    let locks = store.locks();
    for (lock, is_busy) in [
        (locks.lock("free"), false),
        (locks.lock("writer"), true),
        (locks.lock("writer").shared(), true),
        (locks.lock("reader"), true),
        (locks.lock("reader").shared(), false),
        (locks.lock("half").permits(2), false),
        (locks.lock("full").permits(2), true),
        (locks.lock("full").permits(3), true),
    ] {
        let tried = lock.try_acquire().await.unwrap_err();
        let wait = async |limit| lock.clone().with_wait(limit).acquire().await.unwrap_err();
        for error in [tried, wait(Duration::ZERO).await, wait(100 * MS).await] {
            assert_eq!(error.is_busy(), is_busy, "{error}");
            assert_eq!(error.pause_left().is_none(), is_busy, "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_sleep_until_the_end_of_a_growing_pause_and_keep_their_order() {
    let store = Pausing::until([BRIEF, LONG, 2 * LONG]);
    let lock = store.locks().lock("k");
    let results = join_all((0..5).map(|_| timed(hold_briefly(lock.clone())))).await;
    for (result, took) in &results {
        result.as_ref().unwrap();
        assert_about(*took, 2 * LONG);
    }
    assert!(results.is_sorted_by_key(|(_, took)| *took));
    assert_eq!(store.paused_owners().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_pause_uses_up_the_retries_of_each_waiter() {
    let retry = RetryPolicy::every(100 * MS).max_retries(3);
    for (ends, brief, is_held) in [
        (vec![LONG], Duration::ZERO, false),
        (vec![LONG], Duration::ZERO, true),
        (vec![BRIEF, LONG], BRIEF, false),
    ] {
        let store = Pausing::until(ends);
        if is_held {
            store.inner.steal("k", HOUR);
        }
        let lock = store.locks().lock("k").with_retry(retry);
        let results = join_all((0..5).map(|_| timed(hold_briefly(lock.clone())))).await;
        for (result, took) in results {
            let error = result.unwrap_err();
            assert!(error.pause_left().is_some() || is_held, "{error}");
            assert!(took >= brief && took < brief + SECOND, "{took:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_with_enough_retries_get_the_lock_after_the_pause() {
    let retry = RetryPolicy::every(SECOND).max_retries(50).wait_forever();
    let lock = Pausing::until([LONG]).locks().lock("k").with_retry(retry);
    for (result, took) in join_all((0..5).map(|_| timed(hold_briefly(lock.clone())))).await {
        result.unwrap();
        assert_about(took, LONG);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_retry_is_not_lost_to_a_pause_that_grows() {
    let retry = RetryPolicy::every(2 * LONG).max_retries(1);
    let store = Pausing::until([LONG, LONG + 100 * MS]);
    let (result, took) = timed(hold_briefly(store.locks().lock("k").with_retry(retry))).await;
    result.unwrap();
    assert_about(took, LONG + 100 * MS);
}

#[tokio::test(start_paused = true)]
async fn the_default_wait_lasts_30_seconds_without_the_pause() {
    let new_locks = || {
        let store = Pausing::until([LONG]);
        store.inner.steal("a", HOUR);
        store.inner.steal("b", HOUR);
        store.locks()
    };
    let lock = new_locks().lock("a");
    let mut results = join_all([(); 2].map(|()| timed(hold_briefly(lock.clone())))).await;
    results.push(timed(async { new_locks().all(["0", "a"]).acquire().await.map(drop) }).await);
    for (result, took) in results {
        assert!(result.unwrap_err().is_busy());
        assert_about(took, LONG + 30 * SECOND);
    }
    let (result, took) = timed(new_locks().any(["a", "b"]).acquire()).await;
    assert!(result.unwrap_err().is_busy());
    assert_about(took, LONG + 30 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn an_explicit_limit_grows_by_at_most_the_brief_wait() {
    for (ends, limit, expected) in [
        (vec![LONG], 30 * SECOND, 30 * SECOND),
        (vec![BRIEF, LONG], 5 * SECOND, 5 * SECOND + BRIEF),
    ] {
        let lock = Pausing::until(ends).locks().lock("k").with_wait(limit);
        for (result, took) in join_all([(); 2].map(|()| timed(hold_briefly(lock.clone())))).await {
            assert!(result.unwrap_err().pause_left().is_some());
            assert_about(took, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn limited_calls_end_even_if_the_pauses_do_not() {
    for length in [10 * MS, SECOND, BRIEF, LONG] {
        let lock = Pausing::endless(length).locks().lock("k");
        let (result, took) = timed(lock.try_acquire()).await;
        assert!(result.is_err() && took <= 3 * SECOND + SLACK, "{took:?}");

        for retry in [
            RetryPolicy::default(),
            RetryPolicy::default().max_retries(2),
        ] {
            let store = Pausing::endless(length);
            let lock = store.locks().lock("k").with_retry(retry);
            let calls = join_all([(); 2].map(|()| hold_briefly(lock.clone())));
            let (results, took) = timed(calls).await;
            assert!(results.iter().all(Result::is_err));
            assert!(took < 40 * SECOND + 10 * length, "{length:?}: {took:?}");
            assert!(store.paused_owners().len() < 1000);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_sleep() {
    let locks = Pausing::until([BRIEF]).locks();
    let lock = locks.lock("k");
    let shutdown = async {
        sleep(MS).await;
        locks.shutdown().await
    };
    let calls = async { tokio::join!(lock.try_acquire(), lock.acquire(), shutdown) };
    let ((tried, waited, _), took) = timed(calls).await;
    assert_matches!(tried, Err(LockError::Closed { .. }));
    assert_matches!(waited, Err(LockError::Closed { .. }));
    assert!(took < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_leads_after_any_number_of_pauses() {
    let store = Pausing::until((1..=20).map(|count| count * LONG));
    let mut candidate = store.locks().election("k").spawn();
    let (term, took) = timed(candidate.next_term()).await;
    assert!(term.is_some());
    assert_about(took, 20 * LONG);
}

#[cfg(feature = "calendar")]
#[tokio::test(start_paused = true)]
async fn a_pause_uses_up_neither_the_wait_nor_the_start_of_a_job() {
    use lock_core::{Per, Period};

    for waits_for_backoff in [false, true] {
        let period = Period::now(Per::Day).unwrap();
        let lock = Pausing::until([LONG]).locks().lock("k");
        let job = lock.once_in(period).with_max_starts(1);
        assert!(job.try_acquire().await.unwrap_err().pause_left().is_some());
        let guard = match waits_for_backoff {
            true => match lock_core::__cli::acquire_after_backoff(&job, true)
                .await
                .unwrap()
            {
                lock_core::__cli::AfterBackoff::Started(guard) => Some(*guard),
                other => panic!("{other:?}"),
            },
            false => job.acquire().await.unwrap(),
        };
        guard.unwrap().done().await.unwrap();
    }
}

#[cfg(feature = "calendar")]
#[tokio::test(start_paused = true)]
async fn a_repeated_job_runs_after_the_pause() {
    use lock_core::{Moment, Per, Period, PeriodGuard};

    sleep(Period::now(Per::Day).unwrap().remaining() + HOUR).await;
    let start = Moment::now();
    let lock = Pausing::until([LONG]).locks().lock("k");
    let mut starts = Vec::new();
    let body = async |_: &PeriodGuard| {
        starts.push(start.elapsed());
        Ok::<_, LockError>(())
    };
    let job = lock.once_per(Per::Day);
    job.repeat(sleep(HOUR), body).await.unwrap();
    assert_matches!(starts[..], [at] if at >= LONG, "{starts:?}");
}

#[cfg(feature = "calendar")]
#[tokio::test(start_paused = true)]
async fn a_success_from_an_outage_is_recorded_during_the_pause() {
    use lock_core::{BackendError, JobState, Per, Period, PeriodGuard};
    use lock_testkit::Effect;

    const OPS: [Op; 4] = [Op::Acquire, Op::Renew, Op::Release, Op::Inspect];
    sleep(Period::now(Per::Day).unwrap().remaining() + HOUR).await;
    let store = Pausing::until([]);
    let body = async |_: &PeriodGuard| {
        for op in OPS {
            let down = Effect::FailBefore(BackendError::transient("down"));
            store.inner.on(op).always(down);
        }
        Ok::<_, LockError>(())
    };
    let restart = async {
        // The job's lock expires, so the run cannot record its success.
        sleep(LONG).await;
        for op in OPS {
            store.inner.on(op).clear();
        }
        store.pause_for(LONG);
        sleep(LONG / 2).await;
        store.locks().lock("k").job_runs().await.unwrap()
    };
    let job = store.locks().lock("k").once_per(Per::Day);
    let (repeated, runs) = tokio::join!(job.repeat(sleep(HOUR), body), restart);
    repeated.unwrap();
    let states = Vec::from_iter(runs.iter().map(|run| run.state));
    assert_eq!(states, [JobState::Done]);
}
