//! Holding the lock while stores fail and lose entries.

use std::assert_matches;
use std::collections::HashSet;

use super::*;
use lock_core::{LockError, LossReason, Ownership, Renew, RenewRequest};
use lock_testkit::{Effect, Op};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn an_entry_that_one_store_has_lost_is_set_again() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    let owners = owners_at(&stores);
    for store in &stores {
        assert!(store.evict("k"));
        sleep(TTL / 2).await;
        assert_eq!(owners_at(&stores), owners);
    }
    assert!(guard.is_held());
    guard.release().await.unwrap();
    assert!(are_free(&stores));
}

#[tokio::test(start_paused = true)]
async fn an_entry_is_not_set_again_after_a_release() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    stores[2].evict("k");
    let late = Effect::DelayBeforeDetached(SECOND);
    stores[2].on(Op::Acquire).next(late);
    while count(&stores[2], Op::Acquire) < 2 {
        sleep(MS).await;
    }
    guard.release().await.unwrap();
    sleep(2 * SECOND).await;
    assert!(are_free(&stores));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_a_majority_has_lost_is_lost() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    for store in &stores[1..] {
        store.evict("k");
    }
    assert_eq!(guard.lost().await, LossReason::Absent);
    sleep(TTL).await;
    assert!(are_free(&stores), "the last entry has ended");

    let guard = lock_over(&stores).acquire().await.unwrap();
    for store in &stores[1..] {
        store.evict("k");
    }
    let next = lock_over(&stores).acquire().await.unwrap();
    assert_eq!(guard.lost().await, LossReason::Taken);
    // The next holder gets the last store too, after the entry there has ended.
    sleep(TTL + TTL / 2).await;
    let owners = owners_at(&stores);
    assert!(next.is_held() && owners[0].is_some());
    assert_eq!(owners[0], owners[1]);
}

/// One store was down and has no entry. Another one has lost its data, and stays out for a ttl.
#[tokio::test(start_paused = true)]
async fn a_lost_lock_has_no_other_holder_before_its_deadline() {
    let stores = stores(3);
    let clients = stores.iter().map(|store| store.inner().clone());
    let other: Vec<_> = clients.map(Scripted::around).collect();
    stores[1]
        .on(Op::Acquire)
        .next(Effect::FailBefore(refused()));
    let guard = lock_over(&stores).acquire().await.unwrap();
    stores[2].steal("k", TTL);
    // The quorum looks for another holder before it reports the loss.
    for store in &stores {
        store.on(Op::Inspect).always(Effect::HangBefore);
    }
    let next = lock_over(&other).with_wait(2 * TTL).acquire().await;
    assert!(next.unwrap().is_held());
    assert!(!guard.is_held(), "there are two holders");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fails_does_not_end_the_lock() {
    for effect in [
        Effect::FailBefore(refused()),
        Effect::LoseReply(cut()),
        Effect::HangBefore,
    ] {
        let stores = stores(3);
        let guard = lock_over(&stores).acquire().await.unwrap();
        stores[0].on(Op::Renew).always(effect.clone());
        sleep(3 * TTL).await;
        assert!(guard.is_held(), "{effect:?}");
        stores[0].on(Op::Renew).clear();
        sleep(TTL / 2).await;
        assert!(owners_at(&stores).iter().all(Option::is_some), "{effect:?}");

        for store in &stores[1..] {
            store.on(Op::Renew).always(effect.clone());
        }
        assert_eq!(guard.lost().await, LossReason::Unconfirmed);
    }
}

/// The background tasks for its requests have a limit.
#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_does_not_keep_others_from_getting_entries_back() {
    let stores = stores(5);
    let locks = Locks::new(quorum(&stores)).with_ttl(SECOND);
    let guard = locks.lock("k").acquire().await.unwrap();
    for op in Op::ALL {
        stores[0].on(op).always(Effect::HangBefore);
    }
    assert!(stores[1].evict("k"));
    for number in 0..1000 {
        let other = locks.lock(("other", number)).acquire().await.unwrap();
        other.release().await.unwrap();
    }
    sleep(SECOND / 2).await;
    assert!(guard.is_held() && owners_at(&stores)[1].is_some());
}

/// The time limit of its requests is less than the time for which a quorum waits for slow stores.
#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_does_not_end_a_lock_with_a_short_ttl() {
    let stores = stores(3);
    let lock = lock_over(&stores).with_ttl(400 * MS);
    let guard = lock.acquire().await.unwrap();
    for op in Op::ALL {
        stores[0].on(op).always(Effect::HangBefore);
    }
    sleep(5 * SECOND).await;
    assert!(guard.is_held());
    guard.release().await.unwrap();
}

/// The quorum repeats it in the background.
#[tokio::test(start_paused = true)]
async fn a_release_that_failed_may_still_be_applied() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    stores[0].evict("k");
    for store in &stores[1..] {
        store.on(Op::Release).next(Effect::FailBefore(refused()));
    }
    let error = guard.release().await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    sleep(MS).await;
    assert!(are_free(&stores));
}

/// Takes a hundred locks for one owner.
async fn take_a_hundred(quorum: &Quorum) -> (Owner, Vec<LockKey>) {
    let owner = Owner::fresh(None).unwrap();
    let keys: Vec<_> = (0..100).map(|n| LockKey::new(("k", n)).unwrap()).collect();
    for key in &keys {
        let request = AcquireRequest::new(key, &owner, TTL);
        quorum.try_acquire(request).await.unwrap();
    }
    (owner, keys)
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_one_request_for_each_store() {
    let stores = stores(3);
    let quorum = quorum(&stores);
    let (owner, keys) = take_a_hundred(&quorum).await;
    for store in &stores[..2] {
        store.evict(keys[0].as_str());
        store.steal(keys[1].as_str(), TTL);
    }
    stores[2].evict(keys[2].as_str());
    let renewals: Vec<_> = keys
        .iter()
        .map(|key| RenewRequest::new(key, &owner, TTL, Renew::AtLeast))
        .collect();
    let answers = quorum.renew(&renewals).await;
    let held: Vec<_> = answers
        .into_iter()
        .map(|answer| answer.unwrap() == Ownership::Held)
        .collect();
    assert!(!held[0] && !held[1]);
    assert!(held.len() == keys.len() && held[2..].iter().all(|is_held| *is_held));
    for store in &stores {
        let renewed = store.calls_of(Op::Renew);
        let calls: HashSet<_> = renewed.iter().map(|record| record.call).collect();
        assert_eq!((renewed.len(), calls.len()), (keys.len(), 1));
    }
}

/// Also if it is far away.
#[tokio::test(start_paused = true)]
async fn a_store_gets_many_lost_entries_back_in_a_second() {
    let stores = stores(3);
    let quorum = quorum(&stores);
    let (owner, keys) = take_a_hundred(&quorum).await;
    for key in &keys {
        assert!(stores[2].evict(key.as_str()));
    }
    stores[2].on(Op::Acquire).always(Effect::DelayBoth(50 * MS));
    let renewals: Vec<_> = keys
        .iter()
        .map(|key| RenewRequest::new(key, &owner, TTL, Renew::AtLeast))
        .collect();
    quorum.renew(&renewals).await;
    sleep(SECOND).await;
    assert_eq!(stores[2].entries().len(), keys.len());
}

#[tokio::test(start_paused = true)]
async fn a_store_that_may_still_shorten_the_entry_confirms_no_extension() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    let late = Effect::DelayBeforeDetached(3 * SECOND);
    stores[2].on(Op::Renew).next(late);
    guard.renew_for(5 * SECOND).await.unwrap();
    stores[0]
        .on(Op::Renew)
        .always(Effect::FailBefore(refused()));
    let extended = guard.extend(TTL).await;
    stores[2]
        .on(Op::Renew)
        .always(Effect::FailBefore(refused()));
    sleep(9 * SECOND).await;
    let next = lock_over(&stores).try_acquire().await.unwrap();
    assert!(next.is_held() && !guard.is_held(), "two holders");
    assert!(extended.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_shortened_and_extended_while_one_store_hangs() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    stores[2].on(Op::Renew).always(Effect::HangBefore);
    guard.renew_for(5 * SECOND).await.unwrap();
    guard.extend(TTL).await.unwrap();
    sleep(3 * TTL).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_is_on_its_way_to_one_store_may_be_applied() {
    let stores = stores(3);
    let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
    stores[0].on(Op::Renew).next(Effect::HangBefore);
    for store in &stores[1..] {
        store.on(Op::Renew).next(Effect::FailBefore(refused()));
    }
    let renewal = RenewRequest::new(&key, &owner, SECOND, Renew::Exactly);
    let answer = quorum(&stores).renew(&[renewal]).await.remove(0);
    assert!(answer.unwrap_err().may_have_been_applied());
}

#[tokio::test(start_paused = true)]
async fn a_store_counts_again_once_it_has_shortened_the_entry() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    stores[2]
        .on(Op::Renew)
        .next(Effect::DelayBeforeDetached(SECOND));
    guard.renew_for(5 * SECOND).await.unwrap();
    stores[0]
        .on(Op::Renew)
        .always(Effect::FailBefore(refused()));
    sleep(3 * TTL).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_is_awaited_in_place_of_one_that_does_not_count() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    stores[0].on(Op::Renew).next(Effect::LoseReply(cut()));
    stores[2]
        .on(Op::Renew)
        .always(Effect::DelayAfter(1200 * MS));
    guard.renew_for(20 * SECOND).await.unwrap();
    sleep(3 * TTL).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_decides_if_another_one_has_lost_the_entry() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    let owners = owners_at(&stores);
    stores[2].on(Op::Renew).always(Effect::DelayAfter(150 * MS));
    stores[1].evict("k");
    sleep(3 * TTL).await;
    assert!(guard.is_held());
    assert_eq!(owners_at(&stores), owners);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_needs_a_silent_store_leaves_time_for_the_others() {
    let stores = stores(3);
    let (quorum, owner) = (quorum(&stores), Owner::fresh(None).unwrap());
    let keys = ["k", "other"].map(|name| LockKey::new(name).unwrap());
    for key in &keys {
        quorum
            .try_acquire(AcquireRequest::new(key, &owner, TTL))
            .await
            .unwrap();
    }
    stores[1].evict("k");
    stores[2].on(Op::Renew).always(Effect::HangBefore);
    let batch = keys
        .each_ref()
        .map(|key| RenewRequest::new(key, &owner, TTL, Renew::AtLeast).with_patience(Some(SECOND)));
    let answers = tokio::time::timeout(SECOND - MS, quorum.renew(&batch)).await;
    assert_matches!(answers.unwrap()[..], [Err(_), Ok(Ownership::Held)]);
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_lost_if_a_majority_may_still_shorten_it() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    for (store, ttl) in stores.iter().zip([20 * SECOND, 10 * SECOND]) {
        store.on(Op::Renew).next(Effect::HangBefore);
        guard.renew_for(ttl).await.unwrap();
    }
    sleep(TTL).await;
    assert!(!guard.is_held());
}

/// The automatic renewal waits for half of its two seconds.
#[tokio::test(start_paused = true)]
async fn a_late_majority_gives_a_store_its_lost_entry_back() {
    let stores = stores(3);
    let guard = lock_over(&stores).acquire().await.unwrap();
    let owners = owners_at(&stores);
    let slow = Effect::DelayAfter(1200 * MS);
    stores[2].on(Op::Renew).always(slow);
    stores[1].evict("k");
    sleep(3 * TTL).await;
    assert!(guard.is_held());
    assert_eq!(owners_at(&stores), owners);
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_decides_an_update_if_another_one_has_lost_the_entry() {
    for update in ["extend", "shorten", "keep"] {
        let stores = stores(3);
        let guard = lock_over(&stores).acquire().await.unwrap();
        stores[2].on(Op::Renew).always(Effect::DelayAfter(150 * MS));
        stores[1].evict("k");
        let updated = match update {
            "extend" => guard.extend(TTL).await,
            "shorten" => guard.renew_for(5 * SECOND).await,
            _ => guard.keep_for(HOUR).await,
        };
        assert!(updated.is_ok(), "{update}: {updated:?}");
        assert_eq!(count(&stores[0], Op::Renew), 1, "{update}");
    }
}
