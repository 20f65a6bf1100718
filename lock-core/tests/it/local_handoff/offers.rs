//! Offers that no waiter accepts: it was dropped, its runtime has ended, or the locks are shut
//! down.

use std::assert_matches;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_dropped_waiter_passes_the_lease_on() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let lock = handing_off(&backend);
    let (guard, gone) = with_idle_waiter(&lock).await;
    let after = waiter(&lock);
    yield_now().await;
    let before = round_trips(&backend);
    guard.release().await.unwrap();
    drop(gone);
    let guard = granted(after).await;
    assert_eq!(round_trips(&backend), before);
    // Without another waiter, it is released.
    let mut gone = acquiring(&lock);
    poll_once(&mut gone).await;
    drop(guard);
    drop(gone);
    assert_quiet(&backend, &leaks, MS).await;
    assert_eq!(round_trips(&backend), before + 1);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_waiter_leaves_its_subscription_to_the_next() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    backend.steal("k", HOUR);
    let first = waiter(&lock);
    sleep(MS).await;
    let mut gone = acquiring(&lock);
    poll_once(&mut gone).await;
    let mut after = waiters(&lock, 2).await;
    backend.evict("k");
    backend.wake("k");
    let guard = granted(first).await;
    guard.release().await.unwrap();
    drop(gone);
    let guard = granted(next(&mut after)).await;
    assert_eq!(backend.subscriptions(), 1);
    guard.release().await.unwrap();
    granted(next(&mut after)).await.release().await.unwrap();
    assert_eq!(backend.subscriptions(), 0);
    assert_eq!(count(&backend, Op::Subscribe), 1);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_is_skipped() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let lock = handing_off(&backend);
    let (guard, mut stopped) = with_idle_waiter(&lock).await;
    let after = waiter(&lock);
    yield_now().await;
    let before = round_trips(&backend);
    guard.release().await.unwrap();
    let (guard, took) = timed(after).await;
    assert!(took < 3 * OFFER, "{took:?}");
    assert_eq!(
        round_trips(&backend),
        before,
        "it was handed off to the next waiter"
    );
    drop(guard.unwrap().unwrap());
    // That lease was released, because the only waiter does not run.
    assert_free_for_others(&backend, SLACK).await;

    // A single waiter that does not run does not block other processes.
    let guard = with_spare_tokens(&lock).await;
    let mut alone = acquiring(&lock);
    poll_once(&mut stopped).await;
    poll_once(&mut alone).await;
    guard.release().await.unwrap();
    assert_free_for_others(&backend, 3 * OFFER).await;
    // When it is polled again, it gets the lock.
    drop(stopped.await.unwrap());
    drop(alone.await.unwrap());
    assert_quiet(&backend, &leaks, CLEAN).await;
}

#[tokio::test(start_paused = true)]
async fn an_offer_ends_with_the_lease() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let lock = handing_off(&backend).with_ttl(100 * MS);
    let (guard, late) = with_idle_waiter(&lock).await;
    guard.release().await.unwrap();
    tokio::time::advance(99 * MS).await;
    let guard = late.await.unwrap();
    assert!(guard.remaining() > 50 * MS, "a new grant");
    assert!(guard.remaining() <= backend.entries()["k"].remaining);
    guard.release().await.unwrap();
    assert_quiet(&backend, &leaks, CLEAN).await;
}

#[test]
fn the_new_holders_runtime_renews_the_lease() {
    let backend = Scripted::honest();
    // The clock of the second runtime may be some seconds ahead.
    let ttl = 60 * SECOND;
    let lock = handing_off(&backend)
        .with_ttl(ttl)
        .with_renewal(RenewalPolicy::per_ttl(8));
    let (ends, stays) = (paused(), paused());
    let guard = ends.block_on(async { with_spare_tokens(&lock).await });
    let waiting = stays.block_on(waiters(&lock, 1)).remove(0);
    let before = round_trips(&backend);
    ends.block_on(guard.release()).unwrap();
    let guard = stays.block_on(waiting).unwrap().unwrap();
    assert_eq!(round_trips(&backend), before);
    drop(ends);
    stays.block_on(async {
        sleep(2 * ttl).await;
        assert!(guard.is_held(), "renewed by its own runtime");
        guard.release().await.unwrap();
    });
    assert!(is_free(&backend));
}

#[test]
fn an_offer_to_a_runtime_that_ends_is_released() {
    for ends in [true, false] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        let (other, stays) = (paused(), paused());
        let guard = stays.block_on(async { with_spare_tokens(&lock).await });
        other.block_on(async {
            drop(waiter(&lock));
            yield_now().await;
        });
        stays.block_on(async {
            guard.release().await.unwrap();
            assert!(!is_free(&backend), "the lease is offered");
        });
        let other = (!ends).then_some(other);
        stays.block_on(assert_free_for_others(&backend, 10 * OFFER));
        drop(other);
    }
}

#[test]
fn an_offer_from_a_runtime_that_ended_is_released() {
    for ends in [false, true] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend).with_ttl(HOUR);
        let (giver, stays) = (paused(), paused());
        let guard = giver.block_on(with_spare_tokens(&lock));
        let mut receiver = acquiring(&lock);
        stays.block_on(poll_once(&mut receiver));
        giver.block_on(guard.release()).unwrap();
        assert!(!is_free(&backend), "the lease is offered");
        let giver = (!ends).then_some(giver);
        stays.block_on(async {
            drop(receiver);
            assert_free_for_others(&backend, 10 * OFFER).await;
        });
        drop(giver);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_releases_an_offered_lease() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let locks = locks(&backend).with_local_handoff(endless());
    let lock = locks.lock("k");
    let (guard, receiving) = with_idle_waiter(&lock).await;
    guard.release().await.unwrap();
    assert!(!is_free(&backend));
    assert!(locks.shutdown().await);
    assert!(is_free(&backend));
    let error = receiving.await.unwrap_err();
    assert_matches!(error, LockError::Closed { .. });
    assert_quiet(&backend, &leaks, CLEAN).await;
}

#[tokio::test(start_paused = true)]
async fn a_handoff_survives_cancellation_at_every_point() {
    for latency in [Duration::ZERO, 5 * MS] {
        for renewal in [RenewalPolicy::default(), RenewalPolicy::never()] {
            let backend = Scripted::honest().with_latency(latency);
            let leaks = LeakCheck::start();
            let lock = handing_off(&backend);
            let receiver = lock.clone().with_renewal(renewal);
            let cuts = lock_testkit::cancel_sweep(
                |_| async {
                    let guard = lock.acquire().await.unwrap();
                    let mut first = acquiring(&lock);
                    poll_once(&mut first).await;
                    let mut second = acquiring(&receiver);
                    poll_once(&mut second).await;
                    let third = waiter(&lock);
                    guard.release().await.unwrap();
                    let guard = first.await.unwrap();
                    sleep(10 * MS).await;
                    guard.release().await.unwrap();
                    let guard = second.await.unwrap();
                    assert!(guard.is_held());
                    guard.release().await.unwrap();
                    drop(third.await.unwrap().unwrap());
                },
                async |_| {
                    assert_free_for_others(&backend, SECOND).await;
                    assert_quiet(&backend, &leaks, CLEAN).await;
                },
            )
            .await;
            assert!(cuts >= 7, "{cuts}");
        }
    }
}

// Many threads

#[test]
fn handoffs_on_many_threads_are_exclusive_and_raise_tokens() {
    let backend = Scripted::honest();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(3)
        .enable_time()
        .build()
        .unwrap();
    let inside = Arc::new(AtomicUsize::new(0));
    let newest = Arc::new(Mutex::new(0));
    // Two processes with twelve tasks each. One of them hands the lock off without a limit.
    let tasks: Vec<_> = (0..24)
        .map(|n| (n, n % 2))
        .scan(
            [
                Locks::new(backend.clone()).with_local_handoff(endless()),
                Locks::new(backend.clone()),
            ],
            |locks, (n, which)| {
                // No entry expires during the test.
                let lock = locks[which].lock("k").with_ttl(HOUR);
                let lock = lock.with_wait(100 * SECOND);
                let (inside, newest) = (Arc::clone(&inside), Arc::clone(&newest));
                Some(runtime.spawn(async move {
                    for round in 0..60 {
                        let limit = if round % 7 == 0 {
                            Duration::from_micros(80 * n as u64)
                        } else {
                            100 * SECOND
                        };
                        let Ok(guard) = timeout(limit, lock.acquire()).await else {
                            continue;
                        };
                        let guard = guard.unwrap();
                        assert_eq!(
                            inside.fetch_add(1, Ordering::SeqCst),
                            0,
                            "two tasks hold the lock"
                        );
                        let token = token(&guard);
                        {
                            let mut newest = newest.lock().unwrap();
                            assert!(token > *newest, "{token} after {newest}");
                            *newest = token;
                        }
                        if n % 3 == 0 {
                            yield_now().await;
                        }
                        assert!(guard.is_held());
                        inside.fetch_sub(1, Ordering::SeqCst);
                        match round % 2 {
                            0 => drop(guard),
                            _ => guard.release().await.unwrap(),
                        }
                    }
                }))
            },
        )
        .collect();
    runtime.block_on(async {
        for task in tasks {
            timeout(100 * SECOND, task).await.unwrap().unwrap();
        }
        let last = Locks::new(backend.clone()).lock("k");
        timeout(100 * SECOND, last.acquire())
            .await
            .unwrap()
            .unwrap()
            .release()
            .await
            .unwrap();
    });
    let (acquires, holds) = (count(&backend, Op::Acquire), 24 * 60);
    assert!(acquires < holds, "{acquires} attempts for {holds} holds");
}
