//! Acquiring a lock: owners, late grants, unknown outcomes and time limits.

use std::assert_matches;
use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::common::*;
use lock_core::{
    BackendError, BackendErrorKind, LockBackend, LockError, LockOptions, Locks, MAX_TTL,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::time::{sleep, timeout};

// Owners

#[tokio::test(start_paused = true)]
async fn every_attempt_has_a_new_owner() {
    let backend = Scripted::honest().with_wakeups(false);
    backend.steal("k", SECOND);
    let lock = lock(&backend).with_retry(every(10 * MS)).with_label("me");
    backend
        .on(Op::Acquire)
        .next(Effect::FailBefore(refused()))
        .next(Effect::LoseReply(cut()));
    // Separate `Locks` act as separate processes. Within one, only one waiter would send attempts.
    let waiters: Vec<_> = (0..8)
        .map(|_| {
            let lock = crate::common::lock(&backend)
                .with_retry(every(10 * MS))
                .with_label("me");
            spawn(async move { lock.acquire().await?.release().await })
        })
        .collect();
    for waiter in waiters {
        waiter.await.unwrap().unwrap();
    }
    for _ in 0..8 {
        drop(lock.try_acquire().await);
    }
    let calls = backend.calls_of(Op::Acquire);
    assert!(calls.len() > 500, "{}", calls.len());
    let owners: HashSet<_> = owners(&calls)
        .iter()
        .map(|owner| owner.expose().to_owned())
        .collect();
    assert_eq!(owners.len(), calls.len());
    assert!(owners.iter().all(|owner| owner.len() >= 32));
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_not_reentrant() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_label("me");
    let guard = lock.try_acquire().await.unwrap();
    let before = backend.entries();
    let error = lock.clone().try_acquire().await.unwrap_err();
    assert_eq!(error.holder().unwrap().label.as_deref(), Some("me"));
    assert_eq!(backend.entries()["k"].owner, before["k"].owner);
    assert!(guard.is_held());
}

// Late grants

/// The lock with a ttl of 1 s, which is valid for 988 ms, and an operation timeout that accepts
/// late answers.
pub(crate) fn slow_lock(backend: &Scripted) -> lock_core::DistributedLock {
    let options = LockOptions::default()
        .with_ttl(SECOND)
        .with_op_timeout(900 * MS);
    lock(backend).with_options(options)
}

#[tokio::test(start_paused = true)]
async fn a_late_grant_is_released() {
    let backend = Scripted::honest();
    backend.on(Op::Acquire).next(Effect::DelayAfter(600 * MS));
    let (answer, took) = timed(slow_lock(&backend).try_acquire()).await;
    let Err(LockError::Late { remaining, .. }) = answer else {
        panic!("{answer:?}")
    };
    assert!(is_about(took, 600 * MS), "{took:?}");
    assert!(remaining <= 388 * MS && remaining + SLACK > 388 * MS);
    sleep(10 * SECOND).await;
    let releases = backend.calls_of(Op::Release);
    assert_eq!(
        releases.len(),
        1,
        "no second release is needed after a grant"
    );
    assert_eq!(
        owners(&releases),
        owners(&backend.calls_of(Op::Acquire)),
        "by its own owner"
    );
    assert!(is_about(times(&backend, Op::Release)[0], 600 * MS));
}

#[tokio::test(start_paused = true)]
async fn validity_counts_from_the_request() {
    let backend = Scripted::honest();
    backend.on(Op::Acquire).always(Effect::DelayAfter(300 * MS));
    // After a wait of five seconds too: the successful request counts.
    backend.steal("k", 5 * SECOND);
    let guard = slow_lock(&backend).acquire().await.unwrap();
    assert!(
        guard.remaining() <= (988 - 300) * MS,
        "{:?}",
        guard.remaining()
    );
    assert!(guard.remaining() + SLACK > (988 - 300) * MS);
    assert!(guard.remaining() <= backend.entries()["k"].remaining);
}

#[tokio::test(start_paused = true)]
async fn the_minimum_validity_is_configurable() {
    for (least, is_granted) in [(100, true), (0, true), (600, false)] {
        let backend = Scripted::honest();
        backend.on(Op::Acquire).next(Effect::DelayAfter(500 * MS));
        let options = LockOptions::default()
            .with_ttl(SECOND)
            .with_op_timeout(900 * MS)
            .with_min_validity(Duration::from_millis(least));
        let answer = lock(&backend).with_options(options).try_acquire().await;
        assert_eq!(answer.is_ok(), is_granted, "{least}: {answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_grant_is_released_before_the_next_attempt() {
    let backend = Scripted::honest();
    backend.on(Op::Acquire).next(Effect::DelayAfter(600 * MS));
    let guard = slow_lock(&backend).acquire().await.unwrap();
    assert_eq!(backend.calls_of(Op::Acquire).len(), 2);
    let order: Vec<_> = backend.calls().iter().map(|record| record.op).collect();
    assert_eq!(order, [Op::Acquire, Op::Release, Op::Acquire]);
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_causes_few_attempts() {
    // The latency is more than half the ttl. Each grant is released, and the policy's delay
    // separates the attempts.
    let backend = Scripted::honest();
    backend.on(Op::Acquire).always(Effect::DelayAfter(600 * MS));
    let lock = slow_lock(&backend).with_wait(10 * SECOND);
    let (answer, took) = timed(lock.acquire()).await;
    assert_matches!(answer, Err(LockError::Late { .. }));
    assert!(took < 10 * SECOND + 2 * 900 * MS + SLACK, "{took:?}");
    assert!(backend.calls_of(Op::Acquire).len() <= 17);
    sleep(SECOND).await;
    assert!(is_free(&backend));
}

// Unknown outcomes

fn unknown_outcomes() -> Vec<Effect> {
    vec![
        Effect::LoseReply(cut()),
        Effect::FailBefore(cut()),
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::DelayAfter(HOUR),
        Effect::DelayBefore(HOUR),
        Effect::DelayBeforeDetached(3 * SECOND),
    ]
}

#[tokio::test(start_paused = true)]
async fn an_attempt_of_unknown_outcome_is_released_twice() {
    for effect in unknown_outcomes() {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        backend.on(Op::Acquire).next(effect.clone());
        let (answer, took) = timed(lock(&backend).try_acquire()).await;
        let error = answer.unwrap_err();
        assert_matches!(error, LockError::Unknown { .. }, "{effect:?}: {error}");
        assert!(took < OP + SLACK, "{effect:?}: {took:?}");
        leaks.assert_none(TTL).await;
        assert!(is_free(&backend), "{effect:?}");
        let (acquires, releases) = (backend.calls_of(Op::Acquire), backend.calls_of(Op::Release));
        // The write of an attempt that has timed out may be stalled: more releases follow.
        let is_stalled = matches!(effect, Effect::HangBefore | Effect::DelayBefore(_));
        assert_eq!(releases.len(), if is_stalled { 4 } else { 2 }, "{effect:?}");
        assert!(
            releases
                .iter()
                .all(|release| release.owner == acquires[0].owner),
            "with the owner of the attempt"
        );
        let at = times(&backend, Op::Release);
        assert!(is_about(took, at[0]), "{effect:?}: {at:?}");
        assert!(is_about(at[1] - at[0], OP), "{effect:?}: {at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_second_release_removes_a_late_entry() {
    let backend = Scripted::honest();
    backend
        .on(Op::Acquire)
        .next(Effect::DelayBeforeDetached(3 * SECOND));
    assert!(lock(&backend).try_acquire().await.is_err());
    sleep(500 * MS).await;
    assert_eq!(backend.calls_of(Op::Release).len(), 1);
    sleep(700 * MS).await;
    assert!(!is_free(&backend), "the late request was applied");
    sleep(SECOND).await;
    assert_eq!(backend.calls_of(Op::Release).len(), 2);
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn the_next_attempt_waits_for_the_release_of_the_last() {
    let backend = Scripted::honest();
    backend.on(Op::Acquire).next(Effect::LoseReply(cut()));
    backend.on(Op::Release).next(Effect::Ask);
    let lock = lock(&backend).with_retry(every(MS));
    let waiter = spawn(async move { lock.acquire().await });
    let release = backend.next_call().await;
    assert_eq!(release.op(), Op::Release);
    sleep(SECOND).await;
    assert_eq!(backend.calls_of(Op::Acquire).len(), 1, "not before");
    release.reply_honestly().await;
    let guard = timeout(10 * MS, waiter).await.unwrap().unwrap().unwrap();
    assert_eq!(backend.calls_of(Op::Acquire).len(), 2);
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_next_attempt_starts_if_the_release_times_out() {
    let backend = Scripted::honest();
    backend.on(Op::Acquire).next(Effect::LoseReply(cut()));
    backend.on(Op::Release).next(Effect::HangBefore);
    let lock = lock(&backend).with_retry(every(MS));
    let guard = lock.acquire().await.unwrap();
    let at = times(&backend, Op::Acquire);
    assert!(
        is_about(at[1], OP),
        "{at:?}: the second may find the entry of the first"
    );
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_failed_cleanup_is_retried_until_the_entry_expires() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    backend.on(Op::Acquire).next(Effect::LoseReply(cut()));
    backend
        .on(Op::Release)
        .always(Effect::FailBefore(refused()));
    assert!(lock(&backend).try_acquire().await.is_err());
    sleep(TTL).await;
    assert!(is_free(&backend));
    leaks.assert_none(2 * TTL).await;
    let releases = backend.calls_of(Op::Release).len();
    assert!((3..=10).contains(&releases), "{releases}");
}

#[tokio::test(start_paused = true)]
async fn an_attempt_without_an_effect_is_not_released() {
    let kinds = [
        BackendErrorKind::Transient,
        BackendErrorKind::Permanent,
        BackendErrorKind::Conflict,
        BackendErrorKind::Unsupported,
        BackendErrorKind::Invalid,
        BackendErrorKind::Closed,
    ];
    for kind in kinds {
        let backend = Scripted::honest();
        let error = BackendError::new(kind, "no");
        backend.on(Op::Acquire).next(Effect::FailBefore(error));
        let error = lock(&backend).try_acquire().await.unwrap_err();
        assert!(!matches!(error, LockError::Unknown { .. }), "{error:?}");
        sleep(HOUR).await;
        assert!(backend.calls_of(Op::Release).is_empty(), "{kind:?}");
    }
    let backend = Scripted::honest();
    backend.steal("k", SECOND);
    assert!(lock(&backend).try_acquire().await.unwrap_err().is_busy());
    sleep(HOUR).await;
    assert!(backend.calls_of(Op::Release).is_empty(), "busy");
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_backend_leaves_no_entry() {
    let backend = Scripted::honest();
    let odd = Odd::new(&backend);
    let lock = Locks::new(odd.clone()).lock("k");
    let leaks = LeakCheck::start();
    odd.panics_once.store(true, Ordering::SeqCst);
    let task = spawn({
        let lock = lock.clone();
        async move { lock.try_acquire().await }
    });
    assert!(task.await.unwrap_err().is_panic());
    assert_quiet(&backend, &leaks, CLEAN).await;
    assert_eq!(backend.calls_of(Op::Release).len(), 2);

    // Also in a task that continues after its caller has gone.
    backend.on(Op::Acquire).next(Effect::DelayBoth(500 * MS));
    odd.panics_once.store(true, Ordering::SeqCst);
    assert!(timeout(100 * MS, lock.try_acquire()).await.is_err());
    assert_quiet(&backend, &leaks, CLEAN).await;
    lock.try_acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_error_after_a_resent_attempt_leaves_no_entry() {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_resends(true);
    let backend = backend.with_capabilities(capabilities);
    // The first copy was applied, and its reply lost. The second copy reached a server that was
    // loading.
    backend
        .on(Op::Acquire)
        .next(Effect::LoseReply(BackendError::transient("loading")));
    let error = locks(&backend).lock("k").try_acquire().await.unwrap_err();
    assert_matches!(
        error,
        LockError::Backend {
            transient: true,
            ..
        }
    );
    sleep(CLEAN).await;
    assert!(backend.entries().is_empty());
}

// Time limits

#[tokio::test(start_paused = true)]
async fn acquire_ends_in_time_whatever_the_backend_does() {
    let wait = 5 * SECOND;
    let everything = |backend: &Scripted, effect: &Effect| {
        for op in Op::ALL {
            backend.on(op).always(effect.clone());
        }
    };
    let effects = [
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::FailBefore(refused()),
        Effect::FailBefore(cut()),
        Effect::LoseReply(cut()),
        Effect::DelayBefore(OP - MS),
        Effect::DelayAfter(OP - MS),
        Effect::DelayBoth(1500 * MS),
        Effect::DelayBeforeDetached(3 * SECOND),
    ];
    for effect in effects {
        for is_held in [true, false] {
            for scope in [
                None,
                Some(Op::Acquire),
                Some(Op::Release),
                Some(Op::Subscribe),
            ] {
                let backend = Scripted::honest();
                let leaks = LeakCheck::start();
                if is_held {
                    backend.steal("k", MAX_TTL);
                }
                match scope {
                    None => everything(&backend, &effect),
                    Some(op) => _ = backend.on(op).always(effect.clone()),
                }
                let lock = lock(&backend).with_wait(wait);
                let what = format!("{effect:?} in {scope:?}, held: {is_held}");
                let (answer, took) = timed(lock.acquire()).await;
                assert!(took < wait + 2 * OP + SLACK, "{what}: {took:?}");
                assert!(!(is_held && answer.is_ok()), "{what}");
                if is_held && scope == Some(Op::Subscribe) {
                    assert!(took >= wait, "{what}: {took:?}");
                    assert_matches!(answer, Err(LockError::TimedOut { .. }), "{what}");
                }
                drop(answer);
                let (_, took) = timed(lock.try_acquire()).await;
                assert!(took < 2 * OP + SLACK, "{what}: {took:?}");
                let (_, took) = timed(lock.status()).await;
                assert!(took < OP + SLACK, "{what}: {took:?}");
                drop(lock);
                for op in Op::ALL {
                    backend.on(op).clear();
                }
                // A release without an answer may be retried for as long as the entry may last.
                leaks.assert_none(2 * TTL + SLACK).await;
                assert_eq!(backend.subscriptions(), 0, "{what}");
                assert_eq!(is_free(&backend), !is_held, "{what}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn constant_wakeups_do_not_extend_the_wait() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let odd = Odd {
        restless: true,
        ..Odd::new(&backend)
    };
    let lock = Locks::new(odd).lock("k").with_wait(SECOND);
    let (answer, took) = timed(lock.acquire()).await;
    assert_matches!(answer, Err(LockError::TimedOut { .. }));
    assert!(is_about(took, SECOND), "{took:?}");
    let attempts = backend.calls_of(Op::Acquire).len();
    assert!(attempts <= 1020, "{attempts} attempts in a second");
}

#[tokio::test(start_paused = true)]
async fn a_changing_place_causes_no_busy_loop() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let odd = Odd {
        shuffles: true,
        ..Odd::new(&backend)
    };
    let lock = Locks::new(odd).lock("k").with_wait(100 * MS);
    let (answer, took) = timed(lock.acquire()).await;
    assert_matches!(answer, Err(LockError::TimedOut { .. }));
    assert!(is_about(took, 100 * MS), "{took:?}");
    let attempts = backend.calls_of(Op::Acquire).len();
    assert!(attempts <= 120, "{attempts} attempts in 100 ms");
}
