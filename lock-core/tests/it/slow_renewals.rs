//! A renewal has one time limit, which is as long as its lease can afford.

use std::assert_matches;

use lock_core::LockError;
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::sleep;

use crate::common::*;

/// Waits until the first renewal is sent.
async fn until_renewal(backend: &Scripted) {
    while count(backend, Op::Renew) == 0 {
        sleep(10 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_within_three_tenths_of_the_ttl_counts_from_the_first_renewal_on() {
    for (ttl, latency) in [(3_000, 700), (5_000, 1_100), (30_000, 8_900)] {
        let (backend, ttl) = (Scripted::honest(), ttl * MS);
        let guard = lock(&backend).with_ttl(ttl).acquire().await.unwrap();
        backend
            .on(Op::Renew)
            .always(Effect::DelayBefore(latency * MS));
        sleep(10 * ttl).await;
        assert!(guard.is_held(), "ttl {ttl:?}: {:?}", guard.check());
        assert!(count(&backend, Op::Renew) <= 32, "ttl {ttl:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_times_out_is_repeated_at_once_and_a_third_one_fits() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    backend
        .on(Op::Renew)
        .next(Effect::HangBefore)
        .next(Effect::HangBefore);
    sleep(TTL).await;
    let sent = times(&backend, Op::Renew);
    assert!(is_about(sent[1] - sent[0], 9 * SECOND), "{sent:?}");
    assert!(is_about(sent[2] - sent[1], 9 * SECOND), "{sent:?}");
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn updates_that_keep_failing_do_not_starve_the_renewal() {
    for (latency, pause) in [(2_500, 0), (2_500, 100), (5_000, 0), (8_000, 1_000)] {
        let backend = Scripted::honest();
        let guard = lock(&backend).acquire().await.unwrap();
        backend
            .on(Op::Renew)
            .always(Effect::DelayAfter(latency * MS));
        for _ in 0..60 {
            let error = guard.renew_for(TTL).await.unwrap_err();
            assert!(error.is_retryable(), "{latency} ms: {error}");
            sleep(pause * MS).await;
        }
        assert!(guard.is_held(), "{latency} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_is_due_blocks_no_update_of_a_capped_lease() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    backend.on(Op::Renew).next(Effect::HangBefore);
    // The renewal falls due while this shortening has no answer.
    let error = guard.renew_for(4 * SECOND).await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    soon("the update", guard.renew_for(SECOND)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_renewed_again_after_a_shortening_that_was_refused() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    backend.on(Op::Renew).always(Effect::FailBefore(refused()));
    guard.renew_for(4 * SECOND).await.unwrap_err();
    backend.on(Op::Renew).clear();
    sleep(TTL).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn keeping_waits_for_a_slow_renewal_that_would_undo_it() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    backend
        .on(Op::Renew)
        .next(Effect::DelayBeforeDetached(8 * SECOND));
    until_renewal(&backend).await;
    guard.keep_for(20 * SECOND).await.unwrap();
    sleep(10 * SECOND).await;
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn a_renewal_without_an_answer_allows_no_ticket_and_no_handoff() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let guard = lock.acquire().await.unwrap();
    let waiting = waiters(&lock, 1).await.remove(0);
    backend.on(Op::Renew).next(Effect::DelayAfter(8 * SECOND));
    until_renewal(&backend).await;
    let guard = guard.into_ticket().await.map(drop).unwrap_err().0;
    guard.release().await.unwrap();
    assert!(waiting.await.unwrap().unwrap().is_held());
    assert_eq!(
        count(&backend, Op::Acquire),
        2,
        "the waiter has asked the store"
    );
}

#[tokio::test(start_paused = true)]
async fn a_shortening_behind_a_renewal_has_a_whole_timeout() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    backend.on(Op::Renew).always(Effect::DelayAfter(1_200 * MS));
    until_renewal(&backend).await;
    let (_, took) = timed(guard.renew_for(20 * SECOND)).await;
    assert!(took <= OP + SLACK, "{took:?}");
    sleep(2 * TTL).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn an_extension_that_is_no_longer_polled_stops_no_renewal() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    backend.on(Op::Renew).next(Effect::DelayAfter(MS));
    let mut extension = Box::pin(guard.extend(SECOND));
    poll_once(&mut extension).await;
    sleep(2 * TTL).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn small_extensions_do_not_postpone_the_renewal() {
    let guard = lock(&Scripted::honest()).acquire().await.unwrap();
    for _ in 0..100 {
        sleep(SECOND).await;
        guard.extend(10 * MS).await.unwrap();
        assert!(guard.remaining() > 19 * SECOND, "{:?}", guard.remaining());
    }
}

#[tokio::test(start_paused = true)]
async fn renewals_that_take_a_whole_interval_do_not_starve_an_update() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_renewal(lock_core::RenewalPolicy::per_ttl(100));
    let guard = lock.acquire().await.unwrap();
    backend.on(Op::Renew).always(Effect::DelayAfter(500 * MS));
    for _ in 0..10 {
        sleep(1_234 * MS).await;
        guard.extend(SECOND).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_shortened_entry_outlasts_a_refused_renewal() {
    let backend = Scripted::honest();
    let guard = lock(&backend)
        .with_ttl(600 * SECOND)
        .acquire()
        .await
        .unwrap();
    guard.renew_for(5 * SECOND).await.unwrap();
    backend.on(Op::Renew).next(Effect::FailBefore(refused()));
    sleep(10 * SECOND).await;
    guard.check().unwrap();
}
