//! Several locks at once, in virtual time.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::common::*;
use fastrand::Rng;
use lock_core::{
    GuardPolicy, LockBackend, LockError, LockKey, LockSet, LockSetGuard, LossReason, RenewalPolicy,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted, cancel_sweep, seed};
use tokio::time::{sleep, timeout};

fn both(backend: &Scripted) -> LockSet {
    locks(backend).all(["b", "a"])
}

#[tokio::test(start_paused = true)]
async fn all_locks_are_taken_in_one_order_and_only_once() {
    let backend = Scripted::honest();
    let guard = locks(&backend).all(["b", "c", "a", "b"]).acquire().await;
    let guard = guard.unwrap();
    let calls = backend.calls_of(Op::Acquire);
    let asked: Vec<_> = calls.iter().map(|call| call.key.as_str()).collect();
    let held: Vec<_> = guard.guards().iter().map(|it| it.key().as_str()).collect();
    assert_eq!((asked, held), (vec!["a", "b", "c"], vec!["a", "b", "c"]));
    assert!(guard.is_held() && guard.remaining() > TTL / 2);
    guard.release().await.unwrap();
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn no_lock_is_taken_if_one_of_them_is_busy() {
    for policy in [GuardPolicy::Release, GuardPolicy::LeaveToExpire] {
        let backend = Scripted::honest();
        let busy = locks(&backend).lock("b").acquire().await.unwrap();
        let both = both(&backend).with_guard(policy).with_wait(5 * SECOND);
        let refused = both.try_acquire().await.unwrap_err();
        assert_matches!(&refused, LockError::Busy { key, .. } if key == busy.key());
        let (refused, waited) = timed(both.acquire()).await;
        let refused = refused.unwrap_err();
        assert_matches!(&refused, LockError::TimedOut { key, .. } if key == busy.key());
        assert!(is_about(waited, 5 * SECOND), "{waited:?}");
        sleep(MS).await;
        assert_eq!(backend.entries().len(), 1, "only the busy one");

        let waiting = spawn(async move { both.acquire().await });
        sleep(SECOND).await;
        busy.release().await.unwrap();
        let guard = waiting.await.unwrap().unwrap();
        assert_eq!(backend.entries().len(), 2);
        drop(guard);
        sleep(MS).await;
        let is_left = policy == GuardPolicy::LeaveToExpire;
        assert_eq!(is_free(&backend), !is_left, "the guard was received");
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_name_is_refused_before_a_lock_is_taken() {
    let backend = Scripted::honest();
    let refused = locks(&backend).all(["a", "", "b"]).acquire().await;
    assert_matches!(refused, Err(LockError::Invalid { .. }));
    assert_eq!(backend.calls().len(), 0);
    // Nothing to wait for.
    let none = locks(&backend).all([""; 0]).acquire().await.unwrap();
    assert!(none.is_held());
}

#[tokio::test(start_paused = true)]
async fn the_locks_end_together() {
    let backend = Scripted::honest();
    let guard = both(&backend).acquire().await.unwrap();
    backend.evict("b");
    assert_eq!(guard.lost().await, LossReason::Absent);
    assert!(!guard.is_held() && guard.remaining().is_zero());
    let lost = guard.check().unwrap_err();
    assert_eq!(lost.key().unwrap().as_str(), "b");
    assert!(guard.run(async {}).await.is_err());
    assert_eq!(loss_of(guard.release().await), LossReason::Absent);
    assert!(is_free(&backend));

    // The body is dropped, and the other lock is released.
    let both = both(&backend);
    let body = async |_: &LockSetGuard| {
        backend.evict("a");
        pending::<()>().await;
    };
    let lost = both.run(body).await;
    assert_matches!(lost, Err(LockError::Lost { .. }));
    sleep(MS).await;
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn work_under_several_locks_is_like_that_under_one() {
    let backend = Scripted::honest();
    let both = both(&backend);
    assert_eq!(
        both.run(async |guard| guard.guards().len()).await.unwrap(),
        2
    );
    let failed = both.with(async |_| LockKey::new("")).await;
    assert!(failed.is_err() && is_free(&backend));
    let done = both.try_with(async |_| Ok::<_, LockError>(7)).await;
    assert!(done.unwrap() == 7 && is_free(&backend));

    let kept = both.keep_for(HOUR);
    assert!(kept.run(async |_| ()).await.is_ok());
    sleep(HOUR - SECOND).await;
    let busy = kept.try_with(async |_| Ok::<_, LockError>(())).await;
    assert!(busy.unwrap_err().is_busy());
    sleep(SECOND).await;
    assert!(is_free(&backend));
    // The loss is noticed at the end.
    let lost = kept.run(async |_| assert!(backend.evict("a"))).await;
    assert!(lost.is_err());
}

#[tokio::test(start_paused = true)]
async fn try_run_makes_one_attempt_and_keeps_the_result_of_its_body() {
    let backend = Scripted::honest();
    let (locks, both) = (locks(&backend), both(&backend));
    let busy = locks.lock("b").acquire().await.unwrap();
    let (refused, waited) = timed(both.try_run(async |_| panic!("has run"))).await;
    assert_matches!(refused, Err(LockError::Busy { .. }));
    assert!(waited < SECOND);
    let (refused, waited) = timed(locks.try_run("b", async |_| panic!("has run"))).await;
    assert_matches!(refused, Err(LockError::Busy { .. }));
    assert!(waited < SECOND);
    busy.release().await.unwrap();

    let held = both.try_run(async |_| backend.entries().len()).await;
    assert!(held.unwrap() == 2 && is_free(&backend));
    let failed = locks.try_run("b", async |_| Err::<(), _>("failed")).await;
    assert!(failed.unwrap() == Err("failed") && is_free(&backend));
    let lost = both.try_run(async |_| backend.evict("a")).await;
    assert_matches!(lost, Err(LockError::Lost { .. }));

    let kept = both.keep_for(HOUR);
    kept.try_run(async |_| ()).await.unwrap();
    sleep(HOUR - SECOND).await;
    assert!(kept.try_run(async |_| ()).await.unwrap_err().is_busy());
}

/// The first lock is held for longer than its ttl, progress period or entry while the caller waits.
#[tokio::test(start_paused = true)]
async fn a_caller_that_waits_for_a_lock_keeps_the_others() {
    let renewal = RenewalPolicy::default().while_progressing(2 * SECOND);
    for (renewal, evicted) in [
        (renewal, false),
        (RenewalPolicy::never(), false),
        (RenewalPolicy::default(), true),
    ] {
        let backend = Scripted::honest();
        let busy = locks(&backend).lock("b").acquire().await.unwrap();
        let both = both(&backend).with_renewal(renewal).with_wait(HOUR);
        let waiting = spawn(async move { both.acquire().await });
        sleep(TTL / 2).await;
        if evicted {
            backend.evict("a");
        }
        sleep(3 * TTL + SECOND).await;
        assert_eq!(backend.entries().len(), 2, "{renewal:?}");
        busy.release().await.unwrap();
        let guard = waiting.await.unwrap().unwrap();
        let entries = backend.entries();
        assert!(guard.remaining() >= TTL / 2, "{guard:?}");
        for held in guard.guards() {
            assert!(held.remaining() <= entries[held.key().as_str()].remaining);
        }
    }
}

/// The caller tries again only once per ttl, because the store does not wake it.
#[tokio::test(start_paused = true)]
async fn a_caller_that_waits_for_a_lock_does_not_hang() {
    let backend = Scripted::honest().with_wakeups(false);
    let busy = locks(&backend).lock("b").acquire().await.unwrap();
    let renewal = RenewalPolicy::default().while_progressing(SECOND);
    let both = both(&backend).with_renewal(renewal).with_retry(every(HOUR));
    let waiting = spawn(async move { both.acquire().await });
    sleep(2 * TTL).await;
    let attempts = backend.calls_of(Op::Acquire);
    let attempts = attempts.iter().filter(|call| call.key == "a");
    assert_eq!(attempts.count(), 1, "the first lock was lost");
    busy.release().await.unwrap();
    assert!(waiting.await.unwrap().unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn a_release_of_several_locks_takes_one_operation_timeout() {
    let backend = Scripted::honest();
    let guard = both(&backend).acquire().await.unwrap();
    backend
        .on(Op::Release)
        .next(Effect::HangBefore)
        .next(Effect::HangBefore);
    let (released, took) = timed(guard.release()).await;
    assert_matches!(released, Err(LockError::Unknown { .. }));
    assert!(is_about(took, OP), "{took:?}");

    // The call goes on if it is dropped.
    sleep(TTL).await;
    for keep in [true, false] {
        let guard = both(&backend).acquire().await.unwrap();
        if keep {
            drop(guard.keep_for(HOUR));
            sleep(HOUR - SECOND).await;
            assert_eq!(backend.entries().len(), 2);
            sleep(2 * SECOND).await;
        } else {
            let cut = timeout(MS, guard.release());
            backend.on(Op::Release).next(Effect::DelayBefore(SECOND));
            assert!(cut.await.is_err());
            sleep(2 * SECOND).await;
        }
        assert!(is_free(&backend));
    }
}

#[tokio::test(start_paused = true)]
async fn periodic_work_under_several_locks_needs_a_store_that_can_keep_them() {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_any_ttl(false);
    let both = both(&backend.clone().with_capabilities(capabilities));
    let refused = both.keep_for(HOUR).run(async |_| ()).await;
    assert_matches!(refused, Err(LockError::Unsupported { .. }));
    assert_eq!(count(&backend, Op::Acquire), 0);
}

#[tokio::test(start_paused = true)]
async fn an_acquisition_that_is_dropped_at_any_point_leaves_nothing() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let leaks = LeakCheck::start();
    let cuts = cancel_sweep(
        |_| {
            let both = both(&backend);
            async move { both.run(async |_| sleep(5 * MS).await).await }
        },
        async |_| assert_quiet(&backend, &leaks, CLEAN).await,
    )
    .await;
    assert!(cuts > 12, "{cuts}");
}

#[tokio::test(start_paused = true)]
async fn try_run_can_be_cancelled_at_every_point() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let leaks = LeakCheck::start();
    let (locks, both) = (locks(&backend), both(&backend));
    let is_clean = async |_| assert_quiet(&backend, &leaks, CLEAN).await;
    let of_one = cancel_sweep(|_| locks.try_run("a", async |_| sleep(MS).await), is_clean).await;
    let of_set = cancel_sweep(|_| both.try_run(async |_| sleep(MS).await), is_clean).await;
    assert!(of_one >= 5 && of_set > of_one, "{of_one}, {of_set}");
}

const LOCKS: usize = 8;

#[tokio::test(start_paused = true)]
async fn tasks_never_wait_for_each_other_in_a_circle() {
    for in_order in [false, true] {
        let backend = Scripted::honest().with_latency(MS);
        let capabilities = backend.capabilities().with_order(in_order);
        take_random_locks(&backend.with_capabilities(capabilities)).await;
    }
}

/// Each of four tasks in each of four processes takes two to five locks, in any order.
async fn take_random_locks(backend: &Scripted) {
    let leaks = LeakCheck::start();
    let in_use = Arc::<[AtomicBool; LOCKS]>::default();
    let mut rng = Rng::with_seed(seed());
    let processes = [(); 4].map(|()| locks(backend).with_wait(HOUR));
    let tasks: Vec<_> = (0..16)
        .map(|task| {
            let (locks, in_use) = (processes[task % 4].clone(), Arc::clone(&in_use));
            let mut rng = rng.fork();
            spawn(async move {
                for _ in 0..50 {
                    let mut names = [0, 1, 2, 3, 4, 5, 6, 7];
                    rng.shuffle(&mut names);
                    let names = &names[..rng.usize(2..=5)];
                    let set = locks.all(names.iter().map(|name| ("k", *name)));
                    let done = set.with(async |guard: &LockSetGuard| {
                        for name in names {
                            let is_used = in_use[*name].swap(true, Ordering::SeqCst);
                            assert!(!is_used, "two holders of {name}");
                        }
                        sleep(MS * rng.u32(0..5)).await;
                        guard.check()?;
                        for name in names {
                            in_use[*name].store(false, Ordering::SeqCst);
                        }
                        Ok::<_, LockError>(())
                    });
                    done.await.unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    assert_quiet(backend, &leaks, CLEAN).await;
}
