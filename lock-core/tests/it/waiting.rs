//! Waiting for a lock: when the next attempt is sent, what ends the wait, and that every waiter is
//! served.

use std::assert_matches;
use std::time::Duration;

use crate::common::*;
use lock_core::{
    BackendError, Busy, Capabilities, Holder, LockError, LockGuard, Locks, RetryPolicy,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted, stall};
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::{sleep, timeout};

/// A backend without wake-ups whose lock is held for an hour.
fn without_wakeups() -> Scripted {
    let backend = Scripted::honest().with_wakeups(false);
    backend.steal("k", HOUR);
    backend
}

/// A backend with wake-ups whose lock is held for an hour.
fn with_wakeups() -> Scripted {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    backend
}

/// The times between attempts.
fn gaps(backend: &Scripted) -> Vec<Duration> {
    let at = times(backend, Op::Acquire);
    at.windows(2).map(|pair| pair[1] - pair[0]).collect()
}

async fn timed_out(backend: &Scripted, policy: RetryPolicy) -> Duration {
    let (answer, took) = timed(lock(backend).with_retry(policy).acquire()).await;
    assert_matches!(answer, Err(LockError::TimedOut { .. }));
    took
}

fn waiter(backend: &Scripted) -> JoinHandle<Result<LockGuard, LockError>> {
    let lock = lock(backend);
    spawn(async move { lock.acquire().await })
}

/// Answers every attempt with `busy`.
fn answer_always(backend: &Scripted, busy: Busy) -> AbortHandle {
    backend.on(Op::Acquire).always(Effect::Ask);
    let backend = backend.clone();
    let answering = async move {
        loop {
            backend.next_call().await.reply_busy(busy.clone());
        }
    };
    spawn(answering).abort_handle()
}

// The retry policy

#[tokio::test(start_paused = true)]
async fn a_wait_of_zero_is_one_attempt_and_no_subscription() {
    let one_attempt = [
        RetryPolicy::never(),
        RetryPolicy::never().wait_forever(),
        RetryPolicy::default().give_up_after(Duration::ZERO),
        RetryPolicy::every(MS).max_retries(0),
        RetryPolicy::backoff(MS, MS).max_retries(0).wait_forever(),
    ];
    for policy in one_attempt {
        let backend = with_wakeups();
        let took = timed_out(&backend, policy).await;
        assert!(took < SLACK, "{policy:?}: {took:?}");
        assert_eq!(backend.calls().len(), 1, "{policy:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_follow_the_delay_and_the_limit() {
    let backend = without_wakeups();
    let policy = RetryPolicy::every(100 * MS).max_retries(3);
    let took = timed_out(&backend, policy).await;
    let at = times(&backend, Op::Acquire);
    assert_eq!(at.len(), 4);
    for (n, at) in (0..).zip(&at) {
        assert!(is_about(*at, 100 * MS * n), "{at:?}");
    }
    assert!(is_about(took, 300 * MS), "it gives up with the last one");

    // The same with `with`.
    let backend = without_wakeups();
    let lock = lock(&backend).with_retry(policy);
    let answer = lock.with(async |_| Ok::<_, LockError>(())).await;
    assert!(answer.unwrap_err().is_busy());
    assert_eq!(backend.calls_of(Op::Acquire).len(), 4);
}

#[tokio::test(start_paused = true)]
async fn backoff_doubles_up_to_its_limit() {
    let backend = without_wakeups();
    let policy = RetryPolicy::backoff(10 * MS, 100 * MS).max_retries(50);
    timed_out(&backend, policy).await;
    let gaps = gaps(&backend);
    assert_eq!(gaps.len(), 50);
    let mut bound = 10 * MS;
    for gap in &gaps {
        assert!((MS..=bound + 20 * MS).contains(gap), "{gaps:?}");
        bound = (2 * bound).min(100 * MS);
    }
    let mean = gaps[10..].iter().sum::<Duration>() / 40;
    assert!((25 * MS..80 * MS).contains(&mean), "jitter: {mean:?}");
}

#[tokio::test(start_paused = true)]
async fn delays_last_at_least_a_millisecond() {
    let hasty = [
        RetryPolicy::every(Duration::ZERO),
        RetryPolicy::every(Duration::from_nanos(1)),
        RetryPolicy::every(Duration::ZERO).max_retries(u32::MAX),
        RetryPolicy::backoff(Duration::ZERO, Duration::ZERO),
        RetryPolicy::backoff(SECOND, Duration::ZERO).max_retries(u32::MAX),
    ];
    for policy in hasty {
        let backend = without_wakeups();
        let took = timed_out(&backend, policy.give_up_after(50 * MS)).await;
        assert!(is_about(took, 50 * MS), "{policy:?}: {took:?}");
        let gaps = gaps(&backend);
        assert!(gaps.iter().all(|gap| *gap >= MS), "{policy:?}: {gaps:?}");
        assert!(
            (10..=55).contains(&gaps.len()),
            "{policy:?}: {}",
            gaps.len()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn delays_end_with_the_wait() {
    let slow = [
        RetryPolicy::every(Duration::MAX),
        RetryPolicy::every(HOUR).max_retries(u32::MAX),
        RetryPolicy::backoff(Duration::MAX, Duration::MAX),
        RetryPolicy::backoff(HOUR, HOUR),
    ];
    for policy in slow {
        for backend in [without_wakeups(), with_wakeups()] {
            let took = timed_out(&backend, policy.give_up_after(300 * MS)).await;
            assert!(is_about(took, 300 * MS), "{policy:?}: {took:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_has_a_time_limit_by_default() {
    for backend in [without_wakeups(), with_wakeups()] {
        let took = timed_out(&backend, RetryPolicy::default()).await;
        assert!(is_about(took, 30 * SECOND), "{took:?}");
    }
    let backend = with_wakeups();
    backend.steal("k", 24 * HOUR);
    let endless = lock(&backend).with_retry(RetryPolicy::default().wait_forever());
    let options = lock_core::LockOptions::default()
        .with_retry(RetryPolicy::default().wait_forever())
        .with_recheck(HOUR);
    let endless = endless.with_options(options);
    assert!(timeout(23 * HOUR, endless.acquire()).await.is_err());
    assert_eq!(backend.subscriptions(), 0, "the caller's limit ends it");
    let (guard, took) = timed(endless.acquire()).await;
    assert!(guard.is_ok() && is_about(took, HOUR), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn wake_ups_do_not_use_up_retries() {
    let backend = with_wakeups();
    let lock = lock(&backend).with_retry(RetryPolicy::every(SECOND).max_retries(2));
    let waiter = spawn(async move { timed(lock.acquire()).await });
    for _ in 0..20 {
        sleep(50 * MS).await;
        backend.wake("k");
    }
    let (answer, took) = waiter.await.unwrap();
    assert!(answer.unwrap_err().is_busy());
    assert!(is_about(took, 2 * SECOND), "both delays are kept: {took:?}");
    // The first attempt, the one after subscribing, twenty after wake-ups, and two retries.
    let attempts = backend.calls_of(Op::Acquire).len();
    assert!((23..=24).contains(&attempts), "{attempts}");
}

#[tokio::test(start_paused = true)]
async fn an_attempt_after_the_expected_expiry_is_not_a_retry() {
    let backend = Scripted::honest();
    backend.steal("k", 300 * MS);
    let lock = lock(&backend).with_retry(RetryPolicy::every(HOUR).max_retries(1));
    let (answer, took) = timed(lock.acquire()).await;
    assert!(answer.is_ok() && is_about(took, 300 * MS), "{took:?}");
}

// Wake-ups

#[tokio::test(start_paused = true)]
async fn a_waiter_is_woken_by_the_release() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    let waiter = waiter(&backend);
    sleep(5 * SECOND).await;
    guard.release().await.unwrap();
    let (next, took) = timed(waiter).await;
    assert!(took < 50 * MS, "{took:?}");
    drop(next.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_tries_again_after_subscribing() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    backend
        .on(Op::Subscribe)
        .next(Effect::DelayBefore(500 * MS));
    let waiter = spawn({
        let lock = lock(&backend);
        async move { timed(lock.acquire()).await }
    });
    sleep(200 * MS).await;
    guard.release().await.unwrap();
    let (answer, took) = waiter.await.unwrap();
    assert!(is_about(took, 500 * MS), "no recheck was needed: {took:?}");
    drop(answer.unwrap());
    let order: Vec<_> = backend.calls().iter().map(|record| record.op).collect();
    let expected = [
        Op::Acquire,
        Op::Acquire,
        Op::Subscribe,
        Op::Release,
        Op::Acquire,
    ];
    assert_eq!(order[..5], expected);
}

#[tokio::test(start_paused = true)]
async fn a_lost_wakeup_costs_at_most_the_recheck_interval() {
    for recheck in [200 * MS, SECOND] {
        let backend = Scripted::honest();
        backend.lose_wakeups(true);
        let guard = lock(&backend).acquire().await.unwrap();
        let options = lock_core::LockOptions::default().with_recheck(recheck);
        let waiting = lock(&backend).with_options(options);
        let waiter = spawn(async move { waiting.acquire().await });
        sleep(5 * SECOND).await;
        guard.release().await.unwrap();
        let (next, took) = timed(waiter).await;
        assert!(took <= recheck + 50 * MS, "{recheck:?}: {took:?}");
        drop(next.unwrap().unwrap());
        let gaps = gaps(&backend);
        let rechecks = &gaps[2..gaps.len() - 1];
        let range = recheck * 3 / 4..=recheck + 50 * MS;
        assert!(rechecks.iter().all(|gap| range.contains(gap)), "{gaps:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_dies_is_noticed_when_its_entry_ends() {
    for wakeups in [true, false] {
        let backend = Scripted::honest().with_wakeups(wakeups);
        backend.steal("k", 7777 * MS);
        let (answer, took) = timed(lock(&backend).acquire()).await;
        assert!(answer.is_ok());
        assert!(
            (7777 * MS..7900 * MS).contains(&took),
            "wakeups {wakeups}: {took:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn rechecks_find_a_holder_without_an_expiry() {
    let backend = Scripted::honest();
    let answering = answer_always(&backend, Busy::new(Holder::new()));
    let took = timed_out(&backend, RetryPolicy::default().give_up_after(10 * SECOND)).await;
    assert!(is_about(took, 10 * SECOND), "{took:?}");
    let attempts = backend.calls_of(Op::Acquire).len();
    assert!((10..=16).contains(&attempts), "{attempts}");
    answering.abort();
}

#[tokio::test(start_paused = true)]
async fn a_wrong_expiry_causes_few_attempts() {
    for remaining in [Duration::ZERO, Duration::from_nanos(1), MS] {
        for wakeups in [true, false] {
            let backend = Scripted::honest().with_wakeups(wakeups);
            let holder = Holder::new().with_remaining(Some(remaining));
            let answering = answer_always(&backend, Busy::new(holder));
            timed_out(&backend, every(HOUR).give_up_after(10 * SECOND)).await;
            let attempts = backend.calls_of(Op::Acquire).len();
            assert!((10..=30).contains(&attempts), "{remaining:?}: {attempts}");
            answering.abort();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_store_can_shorten_the_recheck_interval() {
    for (recheck, range) in [(20 * MS, 40..=53), (Duration::ZERO, 300..=1010)] {
        for wakeups in [true, false] {
            let backend = Scripted::honest().with_wakeups(wakeups);
            let busy = Busy::new(Holder::new()).with_recheck(recheck);
            let answering = answer_always(&backend, busy);
            timed_out(&backend, every(HOUR).give_up_after(SECOND)).await;
            let attempts = backend.calls_of(Op::Acquire).len();
            assert!(range.contains(&attempts), "{recheck:?}: {attempts}");
            answering.abort();
        }
    }
}

#[tokio::test]
async fn many_wakeups_cause_few_attempts() {
    let backend = with_wakeups();
    let storm = spawn({
        let backend = backend.clone();
        async move {
            loop {
                backend.wake("k");
                tokio::task::yield_now().await;
            }
        }
    });
    let lock = lock(&backend).with_wait(100 * MS);
    let ((answer, took), stall) = stall::measure(Box::pin(timed(lock.acquire()))).await;
    storm.abort();
    assert!(answer.unwrap_err().is_busy());
    assert!((50 * MS..SECOND + stall).contains(&took), "{took:?}");
    let attempts = backend.calls_of(Op::Acquire).len();
    assert!(
        attempts as u128 <= took.as_millis() + 20,
        "{attempts} in {took:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn without_a_subscription_a_waiter_polls() {
    for effect in [
        Effect::FailBefore(refused()),
        Effect::FailBefore(BackendError::permanent("no channel")),
        Effect::HangBefore,
        Effect::HangAfter,
    ] {
        let backend = with_wakeups();
        backend.on(Op::Subscribe).always(effect.clone());
        let policy = RetryPolicy::every(100 * MS).give_up_after(5 * SECOND);
        timed_out(&backend, policy).await;
        assert_eq!(backend.calls_of(Op::Subscribe).len(), 1, "{effect:?}");
        assert_eq!(backend.subscriptions(), 0, "{effect:?}");
        let attempts = backend.calls_of(Op::Acquire).len();
        assert!((29..=51).contains(&attempts), "{effect:?}: {attempts}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscription_that_hangs_delays_no_poll_for_long_and_is_repeated() {
    let backend = with_wakeups();
    backend.on(Op::Subscribe).always(Effect::HangBefore);
    let policy = RetryPolicy::every(100 * MS).give_up_after(29 * SECOND);
    timed_out(&backend, policy).await;
    let seconds = |times: Vec<Duration>| times.iter().map(Duration::as_secs).collect::<Vec<_>>();
    assert!(gaps(&backend).iter().all(|gap| *gap < OP / 2));
    assert_eq!(seconds(times(&backend, Op::Subscribe)), [0, 7, 18]);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_without_wakeups_polls_at_the_pace_of_its_retry_policy() {
    let backend = Scripted::honest().with_capabilities(Capabilities::new());
    backend.steal("k", HOUR);
    let waiting = spawn(acquiring(&lock(&backend).with_retry(every(100 * MS))));
    sleep(950 * MS).await;
    backend.evict("k");
    let (guard, took) = timed(waiting).await;
    assert!(
        guard.unwrap().unwrap().is_held() && took <= 100 * MS,
        "{took:?}"
    );
    assert_eq!(backend.calls_of(Op::Acquire).len(), 11);
}

#[tokio::test(start_paused = true)]
async fn wakeups_do_not_shorten_the_delay_while_the_store_fails() {
    let backend = with_wakeups();
    backend
        .on(Op::Acquire)
        .next(Effect::Honest)
        .next(Effect::Honest)
        .always(Effect::FailBefore(refused()));
    let odd = Odd {
        restless: true,
        ..Odd::new(&backend)
    };
    let policy = RetryPolicy::every(100 * MS).give_up_after(SECOND);
    let error = Locks::new(odd).lock("k").with_retry(policy).acquire().await;
    assert_matches!(error, Err(LockError::Backend { .. }));
    let attempts = backend.calls_of(Op::Acquire).len();
    assert!((8..=13).contains(&attempts), "{attempts}");
}

// The end of the wait

#[tokio::test(start_paused = true)]
async fn the_last_answer_is_the_error() {
    let busy = |backend: &Scripted| _ = backend.steal("k", HOUR);
    let down = |backend: &Scripted, error: BackendError| {
        _ = backend.on(Op::Acquire).always(Effect::FailBefore(error));
    };
    let waiting = |backend: &Scripted| lock(backend).with_wait(SECOND);

    let backend = Scripted::honest();
    down(&backend, refused());
    let (answer, took) = timed(waiting(&backend).acquire()).await;
    let error = answer.unwrap_err();
    assert_matches!(
        error,
        LockError::Backend {
            transient: true,
            ..
        },
        "refused is not busy: {error:?}"
    );
    assert!(is_about(took, SECOND), "{took:?}");

    let backend = Scripted::honest();
    down(&backend, cut());
    let (answer, took) = timed(waiting(&backend).acquire()).await;
    assert_matches!(answer, Err(LockError::Unknown { .. }));
    assert!(is_about(took, SECOND), "{took:?}");

    let backend = Scripted::honest();
    busy(&backend);
    let lock = waiting(&backend);
    let waiter = spawn(async move { lock.acquire().await });
    sleep(100 * MS).await;
    down(&backend, refused());
    backend.wake("k");
    let error = waiter.await.unwrap().unwrap_err();
    assert_matches!(error, LockError::Backend { .. });

    let backend = Scripted::honest();
    busy(&backend);
    down(&backend, refused());
    let lock = waiting(&backend);
    let waiter = spawn(async move { lock.acquire().await });
    sleep(100 * MS).await;
    backend.on(Op::Acquire).clear();
    let error = waiter.await.unwrap().unwrap_err();
    assert_matches!(error, LockError::TimedOut { .. });
}

#[tokio::test(start_paused = true)]
async fn counted_retries_end_with_the_stores_error() {
    for error in [refused(), cut()] {
        let backend = Scripted::honest();
        backend.on(Op::Acquire).always(Effect::FailBefore(error));
        let lock = lock(&backend).with_retry(RetryPolicy::every(100 * MS).max_retries(2));
        let (answer, took) = timed(lock.acquire()).await;
        let error = answer.unwrap_err();
        assert!(error.is_retryable() && !error.is_busy(), "{error:?}");
        assert_eq!(backend.calls_of(Op::Acquire).len(), 3);
        assert!(is_about(took, 200 * MS), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_ends_the_wait_by_the_operation_timeout() {
    let backend = Scripted::honest();
    backend.on(Op::Acquire).always(Effect::HangBefore);
    let (answer, took) = timed(lock(&backend).with_wait(300 * MS).acquire()).await;
    assert_matches!(answer, Err(LockError::Unknown { .. }));
    assert!(is_about(took, OP), "{took:?}");
}

// Many waiters

/// Takes the lock, holds it for a millisecond, and releases it.
fn user(backend: &Scripted, policy: RetryPolicy) -> JoinHandle<Result<(), LockError>> {
    let lock = lock(backend).with_retry(policy);
    spawn(async move {
        let guard = lock.acquire().await?;
        sleep(MS).await;
        assert!(guard.is_held());
        guard.release().await.map(|_| ())
    })
}

async fn all_are_served(backend: &Scripted, waiters: usize) {
    let leaks = LeakCheck::start();
    let policy = RetryPolicy::default().wait_forever();
    let (_, took) = timed(async {
        let users: Vec<_> = (0..waiters).map(|_| user(backend, policy)).collect();
        for user in users {
            user.await.unwrap().unwrap();
        }
    })
    .await;
    assert!(took < 30 * SECOND, "{took:?}");
    assert_quiet(backend, &leaks, CLEAN).await;
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_without_wakeups() {
    let backend = Scripted::honest();
    backend.lose_wakeups(true);
    all_are_served(&backend, 1000).await;
    let backend = Scripted::honest().with_wakeups(false);
    all_are_served(&backend, 1000).await;
}

#[tokio::test(start_paused = true)]
async fn waiters_that_are_all_woken_are_all_served() {
    let backend = Scripted::honest();
    all_are_served(&backend, 300).await;
    let attempts = backend.calls_of(Op::Acquire).len();
    assert!(attempts <= 300 * 302, "one a wake-up: {attempts}");
}

#[tokio::test(start_paused = true)]
async fn a_thousand_waiters_time_out_in_time() {
    let backend = with_wakeups();
    let waiters: Vec<_> = (0..1000)
        .map(|_| {
            let lock = lock(&backend).with_wait(500 * MS);
            spawn(async move { timed(lock.acquire()).await })
        })
        .collect();
    for waiter in waiters {
        let (answer, took) = waiter.await.unwrap();
        assert_matches!(answer, Err(LockError::TimedOut { .. }));
        assert!(is_about(took, 500 * MS), "{took:?}");
    }
    assert_eq!(backend.subscriptions(), 0);
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_after_others_have_left() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let guard = lock(&backend).acquire().await.unwrap();
    let policy = RetryPolicy::default();
    let users: Vec<_> = (0..100).map(|_| user(&backend, policy)).collect();
    let impatient: Vec<_> = (0..50)
        .map(|_| user(&backend, policy.give_up_after(SECOND)))
        .collect();
    sleep(2 * SECOND).await;
    users.iter().step_by(2).for_each(JoinHandle::abort);
    guard.release().await.unwrap();
    for (n, user) in users.into_iter().enumerate() {
        match user.await {
            Ok(answer) => answer.unwrap(),
            Err(error) => assert!(error.is_cancelled() && n % 2 == 0),
        }
    }
    for user in impatient {
        assert!(user.await.unwrap().unwrap_err().is_busy());
    }
    assert_quiet(&backend, &leaks, CLEAN).await;
}

#[tokio::test(start_paused = true)]
async fn waiters_survive_an_outage_with_few_attempts() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    backend
        .on(Op::Acquire)
        .always(Effect::FailBefore(refused()));
    let policy = RetryPolicy::default();
    let users: Vec<_> = (0..100).map(|_| user(&backend, policy)).collect();
    sleep(10 * SECOND).await;
    let attempts = backend.calls_of(Op::Acquire).len();
    assert!(
        (1000..=4500).contains(&attempts),
        "{attempts} by 100 in 10 s"
    );
    backend.on(Op::Acquire).clear();
    for user in users {
        user.await.unwrap().unwrap();
    }
    assert_quiet(&backend, &leaks, CLEAN).await;
}
