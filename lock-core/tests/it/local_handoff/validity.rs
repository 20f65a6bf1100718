//! Leases with less validity than a new grant: they are renewed, or replaced by a new grant.

use super::*;

/// A guard, so old that the next holder must renew the lease first, and a waiter without automatic
/// renewal.
async fn old_lease(backend: &Scripted) -> (LockGuard, Waiting) {
    let lock = handing_off(backend);
    let receiver = lock.clone().with_renewal(RenewalPolicy::never());
    let pair = giver_and_receiver(&lock, &receiver).await;
    sleep(SECOND).await;
    pair
}

#[tokio::test(start_paused = true)]
async fn a_holder_without_renewal_gets_the_full_ttl() {
    let backend = Scripted::honest();
    let (guard, receiving) = old_lease(&backend).await;
    let (trips_before, owner) = (round_trips(&backend), backend.entries()["k"].owner.clone());
    guard.release().await.unwrap();
    let guard = granted(receiving).await;
    assert_eq!(
        (round_trips(&backend), count(&backend, Op::Renew)),
        (trips_before, 1)
    );
    assert_eq!(backend.entries()["k"].owner, owner);
    let all = TTL - TTL / 100 - 2 * MS;
    assert!(guard.remaining() <= all && guard.remaining() + SLACK > all);
    sleep(TTL - SECOND).await;
    assert!(guard.is_held());
    assert_eq!(count(&backend, Op::Renew), 1);
    sleep(SECOND).await;
    assert!(!guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_holder_with_renewal_gets_two_thirds_of_the_ttl() {
    for (held, renewals) in [(TTL / 8, 0), (TTL * 2 / 5, 1)] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        // The previous guard is renewed rarely.
        let giver = lock.clone().with_renewal(RenewalPolicy::per_ttl(2));
        let (guard, receiving) = giver_and_receiver(&giver, &lock).await;
        // Before its own renewal, which happens between a quarter and half of the ttl.
        backend.on(Op::Renew).always(Effect::FailBefore(refused()));
        sleep(held).await;
        backend.on(Op::Renew).clear();
        let before = count(&backend, Op::Renew);
        guard.release().await.unwrap();
        let guard = granted(receiving).await;
        assert_eq!(count(&backend, Op::Renew), before + renewals, "{held:?}");
        assert!(guard.remaining() >= TTL * 2 / 3, "{:?}", guard.remaining());
        assert!(guard.remaining() <= backend.entries()["k"].remaining);
        assert_eq!(count(&backend, Op::Acquire), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn the_minimum_validity_applies_to_handoffs() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend);
    let options = LockOptions::default()
        .with_min_validity(TTL - SECOND)
        .with_wait(HOUR)
        .with_local_handoff(endless());
    let receiver = lock.clone().with_options(options);
    let (guard, receiving) = giver_and_receiver(&lock, &receiver).await;
    sleep(2 * SECOND).await;
    guard.release().await.unwrap();
    let guard = granted(receiving).await;
    assert!(guard.remaining() > TTL - SECOND);
    assert_eq!(count(&backend, Op::Renew), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_renewal_leads_to_a_new_grant() {
    let failures = [
        vec![Effect::FailBefore(refused()); 40],
        vec![Effect::LoseReply(cut()); 40],
        vec![Effect::HangBefore],
        vec![Effect::HangAfter],
        vec![Effect::DelayAfter(HOUR)],
        vec![Effect::DelayBeforeDetached(3 * SECOND)],
    ];
    for effects in failures {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let (guard, receiving) = old_lease(&backend).await;
        for effect in &effects {
            backend.on(Op::Renew).next(effect.clone());
        }
        let owner = backend.entries()["k"].owner.clone();
        guard.release().await.unwrap();
        let (guard, took) = timed(receiving).await;
        assert!(took < 2 * OP + SLACK, "{effects:?}: {took:?}");
        let guard = guard.unwrap().unwrap();
        backend.on(Op::Renew).clear();
        assert!(
            backend.entries()["k"].owner != owner,
            "{effects:?}: a grant of its own"
        );
        assert!(guard.remaining() <= backend.entries()["k"].remaining);
        sleep(5 * SECOND).await;
        assert!(guard.is_held());
        guard.release().await.unwrap();
        assert_quiet(&backend, &leaks, CLEAN).await;
    }
}

/// The store rejects all renewals, for example without permission. The waiters have no automatic
/// renewal, so each needs the full ttl.
#[tokio::test(start_paused = true)]
async fn rejected_renewals_lead_to_new_grants() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend).with_renewal(RenewalPolicy::never());
    let (mut guard, waiting) = queue_of(&lock, 3).await;
    let refused = BackendError::permanent("not permitted");
    backend.on(Op::Renew).always(Effect::FailBefore(refused));
    for waiting in waiting {
        sleep(MS).await;
        let owner = backend.entries()["k"].owner.clone();
        guard.release().await.unwrap();
        guard = granted(waiting).await;
        assert!(backend.entries()["k"].owner != owner, "a new grant");
    }
    assert!(count(&backend, Op::Renew) > 0);
    guard.release().await.unwrap();
}

/// The runtime of the previous holder stops, so the offer still exists when another waiter takes
/// over the position.
#[test]
fn a_waiter_that_takes_over_rejects_another_label() {
    let backend = Scripted::honest();
    let lock = handing_off(&backend)
        .with_ttl(20 * SECOND)
        .with_label("one");
    let (idle, stays) = (paused(), paused());
    let (guard, stopped) = idle.block_on(with_idle_waiter(&lock));
    let two = lock.clone().with_label("two");
    let other = stays.block_on(waiters(&two, 1)).remove(0);
    idle.block_on(guard.release()).unwrap();
    assert!(!is_free(&backend), "the lease is offered");
    let (guard, took) = stays.block_on(timed(other));
    let guard = guard.unwrap().unwrap();
    // Released by the waiter that took over, because the other runtime does nothing.
    assert!(took < 20 * OFFER, "{took:?}");
    assert_eq!(backend.entries()["k"].owner.label(), Some("two"));
    stays.block_on(guard.release()).unwrap();
    drop((stopped, idle));
}

/// As above.
#[test]
fn a_waiter_that_takes_over_respects_the_limit() {
    for bound in [
        LocalHandoff::never(),
        LocalHandoff::at_most(1),
        endless().within(OFFER),
    ] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend).with_ttl(20 * SECOND);
        let (idle, stays) = (paused(), paused());
        let (guard, stopped) = idle.block_on(with_idle_waiter(&lock));
        let bounded = lock.clone().with_local_handoff(bound);
        let other = stays.block_on(waiters(&bounded, 1)).remove(0);
        let owner = backend.entries()["k"].owner.clone();
        idle.block_on(guard.release()).unwrap();
        let guard = stays.block_on(other).unwrap().unwrap();
        assert_ne!(backend.entries()["k"].owner, owner, "{bound:?}");
        stays.block_on(guard.release()).unwrap();
        drop((stopped, idle));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_was_lost_unnoticed_leads_to_a_normal_wait() {
    for stolen in [false, true] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let (guard, receiving) = old_lease(&backend).await;
        let thief = match stolen {
            true => Some(backend.steal("k", 10 * SECOND)),
            false => {
                backend.evict("k");
                None
            }
        };
        guard.release().await.expect("it knows of no loss");
        if thief.is_some() {
            sleep(5 * SECOND).await;
            assert!(!receiving.is_finished());
            assert_eq!(
                Some(&backend.entries()["k"].owner),
                thief.as_ref(),
                "the other owner's entry stays"
            );
        }
        let guard = timeout(11 * SECOND, receiving)
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        assert!(guard.remaining() <= backend.entries()["k"].remaining);
        drop(guard);
        assert_quiet(&backend, &leaks, CLEAN).await;
    }
}

/// Such a store sets the ttl that it is sent. A late copy with less would shorten the entry.
#[tokio::test(start_paused = true)]
async fn a_store_with_one_ttl_gets_the_full_ttl_in_each_retry() {
    let backend = Scripted::honest();
    let capabilities = lock_core::LockBackend::capabilities(&backend);
    let backend = backend.with_capabilities(capabilities.with_any_ttl(false));
    let (guard, receiving) = old_lease(&backend).await;
    backend.on(Op::Renew).always(Effect::Ask);
    guard.release().await.unwrap();
    backend.next_call().await.fail(refused());
    let retry = backend.next_call().await;
    assert_eq!(retry.renewals()[0].ttl, TTL);
    retry.reply_honestly().await;
    assert!(granted(receiving).await.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_stops_during_its_renewal_keeps_the_lock_for_one_ttl() {
    for returns in [false, true] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        let guard = with_spare_tokens(&lock).await;
        // This receiver needs a whole ttl, so it renews the lease first.
        let mut idle = acquiring(&lock.with_guard(GuardPolicy::LeaveToExpire));
        poll_once(&mut idle).await;
        sleep(SECOND).await;
        guard.release().await.unwrap();
        poll_once(&mut idle).await;
        // A renewal falls due meanwhile.
        sleep(TTL / 3 + SECOND).await;
        let guard = match returns {
            true => Some(idle.as_mut().await.unwrap()),
            false => None,
        };
        sleep(TTL).await;
        assert_eq!(is_free(&backend), !returns);
        assert!(guard.is_none_or(|guard| guard.is_held()));
    }
}
