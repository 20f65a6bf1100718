//! Leases that are not handed off.

use super::*;

/// Checks that the guard is released at the store although there is a waiter, which then gets a new
/// grant.
pub(super) async fn assert_released_at_the_store(
    backend: &Scripted,
    guard: LockGuard,
    waiting: Waiting,
) {
    let (acquires, releases) = (count(backend, Op::Acquire), count(backend, Op::Release));
    let owner = backend.entries()["k"].owner.clone();
    guard.release().await.unwrap();
    let next = timeout(HOUR, waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(count(backend, Op::Release), releases + 1);
    assert!(count(backend, Op::Acquire) > acquires);
    assert!(backend.entries()["k"].owner != owner);
    next.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lease_with_another_ttl_or_label_is_not_handed_off() {
    type Change = fn(DistributedLock) -> DistributedLock;
    let others: [Change; 4] = [
        |lock| lock.with_ttl(TTL - MS),
        |lock| lock.with_ttl(TTL + MS),
        |lock| lock.with_label("other"),
        |lock| lock.with_label("mee"),
    ];
    for other in others {
        let backend = Scripted::honest();
        let lock = handing_off(&backend).with_label("me");
        let first = lock.acquire().await.unwrap();
        let giving = waiter(&lock);
        yield_now().await;
        let receiving = waiter(&other(lock.clone()));
        yield_now().await;
        // A later waiter would match, but is not preferred.
        let later = waiter(&lock);
        yield_now().await;
        first.release().await.unwrap();
        let guard = granted(giving).await;
        let (releases, token) = (count(&backend, Op::Release), token(&guard));
        guard.release().await.unwrap();
        let guard = granted(receiving).await;
        assert_eq!(count(&backend, Op::Release), releases + 1);
        assert!(guard.fencing_token().unwrap().get() > token);
        assert!(!later.is_finished());
        let entry = &backend.entries()["k"];
        assert!(guard.remaining() <= entry.remaining);
        drop(guard);
        drop(granted(later).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_left_to_expire_is_not_handed_off() {
    for by_policy in [false, true] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        let policy = if by_policy {
            GuardPolicy::LeaveToExpire
        } else {
            GuardPolicy::Release
        };
        let giver = lock.clone().with_guard(policy);
        let (guard, waiting) = giver_and_receiver(&giver, &lock).await;
        let left = guard.remaining();
        match by_policy {
            true => drop(guard),
            false => guard.leave_to_expire(),
        }
        let (guard, took) = timed(waiting).await;
        assert!(took >= left, "{took:?} of {left:?}");
        assert!(took < TTL + SLACK, "{took:?}");
        drop(guard.unwrap().unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_left_to_expire_ends_with_its_deadline() {
    for (effect, trims) in [
        (Effect::Honest, 0),
        (Effect::LoseReply(cut()), 1),
        (Effect::FailBefore(cut()), 1),
        (Effect::DelayAfter(OP / 2), 1),
        (Effect::DelayBefore(OP / 2), 1),
    ] {
        for handed_off in [false, true] {
            for by_policy in [false, true] {
                let backend = Scripted::honest();
                let leaks = LeakCheck::start();
                let lock = handing_off(&backend);
                let leaving = match by_policy {
                    true => lock.clone().with_guard(GuardPolicy::LeaveToExpire),
                    false => lock.clone(),
                };
                let guard = if handed_off {
                    let guard = with_spare_tokens(&lock).await;
                    let receiving = waiter(&leaving);
                    yield_now().await;
                    guard.release().await.unwrap();
                    granted(receiving).await
                } else {
                    leaving.try_acquire().await.unwrap()
                };
                backend.on(Op::Renew).clear();
                let granted = Moment::now();
                backend.on(Op::Renew).next(effect.clone());
                let before = count(&backend, Op::Renew);
                while count(&backend, Op::Renew) == before {
                    sleep(10 * MS).await;
                }
                let (left, renewals) = (guard.remaining(), count(&backend, Op::Renew));
                match by_policy {
                    true => drop(guard),
                    false => guard.leave_to_expire(),
                }
                sleep(OP).await;
                let case = format!("{effect:?} {handed_off} {by_policy}");
                assert_eq!(count(&backend, Op::Renew), renewals + trims, "{case}");
                // The entry lasts longer by the clock drift.
                let drift = TTL / 100 + 2 * MS;
                let ends = backend.entries()["k"].remaining + OP;
                assert!(
                    ends >= left && ends <= left + drift + SLACK,
                    "{case}: {ends:?} {left:?}"
                );
                if trims > 0 {
                    let lasts = granted.elapsed() + backend.entries()["k"].remaining;
                    assert!(lasts <= TTL + SLACK, "{case}: {lasts:?}");
                }
                sleep(TTL).await;
                assert_quiet(&backend, &leaks, MS).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_leaves_the_lock_to_expire_gets_the_full_ttl() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let receiver = lock.clone().with_guard(GuardPolicy::LeaveToExpire);
    let (guard, receiving) = giver_and_receiver(&lock, &receiver).await;
    sleep(TTL / 4).await;
    guard.release().await.unwrap();
    let guard = granted(receiving).await;
    let start = Moment::now();
    drop(guard);
    while !is_free(&backend) {
        sleep(10 * MS).await;
    }
    assert!(is_about(start.elapsed(), TTL), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_entry_longer_than_the_next_ttl_is_not_handed_off() {
    for effect in [
        Effect::Honest,
        Effect::LoseReply(refused()),
        Effect::LoseReply(cut()),
    ] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        let (guard, mut waiting) = queue_of(&lock, 1).await;
        backend.on(Op::Renew).always(effect);
        let _ = guard.extend(HOUR).await;
        backend.on(Op::Renew).clear();
        assert_released_at_the_store(&backend, guard, next(&mut waiting)).await;
    }
    // As soon as it ends earlier, it is handed off.
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let (guard, mut waiting) = queue_of(&lock, 1).await;
    guard.extend(10 * SECOND).await.unwrap();
    sleep(11 * SECOND).await;
    let releases = count(&backend, Op::Release);
    guard.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    assert_eq!(count(&backend, Op::Release), releases);
    drop(guard);
}

#[tokio::test(start_paused = true)]
async fn a_lease_with_an_unfinished_renewal_is_not_handed_off() {
    for effect in [
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::LoseReply(cut()),
        Effect::FailBefore(cut()),
        Effect::Panic,
    ] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        let (guard, mut waiting) = queue_of(&lock, 1).await;
        backend.on(Op::Renew).always(effect.clone());
        sleep(TTL / 3 + MS).await;
        assert!(count(&backend, Op::Renew) >= 1, "{effect:?}");
        assert_released_at_the_store(&backend, guard, next(&mut waiting)).await;
    }
    // When the outcome is known, it is handed off.
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let (guard, mut waiting) = queue_of(&lock, 1).await;
    backend.on(Op::Renew).next(Effect::LoseReply(cut()));
    sleep(TTL).await;
    let releases = count(&backend, Op::Release);
    guard.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    assert_eq!(count(&backend, Op::Release), releases);
    drop(guard);
}

#[tokio::test(start_paused = true)]
async fn a_lease_after_an_unanswered_shortening_is_not_handed_off() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let (guard, mut waiting) = queue_of(&lock, 1).await;
    backend
        .on(Op::Renew)
        .next(Effect::LoseReply(cut()))
        .next(Effect::LoseReply(cut()));
    backend.on(Op::Renew).always(Effect::FailBefore(refused()));
    assert!(guard.renew_for(TTL / 2).await.is_err());
    backend.on(Op::Renew).clear();
    sleep(SECOND).await;
    assert_released_at_the_store(&backend, guard, next(&mut waiting)).await;

    // If the client resends requests, no lease is handed off after it was shortened.
    let backend = Scripted::honest();
    let capabilities = backend_capabilities(&backend).with_resends(true);
    let backend = backend.with_capabilities(capabilities);
    let lock = handing_off(&backend);
    let (guard, mut waiting) = queue_of(&lock, 1).await;
    guard.renew_for(TTL / 2).await.unwrap();
    assert_released_at_the_store(&backend, guard, next(&mut waiting)).await;
}

fn backend_capabilities(backend: &Scripted) -> Capabilities {
    lock_core::LockBackend::capabilities(backend)
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_is_not_handed_off() {
    for stolen in [false, true] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        let (guard, mut waiting) = queue_of(&lock, 1).await;
        match stolen {
            true => drop(backend.steal("k", TTL)),
            false => assert!(backend.evict("k")),
        }
        guard.lost().await;
        let waiting = next(&mut waiting);
        if stolen {
            sleep(SECOND).await;
            assert!(!waiting.is_finished());
        }
        assert_eq!(
            loss_of(guard.release().await),
            if stolen {
                LossReason::Taken
            } else {
                LossReason::Absent
            }
        );
        let guard = timeout(2 * TTL, waiting).await.unwrap().unwrap().unwrap();
        assert!(guard.remaining() <= backend.entries()["k"].remaining);
    }
    // The same for a deadline that has passed unnoticed.
    let backend = Scripted::honest();
    let lock = handing_off(&backend).with_renewal(RenewalPolicy::never());
    let (guard, mut waiting) = queue_of(&lock, 1).await;
    tokio::time::advance(TTL - 20 * MS).await;
    assert!(!guard.is_held());
    guard.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    assert!(guard.remaining() > TTL - SECOND, "a new grant");
}
