//! What the next holder gets, and that nothing of the previous guard remains.

use super::*;

// Hand-offs

#[tokio::test(start_paused = true)]
async fn a_handoff_needs_no_round_trip_and_raises_the_fencing_token() {
    for dropped in [false, true] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let lock = handing_off(&backend);
        let (mut guard, waiting) = queue_of(&lock, 30).await;
        let (calls, owner) = (backend.calls().len(), backend.entries()["k"].owner.clone());
        let (fence, mut newest) = (Fence::new(), guard.fencing_token().unwrap());
        for waiting in waiting {
            fence.admit(newest).unwrap();
            match dropped {
                false => guard.release().await.unwrap(),
                true => drop(guard),
            }
            guard = granted(waiting).await;
            let token = guard.fencing_token().unwrap();
            assert!(guard.is_held() && token > newest);
            newest = token;
            assert!(guard.remaining() <= backend.entries()["k"].remaining);
        }
        assert_eq!(backend.calls().len(), calls);
        assert_eq!(backend.entries()["k"].owner, owner, "one lease");
        guard.release().await.unwrap();
        assert_quiet(&backend, &leaks, CLEAN).await;
        // The token of the next grant is greater than all of them.
        assert!(lock.acquire().await.unwrap().fencing_token().unwrap() > newest);
    }
}

#[tokio::test(start_paused = true)]
async fn spare_tokens_are_reserved_only_with_a_waiter() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    for _ in 0..3 {
        lock.acquire().await.unwrap().release().await.unwrap();
        lock.try_acquire().await.unwrap().release().await.unwrap();
    }
    let (guard, waiting) = queue_of(&lock, 1).await;
    guard.release().await.unwrap();
    for waiting in waiting {
        granted(waiting).await.release().await.unwrap();
    }
    let asked: Vec<_> = backend
        .calls_of(Op::Acquire)
        .iter()
        .map(|call| call.tokens.unwrap())
        .collect();
    assert_eq!(asked, [1, 1, 1, 1, 1, 1, 1, 64]);
    // At most as many as the limit needs.
    let backend = Scripted::honest();
    let lock = handing_off(&backend).with_local_handoff(LocalHandoff::at_most(3).within(HOUR));
    drop(queue_of(&lock, 1).await);
    assert_eq!(backend.calls_of(Op::Acquire)[1].tokens, Some(4));
}

#[tokio::test(start_paused = true)]
async fn no_spare_tokens_are_reserved_without_a_possible_handoff() {
    type Change = fn(DistributedLock) -> DistributedLock;
    let same: Change = |lock| lock;
    let leaves: Change = |lock| lock.with_guard(GuardPolicy::LeaveToExpire);
    let cases: [(Change, Change, u16); 6] = [
        (same, same, 64),
        (same, leaves, 64),
        (leaves, same, 1),
        (same, |lock| lock.with_ttl(TTL - MS), 1),
        (same, |lock| lock.with_label("another"), 1),
        (
            same,
            |lock| lock.with_local_handoff(LocalHandoff::never()),
            1,
        ),
    ];
    for (asker, follower, tokens) in cases {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        let first = lock.acquire().await.unwrap();
        let asker = waiters(&asker(lock.clone()), 1).await.remove(0);
        let follower = waiters(&follower(lock), 1).await;
        first.release().await.unwrap();
        drop(granted(asker).await);
        assert_eq!(backend.calls_of(Op::Acquire)[1].tokens, Some(tokens));
        drop(follower);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_holder_inherits_the_confirmed_deadline() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let (guard, mut waiting) = queue_of(&lock, 2).await;
    sleep(2 * SECOND).await;
    let left = guard.remaining();
    guard.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    assert!(guard.remaining() <= left, "no request was sent since");
    assert!(guard.remaining() + SLACK > left);
    // It is renewed when the previous guard would have been, and its extension counts for the next
    // holder.
    sleep(TTL / 3 - 2 * SECOND + 10 * MS).await;
    assert_eq!(count(&backend, Op::Renew), 1);
    sleep(2 * TTL).await;
    assert!(guard.is_held());
    guard.renew_for(TTL).await.unwrap();
    sleep(SECOND).await;
    let left = guard.remaining();
    guard.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    assert!(guard.remaining() <= left && guard.remaining() + SLACK > left);
    assert!(guard.remaining() <= backend.entries()["k"].remaining);
}

#[tokio::test(start_paused = true)]
async fn the_previous_guard_has_ended() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let (guard, mut waiting) = queue_of(&lock, 1).await;
    let loss = guard.loss();
    let told = spawn({
        let loss = loss.clone();
        async move { loss.lost().await }
    });
    yield_now().await;
    guard.release().await.unwrap();
    assert!(!loss.is_held(), "it ends before the next guard exists");
    assert_eq!(
        soon("the signal", told).await.unwrap(),
        LossReason::Released
    );
    let guard = granted(next(&mut waiting)).await;
    sleep(HOUR).await;
    assert!(guard.is_held() && !loss.is_held());
    backend.evict("k");
    assert_eq!(guard.lost().await, LossReason::Absent);
    assert_eq!(
        loss.lost().await,
        LossReason::Released,
        "the handle reports the release only"
    );
}

#[tokio::test(start_paused = true)]
async fn a_late_write_of_the_previous_holder_is_rejected() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let (guard, mut waiting) = queue_of(&lock, 2).await;
    let fence = Fence::new();
    let first = guard.fencing_token().unwrap();
    fence.admit(first).unwrap();
    drop(guard);
    let guard = granted(next(&mut waiting)).await;
    let second = guard.fencing_token().unwrap();
    fence.admit(second).unwrap();
    assert_eq!(fence.admit(first).unwrap_err().newest, second);
    drop(guard);
    let guard = granted(next(&mut waiting)).await;
    fence.admit(guard.fencing_token().unwrap()).unwrap();
    assert!(fence.admit(second).is_err());
}

#[tokio::test(start_paused = true)]
async fn a_leaked_guard_after_a_handoff_counts_until_its_deadline() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend).with_renewal(RenewalPolicy::never());
    let (guard, mut waiting) = queue_of(&lock, 2).await;
    guard.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    let left = guard.remaining();
    std::mem::forget(guard);
    let busy = lock.try_acquire().await.unwrap_err();
    assert!(busy.holder().is_some(), "{busy:?}");
    let (guard, took) = timed(next(&mut waiting)).await;
    assert!(took + SLACK >= left && took <= TTL + SECOND, "{took:?}");
    let guard = guard.unwrap().unwrap();
    assert!(guard.remaining() <= backend.entries()["k"].remaining);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_extend_does_not_affect_the_next_holder() {
    for effect in [
        Effect::DelayBefore(SECOND),
        Effect::DelayAfter(SECOND),
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::DelayBeforeDetached(3 * SECOND),
    ] {
        for shortens in [false, true] {
            let backend = Scripted::honest();
            let lock = handing_off(&backend);
            let (guard, mut waiting) = queue_of(&lock, 1).await;
            backend.on(Op::Renew).next(effect.clone());
            let (releases, owner) = (
                count(&backend, Op::Release),
                backend.entries()["k"].owner.clone(),
            );
            let cut = match shortens {
                false => timeout(10 * MS, guard.extend(SECOND)).await,
                true => timeout(10 * MS, guard.renew_for(SECOND)).await,
            };
            assert!(cut.is_err(), "{effect:?}");
            drop(guard);
            let guard = granted(next(&mut waiting)).await;
            assert_eq!(
                count(&backend, Op::Release),
                releases + 1,
                "released at the store"
            );
            assert!(backend.entries()["k"].owner != owner);
            for _ in 0..100 {
                sleep(SECOND).await;
                assert!(guard.is_held());
                assert!(guard.remaining() <= backend.entries()["k"].remaining);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hold_at_most_starts_again_for_each_guard() {
    let backend = Scripted::honest();
    let renewal = RenewalPolicy::default()
        .hold_at_most(20 * SECOND)
        .while_progressing(15 * SECOND);
    let lock = handing_off(&backend).with_renewal(renewal);
    let (mut guard, mut waiting) = queue_of(&lock, 3).await;
    for _ in 0..3 {
        sleep(8 * SECOND).await;
        guard.checkpoint();
        sleep(8 * SECOND).await;
        assert!(guard.is_held());
        guard.release().await.unwrap();
        guard = granted(next(&mut waiting)).await;
    }
    assert_eq!(round_trips(&backend), 3);
    let (reason, took) = timed(guard.lost()).await;
    assert_eq!(reason, LossReason::HeldTooLong);
    assert!(is_about(took, 20 * SECOND), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn progress_starts_again_for_each_guard() {
    let backend = Scripted::honest();
    let renewal = RenewalPolicy::default().while_progressing(TTL);
    let lock = handing_off(&backend).with_renewal(renewal);
    let (guard, mut waiting) = queue_of(&lock, 1).await;
    sleep(TTL - SECOND).await;
    guard.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    let (reason, took) = timed(guard.lost()).await;
    assert_eq!(reason, LossReason::NoProgress);
    assert!(took > TTL, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn others_see_the_label_and_an_upper_bound_of_the_token() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend).with_label("me");
    let (mut guard, mut waiting) = queue_of(&lock, 3).await;
    for _ in 0..3 {
        let told = [
            lock.status().await.unwrap().unwrap(),
            lock.try_acquire()
                .await
                .unwrap_err()
                .holder()
                .unwrap()
                .clone(),
            Locks::new(backend.clone())
                .lock("k")
                .try_acquire()
                .await
                .unwrap_err()
                .holder()
                .unwrap()
                .clone(),
        ];
        // The answer within the process equals that of the store.
        assert_eq!(told[1].fencing, told[2].fencing);
        for holder in told {
            assert_eq!(holder.label.as_deref(), Some("me"));
            assert!(holder.fencing >= guard.fencing_token());
            assert!(holder.remaining.unwrap() >= guard.remaining());
        }
        guard.release().await.unwrap();
        guard = granted(next(&mut waiting)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_offered_lock_is_busy() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend).with_label("me");
    let guard = with_spare_tokens(&lock).await;
    let mut receiving = acquiring(&lock);
    poll_once(&mut receiving).await;
    guard.release().await.unwrap();
    let calls = backend.calls().len();
    let busy = lock.try_acquire().await.unwrap_err();
    assert_eq!(busy.holder().unwrap().label.as_deref(), Some("me"));
    assert_eq!(backend.calls().len(), calls);
    receiving.await.unwrap().release().await.unwrap();
}

/// The runtime of both the old and the new holder stops, so that neither can end the offer.
#[test]
fn an_offered_lock_is_busy_until_its_deadline() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let (idle, other) = (paused(), paused());
    let guard = idle.block_on(async { with_spare_tokens(&lock).await });
    idle.block_on(async {
        drop(waiter(&lock));
        yield_now().await;
    });
    drop(guard);
    other.block_on(async {
        assert!(!is_free(&backend), "the lease is offered");
        sleep(2 * TTL).await;
        assert!(is_free(&backend));
        let guard = lock.try_acquire().await.unwrap();
        assert!(guard.is_held());
        guard.release().await.unwrap();
    });
    drop(idle);
}

#[test]
fn the_next_holder_runs_before_release_returns() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let runtime = paused();
    let guard = runtime.block_on(async { with_spare_tokens(&lock).await });
    let receiving = runtime.block_on(waiters(&lock, 1)).remove(0);
    // The runtime stops after that.
    runtime.block_on(guard.release()).unwrap();
    assert!(receiving.is_finished());
    drop(runtime);
}

/// `release` yields once after the hand-off, and its future may be dropped there.
#[tokio::test(start_paused = true)]
async fn dropping_release_does_not_take_the_lease_back() {
    let backend = Scripted::honest();
    let leaks = LeakCheck::start();
    let lock = handing_off(&backend);
    let guard = with_spare_tokens(&lock).await;
    let mut receiving = acquiring(&lock);
    poll_once(&mut receiving).await;
    let calls = backend.calls().len();
    let mut releasing = Box::pin(guard.release());
    poll_once(&mut releasing).await;
    drop(releasing);
    let guard = receiving.await.unwrap();
    assert_eq!(backend.calls().len(), calls, "the store was not asked");
    guard.release().await.unwrap();
    assert_quiet(&backend, &leaks, CLEAN).await;
}

/// The first head creates the queue, and sends another attempt when others wait behind it.
#[test]
fn a_returning_task_waits_behind_the_others() {
    for mut builder in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        let runtime = builder.worker_threads(2).enable_time().build().unwrap();
        let backend = Scripted::honest().with_latency(MS);
        // In real time, so no request may time out because the machine is busy.
        let lock = handing_off(&backend)
            .with_ttl(HOUR)
            .with_op_timeout(60 * SECOND);
        // The tasks share the number of holds, so that none is alone at the end because its thread
        // was stopped for a while.
        let holds = Arc::new(AtomicUsize::new(0));
        let tasks: Vec<_> = (0..8)
            .map(|_| {
                let (lock, holds) = (lock.clone(), Arc::clone(&holds));
                runtime.spawn(async move {
                    while holds.fetch_add(1, Ordering::Relaxed) < 1600 {
                        lock.acquire().await.unwrap().release().await.unwrap();
                    }
                })
            })
            .collect();
        for task in tasks {
            runtime.block_on(task).unwrap();
        }
        // With one release per 64 tokens it would be 25.
        let asked = count(&backend, Op::Acquire);
        assert!(
            asked <= 100,
            "1600 holds, of which {asked} were granted by the store"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_head_reserves_spare_tokens_once_others_wait() {
    let backend = Scripted::honest();
    let others = Locks::new(backend.clone()).lock("k");
    let other = others.acquire().await.unwrap();
    let mut waiting = waiters(&handing_off(&backend), 8).await;
    other.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    let asked = backend.calls_of(Op::Acquire);
    assert_eq!(asked.last().unwrap().tokens, Some(64));
    let before = round_trips(&backend);
    guard.release().await.unwrap();
    drop(granted(next(&mut waiting)).await);
    assert_eq!(round_trips(&backend), before);
}

#[tokio::test(start_paused = true)]
async fn a_lock_works_normally_after_a_handoff() {
    let backend = Scripted::honest();
    let locks = locks(&backend).with_local_handoff(endless());
    let lock = locks.lock("k");
    let (guard, mut waiting) = queue_of(&lock, 1).await;
    guard.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    guard.extend(TTL).await.unwrap();
    assert!(guard.remaining() > TTL && guard.remaining() <= backend.entries()["k"].remaining);
    guard.renew_for(TTL).await.unwrap();
    let ticket = guard.into_ticket().await.unwrap();
    let guard = locks.resume(&ticket).await.unwrap();
    assert!(guard.is_held());
    backend.steal("k", HOUR);
    assert_eq!(guard.lost().await, LossReason::Taken);
}

#[tokio::test(start_paused = true)]
async fn with_hands_off_too() {
    let backend = Scripted::honest();
    let locks = locks(&backend)
        .with_local_handoff(endless())
        .with_wait(HOUR);
    let users: Vec<_> = (0..20)
        .map(|n| {
            let locks = locks.clone();
            spawn(async move {
                let result = locks.with("k", async |guard| {
                    sleep(MS).await;
                    assert!(guard.is_held());
                    Ok::<_, LockError>(n)
                });
                result.await.unwrap()
            })
        })
        .collect();
    for (n, user) in users.into_iter().enumerate() {
        assert_eq!(user.await.unwrap(), n);
    }
    assert_eq!(
        round_trips(&backend),
        4,
        "one grant for the first, and one for the rest"
    );
}
