//! The wait queue of one process: its head alone talks to the store, in order, and callers get
//! truthful answers.

use std::assert_matches;
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use crate::common::*;
use lock_core::{
    BackendError, LockError, LockGuard, Locks, LossReason, RenewalPolicy, RetryPolicy,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

// Order and cost

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_order() {
    for wakeups in [true, false] {
        let backend = Scripted::honest().with_wakeups(wakeups);
        let lock = lock(&backend);
        let leaks = LeakCheck::start();
        let guard = lock.acquire().await.unwrap();
        let served = Arc::new(Mutex::new(Vec::new()));
        let mut users = Vec::new();
        for n in 0..50 {
            let (lock, served) = (lock.clone(), Arc::clone(&served));
            users.push(spawn(async move {
                let guard = lock.acquire().await.unwrap();
                served.lock().unwrap().push(n);
                sleep(MS).await;
                match n % 2 {
                    0 => drop(guard),
                    _ => guard.release().await.unwrap(),
                }
            }));
            yield_now().await;
        }
        guard.release().await.unwrap();
        for user in users {
            user.await.unwrap();
        }
        assert_eq!(*served.lock().unwrap(), (0..50).collect::<Vec<_>>());
        assert_eq!(
            count(&backend, Op::Subscribe),
            0,
            "no other process had the lock"
        );
        assert_quiet(&backend, &leaks, CLEAN).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_behind_a_local_guard_send_nothing() {
    for wakeups in [true, false] {
        let backend = Scripted::honest().with_wakeups(wakeups);
        let lock = lock(&backend);
        let guard = lock.acquire().await.unwrap();
        let waiters = waiters(&lock.clone().with_wait(HOUR), 1000).await;
        sleep(10 * SECOND).await;
        let others = backend
            .calls()
            .iter()
            .filter(|call| call.op != Op::Renew)
            .count();
        assert_eq!(others, 1, "the holder's own attempt");
        assert!(guard.is_held());
        for waiter in &waiters {
            waiter.abort();
        }
        guard.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_one_of_a_thousand_waiters_talks_to_the_store() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_wait(HOUR);
    backend.steal("k", HOUR);
    let waiters = waiters(&lock, 1000).await;
    sleep(20 * SECOND).await;
    assert_eq!(count(&backend, Op::Subscribe), 1);
    assert_eq!(backend.subscriptions(), 1);
    let attempts = count(&backend, Op::Acquire);
    assert!((20..30).contains(&attempts), "{attempts} in 20 s");
    backend.evict("k");
    backend.wake("k");
    for waiter in waiters {
        let guard = waiter.await.unwrap().unwrap();
        guard.release().await.unwrap();
    }
    assert_eq!(backend.subscriptions(), 0);
}

#[tokio::test(start_paused = true)]
async fn one_waiter_retries_while_the_store_is_down() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    backend
        .on(Op::Acquire)
        .always(Effect::FailBefore(refused()));
    let waiters = waiters(&lock(&backend), 100).await;
    sleep(10 * SECOND).await;
    let attempts = count(&backend, Op::Acquire);
    assert!((10..60).contains(&attempts), "{attempts} by 100 in 10 s");
    backend.on(Op::Acquire).clear();
    for waiter in waiters {
        drop(waiter.await.unwrap().unwrap());
    }
    assert_quiet(&backend, &leaks, CLEAN).await;
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_shared_fairly() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let counts: Arc<Vec<AtomicUsize>> = Arc::new((0..64).map(|_| AtomicUsize::new(0)).collect());
    let greedy: Vec<_> = (0..64)
        .map(|n| {
            let (lock, counts) = (lock.clone(), Arc::clone(&counts));
            spawn(async move {
                loop {
                    let guard = lock.acquire().await.unwrap();
                    counts[n].fetch_add(1, Ordering::SeqCst);
                    sleep(MS).await;
                    drop(guard);
                }
            })
        })
        .collect();
    sleep(10 * SECOND).await;
    for task in greedy {
        task.abort();
    }
    let counts: Vec<f64> = counts
        .iter()
        .map(|count| count.load(Ordering::SeqCst) as f64)
        .collect();
    let sum: f64 = counts.iter().sum();
    let squares: f64 = counts.iter().map(|count| count * count).sum();
    let jain = sum * sum / (64.0 * squares);
    assert!(jain >= 0.99 && sum > 1000.0, "{jain}: {counts:?}");
}

#[tokio::test(start_paused = true)]
async fn only_clones_share_a_queue() {
    let backend = Scripted::honest();
    backend.steal("p:k", HOUR);
    let locks = locks(&backend);
    // The whole key is compared.
    let one = locks.clone().with_prefix("p:").lock("k");
    let same = locks.clone().with_ttl(SECOND).lock("p:k");
    let other = Locks::new(backend.clone()).lock("p:k");
    let waiters = [waiter(&one), waiter(&same), waiter(&other)];
    sleep(SECOND / 2).await;
    assert_eq!(backend.subscriptions(), 2);
    for waiter in waiters {
        waiter.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn each_key_has_its_own_queue() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let leaks = LeakCheck::start();
    let mut guards = Vec::new();
    let mut all = Vec::new();
    for n in 0..500 {
        let lock = locks.lock(format!("k{n}"));
        guards.push(lock.acquire().await.unwrap());
        all.push((waiters(&lock, 2).await, lock));
    }
    for (n, guard) in guards.into_iter().enumerate() {
        let (waiters, lock) = &all[n];
        assert!(lock.try_acquire().await.unwrap_err().is_busy());
        guard.release().await.unwrap();
        sleep(MS).await;
        assert!(waiters[0].is_finished() && !waiters[1].is_finished());
    }
    assert_eq!(count(&backend, Op::Subscribe), 0);
    for (waiters, _) in all {
        for waiter in waiters {
            drop(waiter.await.unwrap().unwrap());
        }
    }
    assert_quiet(&backend, &leaks, CLEAN).await;
}

// Single attempts

#[tokio::test(start_paused = true)]
async fn a_local_holder_answers_busy_without_a_round_trip() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_label("me");
    let guard = lock.acquire().await.unwrap();
    sleep(SECOND).await;
    let calls = backend.calls().len();
    let busy = lock.try_acquire().await.unwrap_err();
    assert_matches!(busy, LockError::Busy { .. });
    let holder = busy.holder().unwrap();
    assert_eq!(holder.label.as_deref(), Some("me"));
    assert_eq!(holder.fencing, guard.fencing_token());
    let (remaining, left) = (holder.remaining.unwrap(), guard.remaining());
    assert!(left <= remaining && remaining < TTL, "{remaining:?}");
    for policy in [
        RetryPolicy::never(),
        RetryPolicy::every(SECOND).max_retries(0),
        RetryPolicy::default().give_up_after(Duration::ZERO),
    ] {
        let waiting = lock.clone().with_retry(policy);
        let (answer, took) = timed(waiting.acquire()).await;
        let error = answer.unwrap_err();
        assert_matches!(error, LockError::TimedOut { .. });
        assert_eq!(error.holder().unwrap().label.as_deref(), Some("me"));
        assert!(took < SLACK, "{took:?}");
    }
    assert_eq!(backend.calls().len(), calls);
    guard.release().await.unwrap();
    lock.try_acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_attempt_behind_waiters_is_busy_and_names_the_holder() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    backend.steal("k", TTL);
    let head = waiter(&lock);
    sleep(90 * MS).await;
    let calls = backend.calls().len();
    let busy = lock.try_acquire().await.unwrap_err();
    let holder = busy.holder().unwrap();
    assert_eq!(holder.label.as_deref(), Some("thief"));
    let remaining = holder.remaining.unwrap();
    assert!(remaining <= backend.entries()["k"].remaining);
    assert_eq!(backend.calls().len(), calls);
    head.abort();
}

#[tokio::test(start_paused = true)]
async fn an_attempt_behind_a_waiter_is_not_busy_while_the_store_is_down() {
    for effect in [Effect::FailBefore(refused()), Effect::HangBefore] {
        for at_most in [1, 2] {
            let backend = Scripted::honest();
            backend.on(Op::Acquire).always(effect.clone());
            let lock = lock(&backend);
            let _waiting = waiters(&patient(lock.clone()).permits(at_most), 3).await;
            // During the first attempt of the waiter, and after several.
            for pause in [MS, 10 * SECOND] {
                sleep(pause).await;
                let error = lock.try_acquire().await.unwrap_err();
                assert!(error.is_retryable() && !error.is_busy(), "{error:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_behind_a_waiter_repeats_no_busy_answer_that_is_older_than_100_ms() {
    // While the waiter pauses, and while its next attempt is unanswered.
    for age in [110 * MS, 1500 * MS] {
        let backend = Scripted::honest();
        let lock = lock(&backend);
        backend.steal("k", TTL);
        let _head = waiter(&lock);
        sleep(MS).await;
        backend.on(Op::Acquire).always(Effect::HangBefore);
        sleep(age).await;
        let error = lock.try_acquire().await.unwrap_err();
        assert_matches!(error, LockError::Unknown { .. });
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_attempts_all_get_the_error_of_the_store() {
    let backend = Scripted::honest();
    backend.on(Op::Acquire).always(Effect::HangBefore);
    let lock = lock(&backend);
    let (one, other) = tokio::join!(lock.try_acquire(), lock.try_acquire());
    assert!(!one.unwrap_err().is_busy() && !other.unwrap_err().is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_leaked_guard_counts_until_its_deadline() {
    let backend = Scripted::honest();
    let lock = lock(&backend)
        .with_renewal(RenewalPolicy::never())
        .with_wait(HOUR);
    let guard = lock.acquire().await.unwrap();
    let deadline = guard.remaining();
    std::mem::forget(guard);
    sleep(deadline - 10 * MS).await;
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    assert_eq!(backend.calls().len(), 1);
    sleep(10 * MS).await;
    // After the deadline the store decides. Its entry lasts longer than the guard by the clock
    // drift.
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    assert_eq!(backend.calls().len(), 2);

    let (answer, took) = timed(lock.acquire()).await;
    let guard = answer.unwrap();
    assert!(is_about(took, TTL - deadline), "{took:?}");
    let waiting = waiter(&lock);
    yield_now().await;
    std::mem::forget(guard);
    let (guard, took) = timed(waiting).await;
    assert!(is_about(took, TTL), "{took:?}");
    guard.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lost_guard_does_not_count() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let guard = lock.acquire().await.unwrap();
    let waiting = waiter(&lock);
    yield_now().await;
    backend.evict("k");
    guard.lost().await;
    let next = soon("the next waiter", waiting).await.unwrap().unwrap();
    assert!(next.is_held());
    // The lost guard has no effect on its queue any more.
    drop(guard);
    sleep(SECOND).await;
    assert!(next.is_held());
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    next.release().await.unwrap();

    let guard = lock.acquire().await.unwrap();
    backend.steal("k", TTL);
    guard.lost().await;
    let busy = lock.try_acquire().await.unwrap_err();
    assert_eq!(busy.holder().unwrap().label.as_deref(), Some("thief"));
    backend.evict("k");
    lock.try_acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_held_too_long_does_not_count() {
    let backend = Scripted::honest();
    let renewal = RenewalPolicy::default().hold_at_most(SECOND);
    let lock = lock(&backend).with_renewal(renewal);
    let guard = lock.acquire().await.unwrap();
    let waiting = waiter(&lock);
    sleep(SECOND + 100 * MS).await;
    assert!(!guard.is_held());
    assert_eq!(count(&backend, Op::Acquire), 3, "it waits at the store");
    drop(guard);
    drop(soon("the next waiter", waiting).await.unwrap().unwrap());
}

// Time limits, retries and errors

#[tokio::test(start_paused = true)]
async fn a_wait_in_the_queue_ends_in_time() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let _guard = lock.acquire().await.unwrap();
    for wait in [MS, 10 * MS, OFFER, SECOND, 10 * SECOND] {
        let (answer, took) = timed(lock.clone().with_wait(wait).acquire()).await;
        let Err(LockError::TimedOut { waited, .. }) = answer else {
            panic!("{answer:?}")
        };
        assert!(is_about(took, wait) && waited <= took, "{wait:?}: {took:?}");
    }
    assert_eq!(count(&backend, Op::Acquire), 1);
}

#[tokio::test(start_paused = true)]
async fn retries_are_counted_in_the_queue_too() {
    for wakeups in [true, false] {
        let backend = Scripted::honest().with_wakeups(wakeups);
        let lock = lock(&backend);
        let guard = lock.acquire().await.unwrap();
        let policy = RetryPolicy::every(300 * MS).max_retries(3);
        let counted = lock.clone().with_retry(policy);
        let (answer, took) = timed(counted.acquire()).await;
        assert!(answer.unwrap_err().is_busy());
        assert!(is_about(took, 900 * MS), "{took:?}");
        assert_eq!(count(&backend, Op::Acquire), 1, "no one was sent");
        // Becoming the head is not a retry.
        let waiting = waiter(
            &lock
                .clone()
                .with_retry(RetryPolicy::every(HOUR).max_retries(1)),
        );
        sleep(SECOND).await;
        guard.release().await.unwrap();
        drop(soon("a turn", waiting).await.unwrap().unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn retries_continue_after_becoming_the_head() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let guard = lock.acquire().await.unwrap();
    let policy = RetryPolicy::every(300 * MS).max_retries(4);
    let waiting = spawn({
        let lock = lock.clone().with_retry(policy);
        async move { timed(lock.acquire()).await }
    });
    sleep(700 * MS).await;
    backend.steal("k", HOUR);
    assert_eq!(loss_of(guard.release().await), LossReason::Taken);
    let (answer, took) = waiting.await.unwrap();
    assert!(answer.unwrap_err().is_busy());
    assert!(is_about(took, 1200 * MS), "{took:?}");
    // One attempt as the head, one after the subscription, and two retries at 900 and 1200 ms.
    assert_eq!(count(&backend, Op::Acquire), 1 + 4);
}

#[tokio::test(start_paused = true)]
async fn waiters_get_the_error_of_a_failing_store() {
    let backend = Scripted::honest();
    backend
        .on(Op::Acquire)
        .always(Effect::FailBefore(refused()));
    let lock = lock(&backend);
    let head = waiter(&lock);
    yield_now().await;
    let (answer, took) = timed(lock.clone().with_wait(SECOND).acquire()).await;
    let error = answer.unwrap_err();
    assert_matches!(error, LockError::Backend { .. });
    assert!(is_about(took, SECOND), "{took:?}");
    head.abort();

    // Each waiter gets permanent errors from its own attempt.
    let denied = BackendError::permanent("denied");
    backend
        .on(Op::Acquire)
        .clear()
        .always(Effect::FailBefore(denied));
    for waiting in waiters(&lock, 10).await {
        let error = soon("an error", waiting).await.unwrap().unwrap_err();
        assert!(!error.is_retryable() && !error.is_busy(), "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_attempt_keeps_its_position_until_it_is_answered() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let lock = lock(&backend);
    backend.on(Op::Acquire).next(Effect::DelayAfter(SECOND));
    assert!(timeout(MS, lock.acquire()).await.is_err());
    let waiting = waiter(&lock);
    sleep(900 * MS).await;
    assert_eq!(count(&backend, Op::Acquire), 1);
    let (guard, took) = timed(waiting).await;
    assert!(took < 200 * MS, "{took:?}");
    let order: Vec<_> = backend.calls().iter().map(|call| call.op).collect();
    assert_eq!(order, [Op::Acquire, Op::Release, Op::Acquire]);
    drop(guard.unwrap().unwrap());
    assert_quiet(&backend, &leaks, CLEAN).await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_all_waits_in_the_queue() {
    for local in [true, false] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let locks = locks(&backend);
        let lock = locks.lock("k");
        let guard = match local {
            true => Some(lock.acquire().await.unwrap()),
            false => {
                backend.steal("k", HOUR);
                None
            }
        };
        let waiting = waiters(&lock, 100).await;
        sleep(SECOND).await;
        let attempts = count(&backend, Op::Acquire);
        assert!(locks.shutdown().await);
        for waiting in waiting {
            let error = soon("the end", waiting).await.unwrap().unwrap_err();
            assert_matches!(error, LockError::Closed { .. });
        }
        assert_eq!(count(&backend, Op::Acquire), attempts);
        drop(guard);
        backend.evict("k");
        assert_quiet(&backend, &leaks, CLEAN).await;
    }
}

// Foreign code runs while no queue is locked

/// Wakes its task after a callback.
struct Odd {
    waker: Waker,
    first: Box<dyn Fn() + Send + Sync>,
}

impl Wake for Odd {
    fn wake(self: Arc<Self>) {
        self.waker.wake_by_ref();
        (self.first)();
    }
}

/// Polls `future` with a waker that calls `first`.
async fn with_waker(mut future: Acquiring, first: impl Fn() + Send + Sync + 'static) -> LockGuard {
    let first: Arc<dyn Fn() + Send + Sync> = Arc::new(first);
    poll_fn(|context| {
        let first = Arc::clone(&first);
        let waker = Waker::from(Arc::new(Odd {
            waker: context.waker().clone(),
            first: Box::new(move || first()),
        }));
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
    .unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_waker_may_use_the_lock_or_panic() {
    for panics in [false, true] {
        let backend = Scripted::honest();
        let lock = lock(&backend);
        let guard = lock.acquire().await.unwrap();
        let woken = Arc::new(AtomicUsize::new(0));
        let waiting = spawn({
            let (future, lock, woken) = (acquiring(&lock), lock.clone(), Arc::clone(&woken));
            with_waker(future, move || {
                woken.fetch_add(1, Ordering::SeqCst);
                let mut trying = Box::pin(lock.try_acquire());
                let _ = trying
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()));
                assert!(!panics, "scripted panic");
            })
        });
        yield_now().await;
        guard.release().await.unwrap();
        let guard = soon("the waiter", waiting).await.unwrap();
        assert!(woken.load(Ordering::SeqCst) > 0);
        guard.release().await.unwrap();
        lock.acquire().await.unwrap().release().await.unwrap();
    }
}
