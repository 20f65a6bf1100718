//! Any one of several locks.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use fencelock::{
    AnyLock, BackendError, GuardPolicy, LocalHandoff, LockBackend, LockError, Locks, MemoryBackend,
    Moment, Quorum,
};
use lock_testkit::{Effect, Faulty, LeakCheck, Op, Scripted};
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
    assert_matches!(any.acquire().await, Err(LockError::TimedOut { .. }));
    assert!((5..=7).contains(&start.elapsed().as_secs()));
    store.fail_until_healed(BackendError::transient("down"));
    assert_matches!(any.acquire().await, Err(LockError::Backend { .. }));
}

#[tokio::test(start_paused = true)]
async fn no_name_or_an_invalid_one_is_refused_before_anything_is_sent() {
    let store = Scripted::honest();
    for names in [&[][..], &["a", ""]] {
        let any = Locks::new(store.clone()).any(names);
        for result in [any.acquire().await, any.try_acquire().await] {
            assert_matches!(result, Err(LockError::Invalid { .. }));
        }
    }
    assert!(store.calls().is_empty());
}

/// A store in which another process holds the first `count` shards.
fn store_with_busy_shards(count: usize) -> MemoryBackend {
    let store = store();
    for number in 0..count {
        let key = format!("shard:{number}");
        store.steal(&key, "other", 600 * SECOND).unwrap();
    }
    store
}

/// Tries 1,000 shards. Returns the lock's index, or `None` if all are busy, and the time taken.
async fn try_a_thousand(store: impl LockBackend) -> (Option<usize>, Duration) {
    let start = Moment::now();
    let index = match shards(&Locks::new(store), 1000).try_acquire().await {
        Ok(guard) => Some(guard.index()),
        Err(LockError::Busy { .. }) => None,
        Err(error) => panic!("{error}"),
    };
    (index, start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_thousand_names_take_at_most_13_round_trips_and_two_attempts() {
    for (busy, expected) in [(999, Some(999)), (1000, None)] {
        let store = Faulty::around(store_with_busy_shards(busy));
        let (index, time) = try_a_thousand(store.clone()).await;
        assert_eq!(index, expected);
        assert!(time <= 13 * LATENCY, "{time:?}");
        assert!(store.calls_of(Op::Acquire).len() <= 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_thousand_names_on_a_quorum_take_at_most_40_round_trips() {
    for (busy, expected) in [(999, Some(999)), (1000, None)] {
        let members = [(); 3].map(|()| store());
        let quorum = || {
            let clients = members
                .iter()
                .map(|member| Arc::new(member.client()) as Arc<dyn LockBackend>);
            Quorum::new(clients).unwrap()
        };
        let all = Locks::new(quorum()).all((0..busy).map(|number| ("shard", number)));
        let _all = all.acquire().await.unwrap();
        let (index, time) = try_a_thousand(quorum()).await;
        assert_eq!(index, expected);
        assert!(time <= 40 * LATENCY, "{time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_read_if_the_first_lock_is_free_or_the_store_has_no_batched_reads() {
    let free = Faulty::around(store());
    assert!(try_a_thousand(free.clone()).await.0.is_some());
    assert!(free.calls_of(Op::Inspect).is_empty());

    let store = Scripted::honest();
    assert!(!store.capabilities().batched_reads);
    let all = Locks::new(store.clone()).all((0..20).map(|number| ("shard", number)));
    let _all = all.acquire().await.unwrap();
    let before = store.calls().len();
    let any = shards(&Locks::new(store.clone()), 20);
    assert!(any.try_acquire().await.unwrap_err().is_busy());
    assert_eq!(store.calls().len() - before, 20);
    assert!(store.calls_of(Op::Inspect).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_tried_if_its_read_fails() {
    let store = Faulty::around(store_with_busy_shards(999));
    let denied = Effect::FailBefore(BackendError::permanent("access denied"));
    store.on(Op::Inspect).always(denied);
    assert_eq!(try_a_thousand(store).await.0, Some(999));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_this_process_is_releasing_counts_as_free() {
    for linger in [Duration::ZERO, 2 * LATENCY] {
        let store = Faulty::around(store_with_busy_shards(99));
        store
            .on(Op::Release)
            .always(Effect::DelayBefore(20 * LATENCY));
        let handoff = LocalHandoff::default().with_linger(linger);
        let any = shards(&Locks::new(store), 100).with_local_handoff(handoff);
        // The first lock of a call is random, and is never read.
        for _ in 0..5 {
            assert_eq!(any.try_acquire().await.unwrap().index(), 99);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn locks_that_this_process_holds_cost_no_request() {
    let store = Faulty::around(store());
    let locks = Locks::new(store.clone());
    let all = locks.all((0..20).map(|number| ("shard", number)));
    let _all = all.acquire().await.unwrap();
    let before = store.calls().len();
    let result = shards(&locks, 20).try_acquire().await;
    assert!(result.unwrap_err().is_busy());
    assert_eq!(store.calls().len(), before);
}
