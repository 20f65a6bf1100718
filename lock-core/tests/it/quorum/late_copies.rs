//! Requests that reach a store long after their connection broke.

use std::assert_matches;

use super::*;
use lock_core::LockError;
use lock_testkit::{Call, Effect, Op};
use tokio::time::sleep;

/// The connections of another process to the same stores.
fn other_clients(stores: &[Scripted]) -> Vec<Scripted> {
    let inner = stores.iter().map(|store| store.inner().clone());
    inner.map(Scripted::around).collect()
}

/// Breaks the connection of the next request to each of `stores`, and returns the requests.
fn cut_next(stores: &[Scripted], op: Op) -> tokio::task::JoinHandle<Vec<Call>> {
    for store in stores {
        store.on(op).next(Effect::Ask);
    }
    let stores = stores.to_vec();
    spawn(async move {
        let mut calls = Vec::new();
        for store in &stores {
            calls.push(store.next_call().await);
        }
        calls
    })
}

async fn deliver(calls: &[Call]) {
    for call in calls {
        call.apply().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_release_after_a_split_vote_gives_no_second_holder() {
    let stores = stores(3);
    stores[0].steal("k", 5 * MS);
    stores[1]
        .on(Op::Acquire)
        .always(Effect::FailBefore(refused()));
    stores[2].on(Op::Release).next(Effect::Copy);
    let guard = lock_over(&stores).acquire().await.unwrap();
    stores[2].next_call().await.apply().await;
    let second = lock_over(&other_clients(&stores)).try_acquire().await;
    assert!(guard.is_held());
    assert!(second.is_err(), "there are two holders");
}

#[tokio::test(start_paused = true)]
async fn a_late_attempt_leaves_the_next_holder_alone_and_ends_within_a_ttl() {
    let stores = stores(3);
    let late = cut_next(&stores, Op::Acquire);
    let error = lock_over(&stores).try_acquire().await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    let late = late.await.unwrap();
    sleep(TTL).await;

    let guard = lock_over(&stores).acquire().await.unwrap();
    let owners = owners_at(&stores);
    deliver(&late).await;
    assert_eq!(owners_at(&stores), owners);
    guard.release().await.unwrap();

    deliver(&late).await;
    assert!(!are_free(&stores));
    sleep(TTL + MS).await;
    assert!(are_free(&stores));
}

#[tokio::test(start_paused = true)]
async fn late_renewals_and_releases_leave_the_next_holder_alone() {
    let stores = stores(3);
    let lock = lock_over(&stores);
    let guard = lock.acquire().await.unwrap();
    let mut late = Vec::new();
    for store in &stores {
        store.on(Op::Renew).next(Effect::Copy).next(Effect::Copy);
        store.on(Op::Release).next(Effect::Copy);
    }
    guard.extend(HOUR).await.unwrap();
    guard.renew_for(SECOND).await.unwrap();
    guard.release().await.unwrap();
    for store in &stores {
        late.extend(std::iter::from_fn(|| store.try_next_call()));
    }
    assert_eq!(late.len(), 9);
    deliver(&late).await;
    assert!(are_free(&stores));

    let next = lock.acquire().await.unwrap();
    deliver(&late).await;
    sleep(2 * SECOND).await;
    let third = lock_over(&stores).try_acquire().await;
    assert!(next.is_held() && third.unwrap_err().is_busy());
}

/// The other stores confirm the shortening, so the guard does not learn of the late ones.
#[tokio::test(start_paused = true)]
async fn late_shortenings_give_no_second_holder() {
    for (count, cut) in [(3, 1), (3, 2), (3, 3), (5, 2), (5, 3)] {
        let stores = stores(count);
        let guard = lock_over(&stores).acquire().await.unwrap();
        let late = cut_next(&stores[..cut], Op::Renew);
        let _ = guard.renew_for(10 * SECOND).await;
        // The last store misses the extension.
        let last = stores[count - 1].on(Op::Renew);
        last.always(Effect::FailBefore(refused()));
        let _ = guard.extend(HOUR).await;
        deliver(&late.await.unwrap()).await;
        for store in &stores {
            store.on(Op::Renew).always(Effect::FailBefore(refused()));
        }
        let next = patient(lock_over(&other_clients(&stores))).acquire().await;
        assert!(next.unwrap().is_held());
        assert!(!guard.is_held(), "two holders: {cut} of {count} are late");
    }
}
