//! Members that are slow, silent or down.

use super::*;
use lock_testkit::{Effect, Op};
use tokio::runtime::Handle;
use tokio::time::sleep;

pub(super) fn all_ops(store: &Scripted, effect: &Effect) {
    for op in Op::ALL {
        store.on(op).always(effect.clone());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_decides_if_the_first_one_has_an_entry_left_over() {
    for each_way in [75 * MS, 400 * MS, 700 * MS] {
        let stores = stores(3);
        stores[0].steal("k", HOUR);
        all_ops(&stores[2], &Effect::DelayBoth(each_way));
        let lock = lock_over(&stores);
        for turn in 0..3 {
            // A store that needs more than a second is known as such after its first answer.
            let guard = if each_way > 500 * MS && turn == 0 {
                lock.acquire().await
            } else {
                lock.try_acquire().await
            };
            let guard = guard.unwrap_or_else(|error| panic!("{each_way:?}, {turn}: {error}"));
            guard.release().await.unwrap();
            sleep(2 * SECOND).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_was_silent_decides_again() {
    let stores = stores(3);
    let lock = lock_over(&stores);
    all_ops(&stores[2], &Effect::HangBefore);
    lock.acquire().await.unwrap().release().await.unwrap();
    sleep(TTL).await;
    all_ops(&stores[2], &Effect::DelayBoth(MS));
    stores[0].steal("k", HOUR);
    assert!(lock.try_acquire().await.unwrap().is_held());
}

/// Its answers always come after those of a majority.
#[tokio::test(start_paused = true)]
async fn a_release_waits_again_for_a_store_that_has_recovered() {
    let stores = stores(3);
    let lock = lock_over(&stores);
    all_ops(&stores[2], &Effect::DelayBoth(300 * MS));
    lock.acquire().await.unwrap().release().await.unwrap();
    sleep(TTL).await;
    all_ops(&stores[2], &Effect::DelayBoth(5 * MS));
    let guard = lock.acquire().await.unwrap();
    sleep(SECOND).await;
    guard.release().await.unwrap();
    assert!(are_free(&stores));
}

#[tokio::test(start_paused = true)]
async fn the_status_is_unknown_if_silent_stores_could_complete_a_majority() {
    for effect in [Effect::FailBefore(refused()), Effect::HangBefore] {
        let stores = stores(3);
        let lock = lock_over(&stores);
        stores[0].on(Op::Inspect).always(effect);
        assert_eq!(lock.status().await.unwrap(), None);
        let _guard = lock_over(&stores).acquire().await.unwrap();
        assert!(lock.status().await.unwrap().is_some());
        stores[1].evict("k");
        let error = lock.status().await.unwrap_err();
        assert!(error.is_retryable() && !error.is_busy(), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_decides_the_status() {
    let stores = stores(3);
    let _guard = lock_over(&stores).acquire().await.unwrap();
    stores[1].evict("k");
    all_ops(&stores[2], &Effect::DelayBoth(200 * MS));
    let lock = lock_over(&stores);
    for _ in 0..2 {
        assert!(lock.status().await.unwrap().is_some());
    }
}

/// Takes the lock `k` at each store, for the same owner and for the hours of that store.
async fn hold_for(stores: &[Scripted], hours: &[u32]) {
    let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
    for (store, hours) in stores.iter().zip(hours) {
        let request = AcquireRequest::new(&key, &owner, *hours * HOUR);
        store.inner().try_acquire(request).await.unwrap();
    }
}

/// The remaining times that the status and a busy answer report, rounded up to hours.
async fn hours_left(lock: &DistributedLock) -> [u64; 2] {
    let status = lock.status().await.unwrap().unwrap();
    let error = lock.try_acquire().await.unwrap_err();
    let times = [&status, error.holder().unwrap()].map(|holder| holder.remaining.unwrap());
    times.map(|time| time.as_secs().div_ceil(HOUR.as_secs()))
}

/// The first stores have missed renewals, and the last one does not answer.
#[tokio::test(start_paused = true)]
async fn a_store_without_an_answer_may_have_the_longest_entry() {
    for effect in [Effect::FailBefore(refused()), Effect::HangBefore] {
        for hours in [&[1, 3, 3][..], &[1, 2, 3, 4, 5]] {
            let stores = stores(hours.len());
            hold_for(&stores, hours).await;
            all_ops(stores.last().unwrap(), &effect);
            let left = hours_left(&lock_over(&stores)).await;
            assert_eq!(left, [3, 3], "{hours:?}, {effect:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_lock_ends_with_the_majority_of_its_entries() {
    let stores = stores(3);
    hold_for(&stores, &[1, 3, 2]).await;
    all_ops(&stores[2], &Effect::DelayBoth(MS));
    assert_eq!(hours_left(&lock_over(&stores)).await, [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_release_at_a_far_store() {
    for held in [0, 100, 1000] {
        let stores = stores(3);
        all_ops(&stores[2], &Effect::DelayBoth(150 * MS));
        let locks = Locks::new(quorum(&stores));
        let guard = locks.lock("k").acquire().await.unwrap();
        sleep(held * MS).await;
        guard.release().await.unwrap();
        assert!(locks.shutdown().await);
        assert!(are_free(&stores), "held for {held} ms");
        // No attempt is still on its way.
        sleep(SECOND).await;
        assert_eq!(count(&stores[2], Op::Acquire), 1);
        assert!(are_free(&stores), "held for {held} ms");
    }
}

/// The attempt reaches the far store before the request for the period, or after it.
#[tokio::test(start_paused = true)]
async fn a_far_store_has_the_period_of_a_kept_lock_after_a_shutdown() {
    for attempt in [10, 200, 400, 1000] {
        let stores = stores(3);
        all_ops(&stores[2], &Effect::DelayBoth(150 * MS));
        let delay = Effect::DelayBefore(attempt * MS);
        stores[2].on(Op::Acquire).next(delay);
        let locks = Locks::new(quorum(&stores));
        let guard = locks.lock("k").acquire().await.unwrap();
        guard.keep_for(100 * HOUR).await.unwrap();
        assert!(locks.shutdown().await);
        let holder = stores[2].inner().inspect(&LockKey::new("k").unwrap()).await;
        let remaining = holder.unwrap().and_then(|holder| holder.remaining);
        assert!(remaining > Some(99 * HOUR), "{attempt} ms: {remaining:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_among_busy_tasks_leaves_no_entry() {
    for after in [0, 7, 13, 22] {
        let stores = [0, 1, 2].map(|_| Scripted::honest().with_latency(MS));
        // A release overtakes the attempt, as in a pool of connections.
        stores[1].on(Op::Acquire).always(Effect::DelayBoth(20 * MS));
        let locks = Locks::new(quorum(&stores));
        for task in 0..60 {
            let lock = locks.lock(("k", task % 20));
            spawn(async move {
                while let Ok(guard) = lock.acquire().await {
                    let _ = guard.release().await;
                }
            });
        }
        sleep((100 + after) * MS).await;
        assert!(locks.shutdown().await);
        assert!(are_free(&stores), "after {after} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_a_store_that_was_never_reached() {
    let stores = stores(3);
    all_ops(&stores[2], &Effect::FailBefore(refused()));
    let locks = Locks::new(quorum(&stores));
    let _guard = locks.lock("k").acquire().await.unwrap();
    let (is_done, took) = timed(locks.shutdown()).await;
    assert!(is_done && took < SLACK, "{took:?}");
}

/// A client library keeps each request until its connection ends, also if its future is dropped.
#[tokio::test(start_paused = true)]
async fn the_requests_to_a_silent_store_have_a_bound() {
    let stores = stores(3);
    all_ops(&stores[0], &Effect::HangBefore);
    let lock = lock_over(&stores);
    for _ in 0..9000 {
        lock.acquire().await.unwrap().release().await.unwrap();
    }
    let requests = stores[0].calls().len();
    let tasks = Handle::current().metrics().num_alive_tasks();
    assert!(requests <= 2100 && tasks <= 2100, "{requests}, {tasks}");

    all_ops(&stores[0], &Effect::Honest);
    sleep(6 * SECOND).await;
    let _guard = lock.acquire().await.unwrap();
    assert!(owners_at(&stores).iter().all(Option::is_some));
}

#[test]
fn a_store_of_one_machine_is_refused() {
    let local = lock_core::Capabilities::new().with_one_machine(true);
    let local = Scripted::honest().with_capabilities(local);
    let stores = [Scripted::honest(), local, Scripted::honest()];
    let stores = stores.map(|store| std::sync::Arc::new(store) as _);
    let error = lock_core::Quorum::new(stores).unwrap_err();
    assert!(error.to_string().contains("each machine"), "{error}");
}
