//! Any one of several locks.

use std::time::Duration;

use fencelock::{AnyLock, BackendError, GuardPolicy, LockError, Locks, Moment};
use lock_testkit::{LeakCheck, Scripted};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::{LATENCY, store};

const SECOND: Duration = Duration::from_secs(1);

fn shards(locks: &Locks, count: usize) -> AnyLock {
    locks.any((0..count).map(|number| ("shard", number)))
}

/// 20 workers with four clients, and a 21st one.
async fn assert_each_worker_gets_one(client: impl Fn() -> Locks) {
    let (clients, mut workers) = ([(); 4].map(|()| client()), JoinSet::new());
    for locks in clients.iter().cycle().take(20) {
        let shards = shards(locks, 20);
        workers.spawn(async move { shards.acquire().await.unwrap() });
    }
    let mut guards = workers.join_all().await;
    guards.sort_by_key(|guard| guard.index());
    for (index, guard) in guards.iter().enumerate() {
        assert_eq!(
            (guard.index(), guard.key().name()),
            (index, &*format!("shard:{index}"))
        );
    }
    let last = shards(&clients[0], 20);
    assert!(last.try_acquire().await.unwrap_err().is_busy());
    let (guard, _) = tokio::join!(last.acquire(), async {
        sleep(SECOND).await;
        guards.remove(7).release().await.unwrap()
    });
    assert_eq!(guard.unwrap().index(), 7);
}

#[tokio::test(start_paused = true)]
async fn each_worker_gets_one_lock_in_memory() {
    let store = store();
    assert_each_worker_gets_one(|| Locks::new(store.client())).await;
}

#[tokio::test]
#[cfg(all(feature = "redis", unix))]
async fn each_worker_gets_one_lock_on_redis() {
    let server = lock_testkit::server::RedisServer::start();
    assert_each_worker_gets_one(|| Locks::new(crate::support::lazy(&server.url()))).await;
}

#[tokio::test(start_paused = true)]
async fn a_caller_keeps_at_most_one_lock_wherever_it_is_dropped() {
    let mut outcomes = [0, 0];
    for millis in 0..40 {
        let (store, leaks) = (store(), LeakCheck::start());
        let all = Locks::new(store.client()).all((0..5).map(|number| ("shard", number)));
        let all = all.acquire().await.unwrap();
        let any = shards(&Locks::new(store.client()), 5).with_guard(GuardPolicy::LeaveToExpire);
        let (guard, _) = tokio::join!(
            timeout(Duration::from_millis(millis), any.acquire()),
            async {
                sleep(12 * LATENCY).await;
                all.release().await.unwrap()
            }
        );
        sleep(SECOND).await;
        assert_eq!(store.len(), usize::from(guard.is_ok()), "after {millis} ms");
        outcomes[store.len()] += 1;
        drop(guard);
        leaks.assert_none(30 * SECOND).await;
    }
    assert!(!outcomes.contains(&0), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_in_time_and_a_failing_store_is_not_busy() {
    let store = store().with_latency(SECOND);
    for number in 0..50 {
        store
            .steal(&format!("shard:{number}"), "other", 600 * SECOND)
            .unwrap();
    }
    let (any, start) = (
        shards(&Locks::new(store.clone()), 50).with_wait(5 * SECOND),
        Moment::now(),
    );
    assert!(matches!(
        any.acquire().await,
        Err(LockError::TimedOut { .. })
    ));
    assert!((5..=7).contains(&start.elapsed().as_secs()));
    store.fail_until_healed(BackendError::transient("down"));
    assert!(matches!(
        any.acquire().await,
        Err(LockError::Backend { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn no_name_or_an_invalid_one_is_refused_before_anything_is_sent() {
    let store = Scripted::honest();
    for names in [&[][..], &["a", ""]] {
        let any = Locks::new(store.clone()).any(names);
        for result in [any.acquire().await, any.try_acquire().await] {
            assert!(matches!(result, Err(LockError::Invalid { .. })));
        }
    }
    assert!(store.calls().is_empty());
}
