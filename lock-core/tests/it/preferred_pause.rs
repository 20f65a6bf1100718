//! A store slows down the waiters that have default options.

use std::time::Duration;

use lock_core::{Capabilities, DistributedLock, RetryPolicy};
use lock_testkit::{Op, Scripted};

use crate::common::*;

/// The pauses between the attempts of three tasks that wait for five minutes.
async fn pauses(wakeups: bool, set: fn(DistributedLock) -> DistributedLock) -> Vec<Duration> {
    let slow = Capabilities::new().with_pause(Some(SECOND));
    let backend = Scripted::honest().with_capabilities(slow.with_wakeups(wakeups));
    backend.steal("k", HOUR);
    let lock = set(lock(&backend)).with_wait(300 * SECOND);
    let (one, two, three) = tokio::join!(lock.acquire(), lock.acquire(), lock.acquire());
    assert!([one, two, three].iter().all(Result::is_err));
    let at = times(&backend, Op::Acquire);
    let pauses = at.windows(2).map(|pair| pair[1] - pair[0]);
    // The attempt after a subscription follows at once.
    pauses.filter(|pause| !pause.is_zero()).collect()
}

#[tokio::test(start_paused = true)]
async fn the_pause_of_the_store_grows_to_a_sixth_of_the_ttl() {
    for wakeups in [false, true] {
        let pauses = pauses(wakeups, |lock| lock).await;
        let is_about =
            |pause: &Duration, most: Duration| (most * 3 / 4..most + SLACK).contains(pause);
        assert!(is_about(&pauses[0], SECOND), "{pauses:?}");
        let late = &pauses[20..60];
        assert!(late.iter().all(|it| is_about(it, TTL / 6)), "{pauses:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_policy_or_a_recheck_of_the_caller_stays() {
    let policy = pauses(false, |lock| lock.with_retry(RetryPolicy::every(500 * MS))).await;
    let recheck = pauses(true, |lock| {
        lock.with_options(lock_core::LockOptions::default().with_recheck(500 * MS))
    });
    for pauses in [policy, recheck.await] {
        assert!(pauses.len() > 500 && pauses.iter().all(|pause| *pause < 500 * MS + SLACK));
    }
}
