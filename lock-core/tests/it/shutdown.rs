//! Shutdown: it releases all locks, and ends all waits, in time.

use std::assert_matches;
use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::task::Poll;
use std::thread;
use std::time::Duration;

use crate::common::*;
use crate::runtimes::often_renewed;
use lock_core::{
    GuardPolicy, LocalHandoff, LockBackend as _, LockError, LockGuard, Locks, LossReason,
    RenewalPolicy,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_shutdown_rejects_new_calls() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let (lock, clone) = (locks.lock("k"), locks.clone().with_prefix("p:"));
    let ticket = lock.acquire().await.unwrap().into_ticket().await.unwrap();
    assert!(locks.shutdown().await);
    let calls = backend.calls().len();
    let closed = |error: LockError| assert_matches!(error, LockError::Closed { .. });
    closed(lock.acquire().await.unwrap_err());
    closed(lock.try_acquire().await.unwrap_err());
    closed(lock.status().await.unwrap_err());
    closed(locks.resume(&ticket).await.unwrap_err());
    closed(clone.lock("k").acquire().await.unwrap_err());
    let with = clone.with("k", async |_| Ok::<_, LockError>(())).await;
    closed(with.unwrap_err());
    assert_eq!(backend.calls().len(), calls, "nothing was sent");
    // Other `Locks` on the same backend continue.
    let others = Locks::new(backend.clone());
    others
        .resume(&ticket)
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_releases_the_locks_and_signals_the_loss() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let leaks = LeakCheck::start();
    let locks = locks(&backend);
    let mut guards = Vec::new();
    for n in 0..100 {
        let policy = match n % 3 {
            0 => RenewalPolicy::default(),
            1 => RenewalPolicy::never(),
            _ => RenewalPolicy::default().hold_at_most(HOUR),
        };
        let lock = locks.lock(n.to_string()).with_renewal(policy);
        let guard = match n % 2 {
            0 => GuardPolicy::Release,
            _ => GuardPolicy::LeaveToExpire,
        };
        guards.push(lock.with_guard(guard).acquire().await.unwrap());
    }
    let result = spawn({
        let loss = guards[0].loss();
        async move { loss.lost().await }
    });
    let (is_done, took) = timed(locks.shutdown()).await;
    assert!(is_done && took < 100 * MS, "{took:?}");
    assert!(is_free(&backend));
    assert_eq!(result.await.unwrap(), LossReason::ShutDown);
    let releases = backend.calls_of(Op::Release).len();
    assert_eq!(releases, 100);
    for (n, guard) in guards.into_iter().enumerate() {
        assert!(!guard.is_held());
        assert_eq!(guard.lost().await, LossReason::ShutDown);
        match n % 4 {
            0 => drop(guard),
            1 => guard.leave_to_expire(),
            2 => assert_shut_down(guard.into_ticket().await.map_err(|(_, error)| error)),
            _ => {
                assert_shut_down(guard.extend(SECOND).await);
                assert_shut_down(guard.renew_for(SECOND).await);
                assert_shut_down(guard.run(async {}).await);
                assert_shut_down(guard.release().await);
            }
        }
    }
    leaks.assert_none(TTL).await;
    assert_eq!(backend.calls_of(Op::Release).len(), releases);
    // A second call has no effect.
    let (is_done, took) = timed(locks.clone().shutdown()).await;
    assert!(is_done && took < SLACK);
}

fn assert_shut_down<T>(answer: Result<T, LockError>) {
    let error = answer.err().expect("an error");
    assert_matches!(
        error,
        LockError::Lost {
            reason: LossReason::ShutDown,
            ..
        }
    );
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_every_wait() {
    for scenario in 0..4 {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let locks = locks(&backend);
        backend.steal("k", HOUR);
        match scenario {
            0 => {}
            1 => {
                _ = backend
                    .on(Op::Acquire)
                    .always(Effect::FailBefore(refused()))
            }
            2 => {
                _ = backend
                    .on(Op::Subscribe)
                    .always(Effect::FailBefore(refused()))
            }
            _ => _ = backend.on(Op::Subscribe).always(Effect::HangBefore),
        }
        let waiters: Vec<_> = (0..20)
            .map(|_| {
                let lock = locks.lock("k").with_retry(every(HOUR));
                spawn(async move { lock.acquire().await })
            })
            .collect();
        sleep(SECOND).await;
        let calls = backend.calls().len();
        let (is_done, took) = timed(locks.shutdown()).await;
        assert!(is_done && took < SLACK, "{scenario}: {took:?}");
        for waiter in waiters {
            let (answer, took) = timed(waiter).await;
            let error = answer.unwrap().unwrap_err();
            assert_matches!(error, LockError::Closed { .. });
            assert!(took < SLACK, "{scenario}: {took:?}");
        }
        leaks.assert_none(CLEAN).await;
        assert_eq!(backend.subscriptions(), 0);
        assert_eq!(
            backend.calls().len(),
            calls,
            "{scenario}: sent after the end"
        );
    }
}

fn ordered() -> Scripted {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_order(true);
    backend.with_capabilities(capabilities)
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_until_the_waiters_have_left_the_stores_queue() {
    let backend = ordered();
    backend.steal("k", HOUR);
    backend.on(Op::Leave).always(Effect::DelayBefore(SECOND));
    let locks = locks(&backend);
    let _waiters = waiters(&locks.lock("k"), 3).await;
    sleep(100 * MS).await;
    let (is_done, took) = timed(locks.shutdown()).await;
    assert!(is_done && is_about(took, SECOND), "{took:?}");
    assert_eq!(count(&backend, Op::Leave), 1);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_fails_no_shutdown() {
    let backend = ordered();
    backend.steal("k", HOUR);
    let locks = locks(&backend);
    let mut waiter = acquiring(&locks.lock("k"));
    tokio::time::timeout(100 * MS, &mut waiter)
        .await
        .unwrap_err();
    let (is_done, took) = timed(locks.shutdown()).await;
    assert!(is_done && took < SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_when_a_shutdown_is_over() {
    // A waiter that has just subscribed does not try again.
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let thief = backend.steal("k", HOUR);
    backend.on(Op::Subscribe).always(Effect::Ask);
    let lock = locks.lock("k");
    let waiter = spawn(async move { lock.acquire().await });
    let subscribe = backend.next_call().await;
    let (is_done, ()) = tokio::join!(locks.shutdown(), async { subscribe.reply_honestly().await });
    assert!(is_done);
    let error = waiter.await.unwrap().unwrap_err();
    assert_matches!(error, LockError::Closed { .. });
    assert_eq!(backend.calls_of(Op::Acquire).len(), 1);
    assert_eq!(backend.entries()["k"].owner, thief);
}

#[tokio::test(start_paused = true)]
async fn a_grant_during_a_shutdown_is_released() {
    for effect in [Effect::DelayAfter(SECOND), Effect::DelayBefore(SECOND)] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let locks = locks(&backend);
        backend.on(Op::Acquire).next(effect);
        let lock = locks.lock("k");
        let waiter = spawn(async move { lock.acquire().await });
        sleep(500 * MS).await;
        assert!(locks.shutdown().await);
        assert!(
            is_free(&backend),
            "it waits for the attempt and its release"
        );
        let error = waiter.await.unwrap().unwrap_err();
        assert_matches!(error, LockError::Closed { .. });
        leaks.assert_none(CLEAN).await;
        let releases = backend.calls_of(Op::Release).len();
        assert_eq!(releases, 1, "granted, so that nothing comes late");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_background_releases() {
    let backend = Scripted::honest();
    let locks = locks(&backend).with_ttl(SECOND);
    backend.on(Op::Acquire).next(Effect::LoseReply(cut()));
    backend.on(Op::Release).next(Effect::FailBefore(refused()));
    assert!(locks.lock("k").try_acquire().await.is_err());
    let dropped = locks.lock("dropped").acquire().await.unwrap();
    backend.on(Op::Release).next(Effect::FailBefore(refused()));
    drop(dropped);
    assert!(!is_free(&backend));
    assert!(locks.shutdown().await);
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_in_time_whatever_the_backend_does() {
    for effect in [
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::FailBefore(refused()),
        Effect::LoseReply(cut()),
        Effect::Panic,
    ] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let locks = locks(&backend);
        let guard = locks.lock("k").acquire().await.unwrap();
        for op in Op::ALL {
            backend.on(op).always(effect.clone());
        }
        let trying = locks.lock("other");
        let trying = spawn(async move { trying.try_acquire().await });
        sleep(MS).await;
        let (_, took) = timed(locks.shutdown()).await;
        assert!(took < 5 * SECOND + SLACK, "{effect:?}: {took:?}");
        assert!(!guard.is_held());
        let (_, took) = timed(locks.shutdown()).await;
        assert!(took < 5 * SECOND + SLACK, "{effect:?}: {took:?}");
        drop(guard);
        drop(trying.await);
        leaks.assert_none(2 * TTL).await;
    }
}

#[test]
fn a_shutdown_reaches_the_locks_of_every_runtime() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let (first, second) = (multi(), single());
    // The first runtime has a waiter but no lease when the second takes its first lock.
    let thief = backend.steal("k", HOUR);
    let lock = locks.lock("k");
    let waiter = first.spawn(async move { lock.acquire().await });
    while backend.subscriptions() == 0 {
        thread::sleep(MS);
    }
    let other = second.block_on(locks.lock("other").acquire()).unwrap();
    assert_eq!(backend.entries()["k"].owner, thief);
    backend.evict("k");
    backend.wake("k");
    let guard = first.block_on(waiter).unwrap().unwrap();
    assert!(second.block_on(locks.shutdown()));
    assert!(!other.is_held() && !guard.is_held());
    assert_eq!(second.block_on(guard.lost()), LossReason::ShutDown);
    assert!(is_free(&backend));
}

#[test]
fn a_shutdown_does_not_wait_for_runtimes_that_have_ended() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let (first, second) = (multi(), paused());
    let guard = first.block_on(locks.lock("k").acquire()).unwrap();
    drop(first);
    let (is_done, took) = second.block_on(async { timed(locks.shutdown()).await });
    assert!(is_done && took < SECOND, "{took:?}");
    assert!(!guard.is_held());
    drop(guard);
}

// Shutdown on several threads

/// Waits until the current runtime has `count` tasks.
async fn until_tasks(count: usize) {
    let metrics = Handle::current().metrics();
    poll_fn(|context| {
        if metrics.num_alive_tasks() >= count {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The result of `f`. Fails if `f` does not return.
fn within<T: Send + 'static>(f: impl FnOnce() -> T + Send + 'static) -> T {
    let (done, result) = mpsc::channel();
    thread::spawn(move || done.send(f()));
    let result = result.recv_timeout(30 * SECOND);
    result.expect("it ends")
}

/// After the schedule's task, the runtime polls the shutdown, and not the renewal that was started.
#[test]
fn a_shutdown_ends_although_a_renewal_is_about_to_start() {
    for policy in [GuardPolicy::Release, GuardPolicy::LeaveToExpire] {
        let locks = often_renewed(locks(&Scripted::honest())).with_guard(policy);
        let ended = within(move || {
            let builder = &mut Builder::new_current_thread();
            let runtime = builder.enable_time().event_interval(1).build().unwrap();
            runtime.block_on(async {
                let guard = locks.lock("k").acquire().await.unwrap();
                until_tasks(2).await;
                if policy == GuardPolicy::Release {
                    guard.release().await.unwrap();
                } else {
                    drop(guard);
                }
                locks.shutdown().await
            })
        });
        assert!(ended);
    }
}

#[test]
fn a_shutdown_ends_although_a_renewal_does_not_run() {
    let backend = Scripted::honest();
    let locks = often_renewed(locks(&backend));
    let builder = &mut Builder::new_current_thread();
    let undriven = builder.enable_time().event_interval(1).build().unwrap();
    let guard = undriven.block_on(async {
        let guard = locks.lock("k").acquire().await.unwrap();
        until_tasks(2).await;
        guard
    });
    assert!(backend.calls_of(Op::Renew).is_empty());
    let driven = single();
    driven.block_on(guard.release()).unwrap();
    assert!(within(move || driven.block_on(locks.shutdown())));
    drop(undriven);
}

#[test]
fn a_shutdown_right_after_releases_ends() {
    for round in 0..8 {
        let ended = within(move || {
            single().block_on(async {
                let backend = Scripted::honest();
                let locks = often_renewed(locks(&backend));
                let mut guards = Vec::new();
                for n in 0..40 {
                    guards.push(locks.lock(format!("k{n}")).acquire().await.unwrap());
                }
                let life = spawn(async move {
                    // During the first renewals.
                    sleep((100 + 12 * round) * MS).await;
                    for guard in guards {
                        guard.release().await.unwrap();
                    }
                    locks.shutdown().await
                });
                life.await.unwrap()
            })
        });
        assert!(ended, "round {round}");
    }
}

thread_local! {
    static KEPT: RefCell<Option<Runtime>> = const { RefCell::new(None) };
}

/// The runtime ends with the thread, when tokio's clock is gone already.
#[test]
fn a_renewal_can_be_dropped_without_a_clock() {
    // After this, tokio looks for a paused clock.
    let builder = &mut Builder::new_current_thread();
    drop(builder.enable_time().start_paused(true).build().unwrap());
    let backend = Scripted::honest();
    backend.on(Op::Renew).always(Effect::HangBefore);
    let locks = locks(&backend).with_ttl(20 * SECOND);
    let (lock, seen) = (locks.lock("k"), backend.clone());
    let thread = thread::spawn(move || {
        // Registered first, and so dropped after tokio's own thread-locals.
        KEPT.with_borrow_mut(|_| ());
        let renewal = RenewalPolicy::per_ttl(60);
        let runtime = single();
        let guard = runtime.block_on(async {
            let guard = lock.with_renewal(renewal).acquire().await.unwrap();
            while seen.calls_of(Op::Renew).is_empty() {
                sleep(MS).await;
            }
            guard
        });
        KEPT.set(Some(runtime));
        guard
    });
    let guard = thread.join().unwrap();
    backend.on(Op::Renew).clear();
    assert!(guard.is_held());
    let other = single();
    other.block_on(guard.extend(SECOND)).unwrap();
    assert!(other.block_on(locks.shutdown()));
    assert!(!guard.is_held());
}

/// Shuts down while another thread repeats `what`. Nothing may be held or left behind after that.
fn shutdown_races(what: impl Fn(&Locks, &LockGuard, usize) -> Option<LockGuard> + Sync) {
    let runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build()
        .unwrap();
    for _ in 0..300 {
        let backend = Scripted::honest();
        let policy = RenewalPolicy::default().while_progressing(Duration::from_nanos(1));
        let locks = locks(&backend).with_renewal(policy);
        let guard = runtime.block_on(locks.lock("k").try_acquire()).unwrap();
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            let racing = scope.spawn(|| {
                let _entered = runtime.enter();
                let mut taken = Vec::new();
                for n in 0.. {
                    // The main thread may come late, and must still release all locks in time.
                    if stop.load(Ordering::SeqCst) || taken.len() >= 1000 {
                        break;
                    }
                    taken.extend(what(&locks, &guard, n));
                }
                taken
            });
            thread::sleep(Duration::from_micros(200));
            assert!(runtime.block_on(locks.shutdown()));
            assert!(!guard.is_held(), "held after the shutdown");
            stop.store(true, Ordering::SeqCst);
            let taken = racing.join().unwrap();
            assert!(
                taken.iter().all(|guard| !guard.is_held()),
                "held after the shutdown"
            );
        });
        assert!(
            backend.entries().is_empty(),
            "left behind: {:?}",
            backend.entries()
        );
    }
}

#[test]
fn a_shutdown_misses_no_lock_that_is_taken_on_another_thread() {
    shutdown_races(|locks, _, n| {
        Handle::current()
            .block_on(locks.lock(format!("k{n}")).try_acquire())
            .ok()
    });
}

#[test]
fn a_shutdown_misses_no_lock_that_is_extended_on_another_thread() {
    shutdown_races(|_, guard, _| {
        let _ = Handle::current().block_on(guard.extend(Duration::from_millis(1)));
        None
    });
}

#[test]
fn a_shutdown_misses_no_lock_that_is_rescheduled_on_another_thread() {
    shutdown_races(|_, guard, _| {
        guard.checkpoint();
        None
    });
}

/// Shuts down while waiters come, leave and hand the lock off.
#[test]
fn a_shutdown_leaves_no_entry() {
    let runtime = Builder::new_multi_thread()
        .worker_threads(4)
        .enable_time()
        .build()
        .unwrap();
    for handoff in [
        LocalHandoff::never(),
        LocalHandoff::at_most(1000).within(HOUR),
    ] {
        for round in 0..500 {
            let backend = Scripted::honest();
            let locks = locks(&backend).with_local_handoff(handoff).with_wait(HOUR);
            let tasks: Vec<_> = (0..6)
                .map(|n| {
                    let lock = locks.lock("k");
                    runtime.spawn(async move {
                        loop {
                            let limit = Duration::from_micros(30 * (1 + n));
                            match tokio::time::timeout(limit, lock.acquire()).await {
                                Err(_) => {}
                                Ok(Err(_)) => break,
                                Ok(Ok(guard)) if n % 2 == 0 => drop(guard),
                                Ok(Ok(guard)) => drop(guard.release().await),
                            }
                        }
                    })
                })
                .collect();
            thread::sleep(Duration::from_micros(300 + round % 700));
            // On this thread, so that nothing happens between the answer and the check.
            let ended = runtime.block_on(locks.shutdown());
            let left = backend.entries();
            assert!(ended && left.is_empty(), "{handoff:?} {round}: {left:?}");
            for task in tasks {
                runtime.block_on(task).unwrap();
            }
        }
    }
}
