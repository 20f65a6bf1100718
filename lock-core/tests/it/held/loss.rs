//! The validity of a guard, and the signals when it ends.

use std::assert_matches;
use std::time::Duration;

use super::{
    INTERVAL, MS, OP, SECOND, SLACK, TTL, assert_lost, assert_safe, brief, by_hand, cut,
    entry_left, hold, lost_at_the_deadline, options, refused, renewals, watch,
};
use crate::common::loss_of;
use lock_core::{
    BackendError, LockError, Locks, LossReason, Moment, Ownership, RenewalPolicy, suspend,
};
use lock_testkit::{Effect, Op, Scripted};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

// The deadline

#[tokio::test(start_paused = true)]
async fn the_remaining_time_starts_at_the_ttl_minus_drift() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", by_hand(TTL)).await;
    for op in Op::ALL {
        backend.on(op).always(Effect::HangBefore);
    }
    let start = Moment::now();
    let mut last = guard.remaining();
    assert!(last <= TTL - 32 * MS && last > TTL - 32 * MS - SLACK);
    while start.elapsed() < 2 * TTL {
        tokio::time::advance(10 * MS).await;
        let passed = start.elapsed();
        let now = guard.remaining();
        assert!(now <= last && now <= (TTL - 32 * MS).saturating_sub(passed));
        assert_eq!(guard.is_held(), !guard.remaining().is_zero());
        assert!(guard.is_held() || passed > TTL - 32 * MS - SLACK);
        last = now;
    }
    assert!(!guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn validity_counts_from_before_the_winning_attempt() {
    let options = by_hand(SECOND)
        .with_op_timeout(500 * MS)
        .with_min_validity(MS);
    let backend = Scripted::honest();
    backend.on(Op::Acquire).next(Effect::DelayAfter(300 * MS));
    let lock = Locks::new(backend.clone()).lock("k");
    let lock = lock.with_options(options.clone());
    let guard = lock.try_acquire().await.unwrap();
    let right = SECOND - 300 * MS - 12 * MS;
    assert!(guard.remaining() <= right && guard.remaining() > right - SLACK);
    assert_safe(&backend, &guard);

    // After a wait, neither the start nor the reply counts.
    let backend = Scripted::honest();
    backend.steal("k", 5 * SECOND);
    let lock = Locks::new(backend.clone()).lock("k").with_options(options);
    let waiter = async {
        let guard = lock.acquire().await.unwrap();
        assert!(guard.remaining() <= right && guard.remaining() > right - SLACK);
        assert_safe(&backend, &guard);
    };
    let slow = async {
        sleep(4900 * MS).await;
        backend.on(Op::Acquire).always(Effect::DelayAfter(300 * MS));
    };
    tokio::join!(waiter, slow);
}

#[tokio::test(start_paused = true)]
async fn the_shortest_ttls_work_or_fail_cleanly() {
    let backend = Scripted::honest();
    let locks = Locks::new(backend.clone());
    let (mut granted, mut keys) = (0, 0);
    for n in 0..1000_u32 {
        for ttl in [10 * MS, 11 * MS, 20 * MS] {
            for renewal in [RenewalPolicy::never(), RenewalPolicy::default()] {
                // A separate name for each, because late grants are released in the background.
                keys += 1;
                let lock = locks.lock(format!("k{keys}"));
                let lock = lock.with_ttl(ttl).with_renewal(renewal);
                if n % 4 == 3 {
                    backend.on(Op::Acquire).next(Effect::DelayAfter(ttl));
                }
                match lock.try_acquire().await {
                    Ok(guard) => {
                        granted += 1;
                        assert!(guard.remaining() <= ttl - 2 * MS);
                        if n % 10 == 0 {
                            sleep(2 * ttl).await;
                            assert_safe(&backend, &guard);
                            assert!(!guard.is_held() || renewal != RenewalPolicy::never());
                        }
                        let _ = guard.release().await;
                    }
                    Err(LockError::Late { .. } | LockError::Unknown { .. }) => {}
                    other => panic!("{other:?}"),
                }
                if n % 4 == 3 {
                    // A late grant is released.
                    sleep(5 * ttl).await;
                }
            }
        }
    }
    assert!(granted > 2000, "{granted}");
    let calls = backend.calls().len();
    assert!(calls < 40_000, "{calls} calls");
}

#[tokio::test(start_paused = true)]
async fn an_entry_lasts_at_least_as_long_as_its_guard() {
    for micros in [10_500, 10_001, 1_000_900, 33_333] {
        let ttl = Duration::from_micros(micros);
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(ttl)).await;
        watch(10 * ttl, ttl / 20, || assert_safe(&backend, &guard)).await;
        backend.on(Op::Renew).always(Effect::FailBefore(refused()));
        watch(2 * ttl, ttl / 20, || assert_safe(&backend, &guard)).await;
        assert!(!guard.is_held());
    }
}

#[tokio::test(start_paused = true)]
async fn extreme_options_are_errors_before_anything_is_sent() {
    let backend = Scripted::honest();
    let drift = 32 * MS;
    let table = [
        options(Duration::ZERO),
        options(9 * MS),
        options(Duration::MAX),
        options(TTL).with_op_timeout(Duration::ZERO),
        options(TTL).with_op_timeout(TTL - drift),
        options(TTL).with_op_timeout(Duration::MAX),
        options(TTL).with_min_validity(TTL - drift),
        options(TTL).with_renewal(RenewalPolicy::per_ttl(1)),
        options(TTL).with_renewal(RenewalPolicy::per_ttl(101)),
        options(TTL).with_renewal(RenewalPolicy::default().hold_at_most(Duration::ZERO)),
        options(TTL).with_renewal(RenewalPolicy::default().while_progressing(Duration::ZERO)),
    ];
    for options in table {
        let lock = Locks::new(backend.clone())
            .lock("k")
            .with_options(options.clone());
        for answer in [lock.try_acquire().await, lock.acquire().await] {
            assert_matches!(answer, Err(LockError::Invalid { .. }), "{options:?}");
        }
    }
    assert!(backend.calls().is_empty());
}

// A loss is final, and known without I/O

#[tokio::test(start_paused = true)]
async fn is_held_is_right_after_the_system_was_suspended() {
    let backend = Scripted::honest();
    let guard = brief(&backend).await;
    let loss = guard.loss();
    suspend(40 * MS);
    assert!(!guard.is_held() && !loss.is_held());
    assert_eq!(guard.remaining(), Duration::ZERO);
    assert_lost(guard.check(), LossReason::Unconfirmed);
    assert!(backend.calls_of(Op::Renew).is_empty(), "no task has run");
    // The tasks that run now do not change that.
    watch(200 * MS, MS, || assert!(!guard.is_held())).await;
    assert!(backend.calls_of(Op::Renew).is_empty());
    assert_eq!(
        timeout(MS, loss.lost()).await.unwrap(),
        LossReason::Unconfirmed
    );
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_is_ignored_even_if_the_loss_was_unnoticed() {
    let mut late = 0;
    for _ in 0..10 {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(TTL)).await;
        backend.on(Op::Renew).always(Effect::Ask);
        sleep(guard.remaining() - 100 * MS).await;
        let mut last = None;
        while let Some(call) = backend.try_next_call() {
            last = Some(call);
        }
        let Some(call) = last.filter(|call| !call.is_abandoned()) else {
            continue;
        };
        late += 1;
        call.apply().await;
        // The task of the renewal runs first after the deadline.
        call.reply_ownership([Ownership::Held]);
        tokio::time::advance(150 * MS).await;
        watch(2 * TTL, 10 * MS, || assert!(!guard.is_held())).await;
    }
    assert!(late > 0, "no answer was late");
}

#[tokio::test(start_paused = true)]
async fn a_renewal_answered_after_the_deadline_is_ignored() {
    let mut late = 0;
    for _ in 0..10 {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(TTL).with_op_timeout(900 * MS)).await;
        backend.on(Op::Renew).always(Effect::Ask);
        assert_eq!(lost_at_the_deadline(&guard).await, LossReason::Unconfirmed);
        while let Some(call) = backend.try_next_call() {
            if !call.is_abandoned() {
                late += 1;
                call.apply().await;
                call.reply_ownership([Ownership::Held]);
            }
        }
        watch(TTL, 10 * MS, || assert!(!guard.is_held())).await;
        assert_lost(guard.check(), LossReason::Unconfirmed);
    }
    assert!(late > 0, "no answer was late");
}

// The signal

#[tokio::test(start_paused = true)]
async fn a_loss_is_signalled_within_a_millisecond_before_the_deadline() {
    for millis in [1000, 1001, 2500, 3000, 10_007] {
        for renewal in [RenewalPolicy::never(), RenewalPolicy::default()] {
            let (ttl, backend) = (millis * MS, Scripted::honest());
            backend.on(Op::Renew).always(Effect::HangBefore);
            let guard = hold(&backend, "k", options(ttl).with_renewal(renewal)).await;
            assert_eq!(guard.lost().await, LossReason::Unconfirmed);
            // At the deadline the entry lasts for the drift, and timers are accurate to a
            // millisecond.
            let early = entry_left(&backend, "k").saturating_sub(ttl / 100 + 2 * MS);
            assert!(!early.is_zero() && early <= 2 * MS, "{early:?} early");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_waiter_gets_the_reason_of_the_loss() {
    let reasons = [
        LossReason::Absent,
        LossReason::Taken,
        LossReason::Unconfirmed,
        LossReason::HeldTooLong,
        LossReason::NoProgress,
        LossReason::ShutDown,
    ];
    for reason in reasons {
        let backend = Scripted::honest();
        let locks = Locks::new(backend.clone());
        let policy = match reason {
            LossReason::HeldTooLong => RenewalPolicy::default().hold_at_most(TTL / 2),
            LossReason::NoProgress => RenewalPolicy::default().while_progressing(MS),
            _ => RenewalPolicy::default(),
        };
        let lock = locks.lock("k").with_ttl(TTL).with_renewal(policy);
        let guard = lock.try_acquire().await.unwrap();
        let (one, two) = (guard.loss(), guard.loss().clone());
        let deadline = (guard.remaining(), Moment::now());
        let task = Handle::current().spawn({
            let three = one.clone();
            async move { three.lost().await }
        });
        let cause = async {
            sleep(MS).await;
            match reason {
                LossReason::Absent => drop(backend.evict("k")),
                LossReason::Taken => drop(backend.steal("k", 60 * SECOND)),
                LossReason::Unconfirmed => {
                    backend.on(Op::Renew).always(Effect::HangBefore);
                }
                LossReason::ShutDown => assert!(locks.shutdown().await),
                _ => {}
            }
        };
        let (a, b, c, d, ()) =
            tokio::join!(guard.lost(), guard.lost(), one.lost(), two.lost(), cause);
        assert_eq!([a, b, c, d], [reason; 4]);
        assert!(deadline.1.elapsed() <= deadline.0 + SLACK);
        assert_eq!(task.await.unwrap(), reason);
        assert!(!guard.is_held() && !one.is_held());
        assert_lost(guard.check(), reason);
        assert_eq!(timeout(MS, guard.lost()).await.unwrap(), reason);
        drop(guard);
        // The first reason stays, also after the guard is gone.
        assert_eq!(timeout(MS, two.clone().lost()).await.unwrap(), reason);
    }
}

#[tokio::test(start_paused = true)]
async fn a_handle_reports_the_end_of_its_guard() {
    for how in 0..4 {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(TTL)).await;
        let loss = guard.loss();
        assert!(loss.is_held());
        let waiting = Handle::current().spawn({
            let loss = loss.clone();
            async move { loss.lost().await }
        });
        sleep(5 * TTL).await;
        assert!(!waiting.is_finished());
        match how {
            0 => drop(guard),
            1 => drop(guard.release().await),
            2 => guard.leave_to_expire(),
            _ => drop(guard.into_ticket().await),
        }
        assert!(!loss.is_held());
        let told = timeout(MS, waiting).await.unwrap();
        assert_eq!(told.unwrap(), LossReason::Released);
        assert_eq!(loss.lost().await, LossReason::Released);
    }
}

#[test]
fn a_handle_works_on_another_runtime() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap()
    };
    let backend = Scripted::honest();
    let home = runtime();
    let guard = home.block_on(hold(&backend, "k", options(60 * SECOND)));
    let loss = guard.loss();
    let other = std::thread::spawn(move || runtime().block_on(loss.lost()));
    std::thread::sleep(5 * MS);
    home.block_on(async { guard.release().await.unwrap() });
    assert_eq!(other.join().unwrap(), LossReason::Released);
}

// The next renewal notices the loss

#[tokio::test(start_paused = true)]
async fn a_takeover_is_noticed_at_the_next_renewal() {
    let backend = Scripted::honest().with_latency(20 * MS);
    let guard = hold(&backend, "k", options(TTL)).await;
    sleep(TTL / 2).await;
    let (thief, start) = (backend.steal("k", 60 * SECOND), Moment::now());
    assert_eq!(guard.lost().await, LossReason::Taken);
    assert!(start.elapsed() <= INTERVAL + OP);
    assert!(!guard.is_held());
    let told = timeout(Duration::ZERO, guard.lost()).await;
    assert_eq!(told.unwrap(), LossReason::Taken, "after the fact, at once");
    let count = renewals(&backend);
    sleep(10 * SECOND).await;
    assert_eq!(renewals(&backend), count, "renewed after it was lost");
    assert_eq!(loss_of(guard.release().await), LossReason::Taken);
    assert_eq!(backend.entries()["k"].owner, thief);
    assert!(entry_left(&backend, "k") > 48 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_cannot_be_renewed_is_lost_at_its_deadline() {
    let failures = [
        Effect::FailBefore(refused()),
        Effect::FailBefore(BackendError::permanent("no permission")),
        Effect::LoseReply(cut()),
        Effect::HangAfter,
        Effect::Panic,
        Effect::DelayBefore(TTL),
    ];
    for failure in failures {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(TTL)).await;
        sleep(4 * TTL).await;
        backend.on(Op::Renew).always(failure.clone());
        let before = renewals(&backend);
        assert_eq!(
            lost_at_the_deadline(&guard).await,
            LossReason::Unconfirmed,
            "{failure:?}"
        );
        let tries = renewals(&backend) - before;
        assert!((2..100).contains(&tries), "{tries} tries, {failure:?}");
        backend.on(Op::Renew).clear();
        sleep(4 * TTL).await;
        assert!(!guard.is_held());
        assert_eq!(
            renewals(&backend) - before,
            tries,
            "renewed after it was lost"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_evicted_entry_is_a_loss_and_is_not_created_again() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(TTL)).await;
    sleep(4 * TTL).await;
    let start = Moment::now();
    assert!(backend.evict("k"));
    assert_eq!(guard.lost().await, LossReason::Absent);
    assert!(start.elapsed() <= INTERVAL + OP);
    let calls = backend.calls().len();
    sleep(4 * TTL).await;
    assert!(backend.entries().is_empty());
    assert_eq!(loss_of(guard.release().await), LossReason::Absent);
    assert_eq!(
        backend.calls().len(),
        calls,
        "nothing is sent for what is gone"
    );
}

#[tokio::test(start_paused = true)]
async fn another_value_at_the_key_is_a_loss() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(TTL)).await;
    let found = BackendError::new(lock_core::BackendErrorKind::Conflict, "a list");
    backend.on(Op::Renew).always(Effect::FailBefore(found));
    assert_eq!(guard.lost().await, LossReason::Taken);
    assert_eq!(renewals(&backend), 1);
}

#[tokio::test(start_paused = true)]
async fn the_older_guard_is_lost_when_the_process_takes_the_lock_again() {
    let backend = Scripted::honest();
    // Two separate `Locks`. In the queue of the older guard the lock counts as held until that
    // guard notices the loss.
    let lock = || Locks::new(backend.clone()).lock("k").with_ttl(TTL);
    let old = lock().try_acquire().await.unwrap();
    backend.evict("k");
    let new = lock().try_acquire().await.unwrap();
    assert_eq!(old.lost().await, LossReason::Taken);
    assert!(new.is_held());
    sleep(4 * TTL).await;
    assert!(new.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_new_guard_is_renewed_whatever_the_old_one_does() {
    for evicted in [true, false] {
        let backend = Scripted::honest();
        let lock = Locks::new(backend.clone()).lock("k").with_ttl(TTL);
        let old = lock.try_acquire().await.unwrap();
        if evicted {
            backend.evict("k");
        } else {
            backend.on(Op::Renew).always(Effect::FailBefore(refused()));
        }
        old.lost().await;
        sleep(SECOND / 10).await;
        backend.on(Op::Renew).clear();
        let new = lock.try_acquire().await.unwrap();
        watch(2 * TTL, TTL / 10, || assert_safe(&backend, &new)).await;
        drop(old);
        watch(5 * TTL, TTL / 10, || {
            assert_safe(&backend, &new);
            assert!(new.is_held());
        })
        .await;
        new.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_a_lock_during_its_renewal() {
    let backend = Scripted::honest();
    let locks = Locks::new(backend.clone()).with_ttl(60 * SECOND);
    let guard = locks.lock("k").try_acquire().await.unwrap();
    backend.on(Op::Renew).always(Effect::Ask);
    let _call = backend.next_call().await;
    let (done, told) = tokio::join!(locks.shutdown(), timeout(MS, guard.lost()));
    assert!(done);
    assert_eq!(told.unwrap(), LossReason::ShutDown, "signalled at once");
    assert!(backend.entries().is_empty());
}

#[tokio::test(start_paused = true)]
async fn release_after_a_loss_reports_the_state_of_the_lock() {
    let backend = Scripted::honest();
    for thief in [None, Some(60 * SECOND)] {
        let guard = hold(&backend, "k", by_hand(TTL)).await;
        sleep(TTL).await;
        let stolen = thief.map(|ttl| backend.steal("k", ttl));
        let right = if thief.is_some() {
            LossReason::Taken
        } else {
            LossReason::Absent
        };
        assert_eq!(loss_of(guard.release().await), right);
        let owner = backend.entries().remove("k").map(|one| one.owner);
        assert_eq!(owner, stolen);
    }
}
