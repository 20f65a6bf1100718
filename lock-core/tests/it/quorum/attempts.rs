//! Taking the lock, and what is left when that fails.

use std::assert_matches;

use super::*;
use lock_core::{Attempt, BackendError, LockError};
use lock_testkit::{Effect, LeakCheck, Op, cancel_sweep};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn it_takes_a_majority_of_all_stores() {
    for count in [3, 5] {
        for refusing in 0..=count {
            let stores = stores(count);
            for store in &stores[..refusing] {
                store.on(Op::Acquire).always(Effect::FailBefore(refused()));
            }
            match lock_over(&stores).try_acquire().await {
                Ok(guard) => {
                    assert!(refusing <= count / 2, "{refusing} of {count} refused");
                    let holders = owners_at(&stores).into_iter().flatten().count();
                    assert_eq!(holders, count - refusing, "all others have the lock");
                    guard.release().await.unwrap();
                }
                Err(error) => {
                    assert!(refusing > count / 2, "{refusing} of {count} refused");
                    assert_matches!(
                        error,
                        LockError::Backend {
                            transient: true,
                            ..
                        }
                    );
                    assert!(error.to_string().contains("refused; refused"), "{error}");
                }
            }
            assert!(are_free(&stores));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn it_fails_as_soon_as_no_majority_is_left() {
    let stores = stores(3);
    stores[0].on(Op::Acquire).always(Effect::HangBefore);
    for store in &stores[1..] {
        store.on(Op::Acquire).always(Effect::FailBefore(refused()));
    }
    let (result, took) = timed(lock_over(&stores).try_acquire()).await;
    assert!(result.unwrap_err().is_retryable());
    assert!(took < SECOND, "{took:?}");
}

/// The stores that report the conflict answer one after the other, and the third one is down.
#[tokio::test(start_paused = true)]
async fn a_conflict_at_a_majority_is_told_in_every_attempt() {
    let stores = stores(3);
    stores[0]
        .on(Op::Acquire)
        .always(Effect::FailBefore(refused()));
    for store in &stores[1..] {
        store.on(Op::Acquire).always(Effect::Ask);
    }
    let lock = lock_over(&stores);
    for _ in 0..3 {
        let attempt = spawn({
            let lock = lock.clone();
            async move { lock.try_acquire().await }
        });
        for store in &stores[1..] {
            let call = store.next_call().await;
            sleep(MS).await;
            let kind = BackendErrorKind::Conflict;
            call.fail(BackendError::new(kind, "a hash"));
        }
        let error = attempt.await.unwrap().unwrap_err();
        assert_matches!(error, LockError::Conflict { .. });
    }
}

#[tokio::test(start_paused = true)]
async fn without_answers_of_a_majority_nothing_is_left_behind() {
    for effect in [
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::LoseReply(cut()),
        Effect::DelayBeforeDetached(3 * SECOND),
    ] {
        let stores = stores(3);
        for store in &stores[1..] {
            store.on(Op::Acquire).next(effect.clone());
        }
        let error = lock_over(&stores).try_acquire().await.unwrap_err();
        assert_matches!(error, LockError::Unknown { .. });
        sleep(CLEAN).await;
        assert!(are_free(&stores), "after {effect:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_attempt_gives_back_what_it_got() {
    let stores = stores(3);
    let other = Locks::new(quorum(&stores)).with_label("other").lock("k");
    let _guard = other.acquire().await.unwrap();
    for store in &stores {
        store.evict("k");
        let error = lock_over(&stores).try_acquire().await.unwrap_err();
        let holder = error.holder().expect("it is busy");
        assert_eq!(holder.label.as_deref(), Some("other"));
        let remaining = holder.remaining.unwrap();
        assert!((TTL / 2..=TTL).contains(&remaining), "{remaining:?}");
        assert!(is_free(store));
        let holder = other.status().await.unwrap().expect("it has a holder");
        assert_eq!(holder.label.as_deref(), Some("other"));
        // The next store loses the entry after this one has it again.
        sleep(TTL / 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_comes_after_the_release_is_released_too() {
    let stores = stores(3);
    let late = Effect::DelayBeforeDetached(SECOND);
    stores[2].on(Op::Acquire).next(late);
    let guard = lock_over(&stores).acquire().await.unwrap();
    guard.release().await.unwrap();
    assert!(are_free(&stores));
    sleep(2 * SECOND).await;
    assert!(are_free(&stores));
    assert_eq!(count(&stores[2], Op::Release), 2);
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_does_not_slow_the_others_down() {
    let leaks = LeakCheck::start();
    let stores = stores(3);
    for op in Op::ALL {
        stores[0].on(op).always(Effect::DelayBoth(300 * MS));
    }
    let lock = lock_over(&stores);
    for turn in 0..10 {
        let (guard, acquiring) = timed(lock.acquire()).await;
        assert!(acquiring < 5 * MS, "{acquiring:?} in turn {turn}");
        let (released, releasing) = timed(guard.unwrap().release()).await;
        released.unwrap();
        assert!(
            turn == 0 || releasing < 5 * MS,
            "{releasing:?} in turn {turn}"
        );
    }
    drop(lock);
    leaks.assert_none(TTL).await;
    assert!(are_free(&stores));
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_was_left_at_one_store_blocks_nothing() {
    let stores = stores(3);
    stores[0].steal("k", HOUR);
    let lock = lock_over(&stores);
    for _ in 0..3 {
        let (guard, took) = timed(lock.acquire()).await;
        assert!(took < 10 * MS, "{took:?}");
        guard.unwrap().release().await.unwrap();
    }
}

/// A client that does not know of others asks all stores at once. It would then take the lock again
/// after each release, before its waiters.
#[tokio::test(start_paused = true)]
async fn a_refusal_after_the_grant_shows_contention() {
    let stores = stores(3);
    stores[2].steal("k", HOUR);
    stores[2].on(Op::Acquire).always(Effect::DelayAfter(MS));
    let lock = lock_over(&stores);
    lock.acquire().await.unwrap().release().await.unwrap();
    sleep(2 * MS).await;
    stores[0].on(Op::Acquire).next(Effect::Ask);
    let next = waiter(&lock);
    let first = stores[0].next_call().await;
    assert_eq!(count(&stores[1], Op::Acquire), 1, "it is not asked yet");
    first.reply_honestly().await;
    assert!(next.await.unwrap().is_ok());
}

/// Clients that begin with different stores get a part of them each, and wait for each other.
#[tokio::test(start_paused = true)]
async fn an_attempt_begins_with_the_first_store_although_others_have_had_it() {
    let stores = stores(3);
    let lock = lock_over(&stores);
    for _ in 0..2 {
        stores[0].steal("k", HOUR);
        lock.acquire().await.unwrap().release().await.unwrap();
    }
    stores[0].evict("k");
    let before = count(&stores[1], Op::Acquire);
    stores[0].on(Op::Acquire).next(Effect::Ask);
    let next = waiter(&lock);
    let first = stores[0].next_call().await;
    let asked = count(&stores[1], Op::Acquire);
    assert_eq!(asked, before, "the second store is not asked yet");
    first.reply_honestly().await;
    assert!(next.await.unwrap().is_ok());
}

/// Taking the free store would wake all waiters when it is given back, and each would do the same.
#[tokio::test(start_paused = true)]
async fn a_waiter_begins_with_a_store_that_the_holder_has() {
    let (stores, key) = (stores(3), LockKey::new("k").unwrap());
    let _guard = lock_over(&stores).acquire().await.unwrap();
    stores[0].evict("k");
    let (quorum, mut place) = (quorum(&stores), None);
    for _ in 0..3 {
        let owner = Owner::fresh(None).unwrap();
        let request = AcquireRequest::new(&key, &owner, TTL).with_place(place.as_ref());
        let answer = quorum.try_acquire(request).await.unwrap();
        let Attempt::Busy(busy) = answer else {
            panic!("there are two holders")
        };
        place = busy.place;
    }
    // The holder's attempt, and the first one here.
    assert_eq!(count(&stores[0], Op::Acquire), 2);
}

#[tokio::test(start_paused = true)]
async fn entries_of_different_owners_are_no_holder() {
    let stores = stores(3);
    for store in &stores {
        store.steal("k", SECOND);
    }
    let lock = lock_over(&stores);
    assert_eq!(lock.status().await.unwrap(), None);
    let error = lock.try_acquire().await.unwrap_err();
    assert!(!error.is_busy() && error.is_retryable(), "{error:?}");
    let (guard, took) = timed(lock.acquire()).await;
    assert!(guard.is_ok() && took < 5 * SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_attempt_leaves_nothing() {
    let stores: Vec<_> = stores(3)
        .into_iter()
        .map(|store| store.with_latency(5 * MS))
        .collect();
    let lock = lock_over(&stores);
    let check = async |cut: usize| {
        sleep(CLEAN).await;
        assert!(are_free(&stores), "after cut {cut}");
    };
    let cuts = cancel_sweep(|_| lock.try_acquire(), check).await;
    assert!(cuts >= 3, "{cuts}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_grants_a_little_later_gets_one_release() {
    for (delay, releases) in [(MS, 1), (SECOND, 2)] {
        let stores = stores(3);
        let late = Effect::DelayBeforeDetached(delay);
        stores[2].on(Op::Acquire).next(late);
        let guard = lock_over(&stores).acquire().await.unwrap();
        guard.release().await.unwrap();
        sleep(2 * SECOND).await;
        assert!(are_free(&stores));
        assert_eq!(count(&stores[2], Op::Release), releases, "{delay:?}");
    }
}

/// One store has the entry of another owner, one is down, and none answers an inspection.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_has_given_its_entries_back_does_not_ask_again() {
    let stores = stores(3);
    stores[0].steal("k", TTL);
    stores[1]
        .on(Op::Acquire)
        .always(Effect::FailBefore(refused()));
    for store in &stores {
        store.on(Op::Inspect).always(Effect::FailBefore(refused()));
    }
    let error = lock_over(&stores).try_acquire().await.unwrap_err();
    assert!(!error.is_busy() && error.is_retryable(), "{error}");
    assert_eq!(count(&stores[2], Op::Acquire), 1);
    assert!(is_free(&stores[2]));
}
