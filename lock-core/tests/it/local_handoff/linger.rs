//! Leases that linger after their release, for a task that comes back.

use std::assert_matches;

use super::*;

const LINGER: Duration = Duration::from_millis(20);

fn lingering(backend: &Scripted) -> DistributedLock {
    handing_off(backend).with_local_handoff(endless().with_linger(LINGER))
}

/// Lets a lease of `lock` linger, and returns the token of its last guard.
async fn linger(backend: &Scripted, lock: &DistributedLock) -> u64 {
    let guard = contended(backend, lock).await;
    let (last, loss) = (token(&guard), guard.loss());
    guard.release().await.unwrap();
    assert!(!is_free(backend) && !loss.is_held());
    last
}

async fn time_until_free(backend: &Scripted) -> Duration {
    let start = Moment::now();
    while !is_free(backend) {
        sleep(MS).await;
    }
    start.elapsed()
}

fn assert_near(actual: Duration, expected: Duration) {
    assert!(actual.abs_diff(expected) <= 2 * MS, "{actual:?}");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_comes_back_gets_a_greater_token_without_a_request() {
    let (backend, leaks) = (on_any_runtime(), LeakCheck::start());
    let lock = lingering(&backend);
    let mut last = linger(&backend, &lock).await;
    let requests = backend.calls().len();
    for turn in 0..12 {
        let guard = match turn % 3 {
            0 => lock.acquire().await,
            1 => lock.try_acquire().await,
            _ => lock.clone().with_wait(Duration::ZERO).acquire().await,
        };
        let guard = guard.unwrap();
        assert!(guard.is_held() && token(&guard) > last);
        assert!(lock.try_acquire().await.unwrap_err().is_busy());
        last = token(&guard);
        match turn % 2 {
            0 => drop(guard),
            _ => guard.release().await.unwrap(),
        }
        sleep(LINGER / 2).await;
    }
    assert_eq!(backend.calls().len(), requests);
    assert_quiet(&backend, &leaks, LINGER).await;
    assert!(token(&lock.acquire().await.unwrap()) > last);
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_released_if_no_task_comes_back() {
    let (backend, leaks) = (on_any_runtime(), LeakCheck::start());
    linger(&backend, &lingering(&backend)).await;
    let releases = count(&backend, Op::Release);
    assert_near(time_until_free(&backend).await, LINGER);
    assert_quiet(&backend, &leaks, MS).await;
    assert_eq!(count(&backend, Op::Release), releases + 1);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_free_is_never_kept() {
    for fencing in [true, false] {
        let backend = on_any_runtime();
        let capabilities = backend.capabilities().with_fencing(fencing);
        let backend = backend.with_capabilities(capabilities);
        let lock = lingering(&backend);
        for turn in 0..4 {
            if turn == 2 {
                // A failed attempt is no contention.
                backend.on(Op::Acquire).next(Effect::FailBefore(refused()));
            }
            lock.acquire().await.unwrap().release().await.unwrap();
            assert!(is_free(&backend), "fencing: {fencing}, turn {turn}");
        }
        contended(&backend, &lock).await.release().await.unwrap();
        assert_near(time_until_free(&backend).await, LINGER);
        lock.acquire().await.unwrap().release().await.unwrap();
        assert!(is_free(&backend), "after the contention");
    }
}

#[tokio::test(start_paused = true)]
async fn some_contended_locks_do_not_linger() {
    let backend = on_any_runtime();
    let one_token = Locks::new(Odd {
        grants_one_token: true,
        ..Odd::new(&backend)
    });
    let (option, bound) = (endless().with_linger(LINGER), Scripted::honest());
    for (case, backend, lock) in [
        ("no option", &backend, handing_off(&backend)),
        ("shared", &backend, lingering(&backend).permits(2)),
        (
            "one token",
            &backend,
            one_token.lock("k").with_local_handoff(option),
        ),
        ("bound to its runtime", &bound, lingering(&bound)),
    ] {
        contended(backend, &lock).await.release().await.unwrap();
        assert!(is_free(backend), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_limits_end_a_series_of_turns() {
    for (handoff, hold, turns) in [
        (LocalHandoff::at_most(3).within(HOUR), Duration::ZERO, 4),
        (endless(), Duration::ZERO, 64),
        (endless().within(95 * MS), 10 * MS, 10),
    ] {
        let backend = on_any_runtime();
        let lock = lock(&backend).with_local_handoff(handoff.with_linger(LINGER));
        let mut guard = contended(&backend, &lock).await;
        for turn in 1.. {
            if !hold.is_zero() {
                sleep(hold).await;
            }
            guard.release().await.unwrap();
            if is_free(&backend) {
                assert_eq!(turn, turns, "{handoff:?}");
                break;
            }
            guard = lock.acquire().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_does_not_linger_beyond_the_time_limit() {
    let backend = on_any_runtime();
    let handoff = endless().within(LINGER).with_linger(LINGER);
    let guard = contended(&backend, &lock(&backend).with_local_handoff(handoff)).await;
    sleep(LINGER / 2).await;
    guard.release().await.unwrap();
    assert_near(time_until_free(&backend).await, LINGER / 2);
}

#[tokio::test(start_paused = true)]
async fn processes_in_a_loop_take_equal_turns_with_few_requests() {
    const PROCESSES: u32 = 8;
    let backend = on_any_runtime();
    let capabilities = backend.capabilities().with_order(true);
    let backend = backend.with_capabilities(capabilities);
    backend.on(Op::Release).always(Effect::DelayAfter(MS));
    let (start, newest) = (Moment::now(), Arc::new(Mutex::new(0)));
    let process = |_| {
        let lock = lock(&backend).with_local_handoff(LocalHandoff::default().with_linger(MS));
        let newest = Arc::clone(&newest);
        spawn(async move {
            let mut turns = 0;
            while start.elapsed() < SECOND {
                let (guard, took) = timed(lock.acquire()).await;
                // `within` and one hold for each process.
                assert!(took <= PROCESSES * 6 * MS, "{took:?}");
                let guard = guard.unwrap();
                let before = std::mem::replace(&mut *newest.lock().unwrap(), token(&guard));
                assert!(token(&guard) > before);
                sleep(MS).await;
                guard.release().await.unwrap();
                turns += 1;
            }
            turns
        })
    };
    let mut turns: Vec<usize> = Vec::new();
    for process in (0..PROCESSES).map(process).collect::<Vec<_>>() {
        turns.push(process.await.unwrap());
    }
    turns.sort_unstable();
    assert!(turns[0] * 10 >= turns[7] * 9, "{turns:?}");
    let releases = count(&backend, Op::Release);
    assert!(releases * 4 < turns.iter().sum(), "{releases}, {turns:?}");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_cannot_take_the_lease_gets_a_new_grant_at_once() {
    type Change = fn(DistributedLock) -> DistributedLock;
    let others: [Change; 4] = [
        |lock| lock.with_ttl(TTL + MS),
        |lock| lock.with_label("other"),
        |lock| lock.with_local_handoff(LocalHandoff::never()),
        |lock| lock.permits(2),
    ];
    for other in others {
        for waits in [true, false] {
            let backend = on_any_runtime();
            let lock = lingering(&backend);
            let last = linger(&backend, &lock).await;
            let (other, before) = (other(lock), round_trips(&backend));
            let guard = match waits {
                true => soon("acquire", other.acquire()).await,
                false => soon("try_acquire", other.try_acquire()).await,
            };
            assert_eq!(round_trips(&backend), before + 2, "{other:?}");
            let guard = guard.unwrap();
            assert!(token(&guard) > last);
            guard.release().await.unwrap();
            assert!(is_free(&backend));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_the_option_leaves_no_lingering_lease() {
    for (waits, requests) in [(true, 0), (false, 2)] {
        let backend = on_any_runtime();
        let lock = lingering(&backend);
        linger(&backend, &lock).await;
        let (plain, before) = (lock.with_local_handoff(endless()), round_trips(&backend));
        let guard = match waits {
            true => plain.acquire().await,
            false => plain.try_acquire().await,
        };
        assert_eq!(round_trips(&backend), before + requests);
        guard.unwrap().release().await.unwrap();
        assert!(is_free(&backend));
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_asks_the_store_if_the_lease_cannot_be_renewed() {
    let backend = on_any_runtime();
    let lock = lingering(&backend).with_renewal(RenewalPolicy::never());
    linger(&backend, &lock).await;
    sleep(LINGER / 2).await;
    // A holder that does not renew needs a whole ttl, so the lease is renewed first.
    backend.evict("k");
    let guard = soon("a new grant", lock.try_acquire()).await.unwrap();
    assert!(guard.remaining() <= backend.entries()["k"].remaining);
    assert_eq!(count(&backend, Op::Renew), 1);
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_does_not_call_a_lingering_lock_busy_if_the_store_is_silent() {
    let backend = on_any_runtime();
    let lock = lingering(&backend).with_renewal(RenewalPolicy::never());
    linger(&backend, &lock).await;
    sleep(LINGER / 2).await;
    for op in [Op::Renew, Op::Release] {
        backend.on(op).always(Effect::HangBefore);
    }
    let error = lock.try_acquire().await.unwrap_err();
    assert!(!error.is_busy() && error.is_retryable(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_lost_lease_does_not_linger() {
    let backend = on_any_runtime();
    let lock = lingering(&backend);
    let guard = contended(&backend, &lock).await;
    backend.steal("k", HOUR);
    guard.lost().await;
    assert_eq!(loss_of(guard.release().await), LossReason::Taken);
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_expires_while_it_lingers_is_not_taken() {
    let backend = on_any_runtime();
    let lock = lingering(&backend);
    linger(&backend, &lock).await;
    lock_core::suspend(TTL);
    let thief = backend.steal("k", HOUR);
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    sleep(SECOND).await;
    assert!(backend.entries()["k"].owner == thief);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_was_taken_again_can_be_kept_or_handed_over() {
    let backend = on_any_runtime();
    let lock = lingering(&backend);
    linger(&backend, &lock).await;
    let guard = lock.acquire().await.unwrap();
    let last = token(&guard);
    let ticket = guard.into_ticket().await.unwrap();
    sleep(2 * LINGER).await;
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    let resuming = locks(&backend).with_local_handoff(endless().with_linger(LINGER));
    let guard = resuming.resume(&ticket).await.unwrap();
    assert!(token(&guard) > last);
    guard.release().await.unwrap();
    assert!(is_free(&backend));

    linger(&backend, &lock).await;
    lock.acquire().await.unwrap().keep_for(HOUR).await.unwrap();
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    sleep(HOUR / 2).await;
    assert!(is_about(backend.entries()["k"].remaining, HOUR / 2));
}

#[tokio::test(start_paused = true)]
async fn dropped_futures_leave_nothing_behind() {
    for case in 0..4 {
        let (backend, leaks) = (on_any_runtime(), LeakCheck::start());
        // The next caller must wait for a renewal, or with another ttl for the release.
        let lock = lingering(&backend).with_renewal(RenewalPolicy::never());
        let guard = contended(&backend, &lock).await;
        poll_once(&mut Box::pin(guard.release())).await;
        sleep(MS).await;
        assert!(!is_free(&backend));
        backend.on(Op::Renew).always(Effect::DelayBefore(MS));
        let lock = lock.with_ttl(if case < 2 { TTL } else { 2 * TTL });
        match case % 2 {
            0 => poll_once(&mut Box::pin(lock.acquire())).await,
            _ => poll_once(&mut Box::pin(lock.try_acquire())).await,
        }
        assert_quiet(&backend, &leaks, LINGER + SLACK).await;
        drop(soon("a free lock", lock.try_acquire()).await.unwrap());
        assert_quiet(&backend, &leaks, SLACK).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_releases_a_lingering_lease() {
    let (backend, leaks) = (on_any_runtime(), LeakCheck::start());
    let locks = locks(&backend).with_local_handoff(endless().with_linger(SECOND));
    linger(&backend, &locks.lock("k")).await;
    assert!(soon("the shutdown", locks.shutdown()).await);
    assert!(is_free(&backend));
    assert_quiet(&backend, &leaks, MS).await;
}

#[tokio::test(start_paused = true)]
async fn a_linger_beyond_the_limits_is_invalid() {
    let backend = on_any_runtime();
    for (handoff, advice) in [
        (LocalHandoff::default().with_linger(6 * MS), "at most 5ms"),
        (endless().with_linger(OP + MS), "at most 2s"),
        (endless().with_linger(Duration::MAX), "at most 2s"),
        (LocalHandoff::never().with_linger(MS), "hand-offs are off"),
    ] {
        let lock = lock(&backend).with_local_handoff(handoff);
        let error = lock.acquire().await.unwrap_err();
        assert_matches!(error, LockError::Invalid { .. });
        assert!(error.to_string().contains(advice), "{error}");
    }
    assert!(backend.calls().is_empty());
    let off = LocalHandoff::never().with_linger(Duration::ZERO);
    assert_eq!(off, LocalHandoff::never());
}
