//! Releasing a lock: the answers, and what happens without one.

use std::time::Duration;

use super::held;
use crate::common::*;
use lock_core::{BackendError, Capabilities, LockError, LossReason, MAX_TTL, RenewalPolicy};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::time::sleep;

// Answers

#[tokio::test(start_paused = true)]
async fn release_reports_the_state_of_the_lock() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let released = held(&backend).await.release().await;
    released.unwrap();
    assert!(is_free(&backend));

    let guard = held(&backend).await;
    backend.evict("k");
    assert_eq!(loss_of(guard.release().await), LossReason::Absent);

    let guard = held(&backend).await;
    backend.steal("k", SECOND);
    assert_eq!(loss_of(guard.release().await), LossReason::Taken);
    assert!(!is_free(&backend), "the later holder is left alone");
    sleep(SECOND).await;
    assert_quiet(&backend, &leaks, MS).await;
    assert_eq!(backend.calls_of(Op::Release).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn release_after_a_loss_asks_the_store_only_if_necessary() {
    for (is_stolen, expected) in [(false, LossReason::Absent), (true, LossReason::Taken)] {
        let backend = Scripted::honest();
        let guard = held(&backend).await;
        backend.evict("k");
        if is_stolen {
            backend.steal("k", MAX_TTL);
        }
        guard.lost().await;
        assert_eq!(loss_of(guard.release().await), expected);
        assert!(backend.calls_of(Op::Release).is_empty(), "it is known");
    }
    // The store is asked if only the clock says that the lock is lost.
    let backend = Scripted::honest();
    let lock = lock(&backend).with_renewal(RenewalPolicy::never());
    let guard = lock.acquire().await.unwrap();
    assert_eq!(guard.lost().await, LossReason::Unconfirmed);
    assert!(!is_free(&backend), "the drift is not over");
    guard.release().await.unwrap();
    assert!(is_free(&backend));
    let guard = lock.acquire().await.unwrap();
    sleep(TTL).await;
    assert_eq!(loss_of(guard.release().await), LossReason::Absent);
}

#[tokio::test(start_paused = true)]
async fn a_resent_release_without_an_entry_counts_as_released() {
    let capabilities = Scripted::honest().with_capabilities(Capabilities::new().with_resends(true));
    let guard = held(&capabilities).await;
    capabilities.evict("k");
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stale_guard_does_not_affect_a_later_holder() {
    let backend = Scripted::honest();
    let lock = lock(&backend)
        .with_renewal(RenewalPolicy::never())
        .with_wait(HOUR);
    for by_drop in [false, true] {
        // Both guards come from the same `DistributedLock`.
        let stale = lock.acquire().await.unwrap();
        let later = lock.acquire().await.unwrap();
        assert!(!stale.is_held() && later.is_held());
        let before = backend.entries()["k"].clone();
        if by_drop {
            drop(stale);
            sleep(CLEAN).await;
        } else {
            assert_eq!(loss_of(stale.release().await), LossReason::Taken);
        }
        let after = backend.entries()["k"].clone();
        assert_eq!(after.owner, before.owner);
        assert!(after.remaining + CLEAN + SLACK > before.remaining);
        later.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_release_is_an_error_and_is_retried() {
    let effects = [
        (Effect::FailBefore(refused()), true),
        (Effect::FailBefore(BackendError::permanent("no")), true),
        (Effect::LoseReply(cut()), false),
        (Effect::FailBefore(cut()), false),
        (Effect::HangBefore, false),
        (Effect::HangAfter, false),
    ];
    for (effect, is_known) in effects {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let guard = held(&backend).await;
        backend.on(Op::Release).next(effect.clone());
        let (answer, took) = timed(guard.release()).await;
        match answer.unwrap_err() {
            LockError::Backend { .. } => assert!(is_known, "{effect:?}"),
            LockError::Unknown { .. } => assert!(!is_known, "{effect:?}"),
            other => panic!("{effect:?}: {other:?}"),
        }
        assert!(took < OP + SLACK, "{effect:?}: {took:?}");
        assert_quiet(&backend, &leaks, 200 * MS).await;
        assert_eq!(backend.calls_of(Op::Release).len(), 2, "{effect:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_release_is_retried_until_the_entry_expires() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let guard = held(&backend).await;
    backend
        .on(Op::Release)
        .always(Effect::FailBefore(refused()));
    guard.release().await.unwrap_err();
    // A request without an answer may have been applied one operation timeout later.
    leaks.assert_none(TTL + OP + SECOND).await;
    assert!(is_free(&backend));
    let releases = times(&backend, Op::Release);
    assert!((4..=10).contains(&releases.len()), "{releases:?}");

    // When it succeeds, the lock is free.
    let guard = held(&backend).await;
    guard.release().await.unwrap_err();
    sleep(5 * SECOND).await;
    assert!(!is_free(&backend));
    backend.on(Op::Release).clear();
    sleep(5 * SECOND).await;
    assert!(is_free(&backend));
}

/// Checks that the entry is released when the store works again, `failing` after the loss.
async fn assert_released_at_last(backend: &Scripted, failing: Duration) {
    backend
        .on(Op::Release)
        .always(Effect::FailBefore(refused()));
    sleep(failing).await;
    assert!(!is_free(backend), "the entry lasts that long");
    backend.on(Op::Release).clear();
    sleep(CLEAN + TTL / 4).await;
    assert!(is_free(backend), "given up before the entry had ended");
    assert!(backend.calls_of(Op::Release).last().unwrap().at.elapsed() < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn a_release_is_retried_as_long_as_the_entry_may_exist() {
    // Renewals that are applied without an answer make the entry last longer than the guard.
    let backend = Scripted::honest();
    let guard = held(&backend).await;
    backend.on(Op::Renew).always(Effect::LoseReply(cut()));
    backend
        .on(Op::Release)
        .always(Effect::FailBefore(refused()));
    assert_eq!(guard.lost().await, LossReason::Unconfirmed);
    drop(guard);
    backend.on(Op::Renew).clear();
    assert_released_at_last(&backend, TTL / 3).await;

    // A request to shorten that never arrived leaves the entry as it was.
    let backend = Scripted::honest();
    let guard = held(&backend).await;
    backend.on(Op::Renew).next(Effect::HangBefore);
    guard.renew_for(20 * MS).await.unwrap_err();
    drop(guard);
    assert_released_at_last(&backend, TTL / 3).await;
}

#[tokio::test(start_paused = true)]
async fn failed_releases_are_limited_in_number() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let day = Duration::from_secs(24 * 3600);
    let lock = locks(&backend).lock("k").with_ttl(day).with_wait(day / 8);
    backend.on(Op::Acquire).always(Effect::HangBefore);
    backend.on(Op::Release).always(Effect::HangBefore);
    lock.acquire().await.unwrap_err();
    assert!(leaks.extra() < 1200, "{} tasks", leaks.extra());
}

/// Otherwise the last ones would time out before the store reached them.
#[tokio::test(start_paused = true)]
async fn background_releases_in_flight_are_limited() {
    let backend = Scripted::honest();
    let (locks, leaks) = (locks(&backend), LeakCheck::start());
    let mut guards = Vec::new();
    for n in 0..2000 {
        guards.push(locks.lock(n.to_string()).acquire().await.unwrap());
    }
    let wait = Effect::DelayBefore(100 * MS);
    backend.on(Op::Release).always(wait);
    drop(guards);
    sleep(50 * MS).await;
    let under_way = backend.calls_of(Op::Release).len();
    assert!((100..1000).contains(&under_way), "{under_way}");
    leaks.assert_none(CLEAN).await;
    assert!(is_free(&backend));
    assert_eq!(backend.calls_of(Op::Release).len(), 2000);
}

#[tokio::test(start_paused = true)]
async fn a_silent_part_of_the_store_does_not_block_other_releases() {
    let backend = Scripted::honest();
    let (locks, mut guards) = (locks(&backend), Vec::new());
    for n in 0..1500 {
        // The keys on the silent part come first, or between the others.
        let is_silent = n < 1100 || n % 4 != 0;
        let name = format!("{n}:{is_silent}");
        guards.push(locks.lock(&name).acquire().await.unwrap());
        if is_silent {
            let release = backend.on(Op::Release).of(&name);
            release.always(Effect::HangBefore);
        }
    }
    drop(guards);
    sleep(OP * 3 / 4).await;
    let held = backend.entries();
    assert!(held.keys().all(|name| name.ends_with("true")));
    assert_eq!(held.len(), 1400);
}

#[tokio::test(start_paused = true)]
async fn a_release_does_not_wait_for_a_renewal_in_flight() {
    let backend = Scripted::honest();
    let guard = held(&backend).await;
    backend.on(Op::Renew).always(Effect::Ask);
    let renewal = backend.next_call().await;
    let (answer, took) = timed(guard.release()).await;
    answer.unwrap();
    assert!(took < SLACK, "{took:?}");
    renewal.reply_honestly().await;
    sleep(HOUR).await;
    assert!(is_free(&backend), "nothing comes back");
    assert_eq!(backend.calls_of(Op::Renew).len(), 1);
}
