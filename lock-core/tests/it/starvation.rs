//! On a store without a queue, a process that takes a lock again and again starves no other.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use lock_core::{
    Capabilities, DistributedLock, LockBackend, LockError, LockKey, Locks, Quorum, RetryPolicy,
};
use lock_testkit::{Effect, Faulty, LeakCheck, Op, Scripted};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::common::*;

/// The key of the claim on the lock `k`.
const CLAIM_KEY: &str = "{k}:fencelock:next";

/// The lock `k` of a process that is `each_way` from the store.
fn distant(backend: &Scripted, each_way: Duration) -> DistributedLock {
    Locks::new(Faulty::around(backend.clone()).with_latency(each_way)).lock("k")
}

/// A process beside the store, whose tasks take the lock `k` again and again.
fn greedy(backend: &(impl LockBackend + Clone), tasks: usize, hold: Duration) -> JoinSet<()> {
    let lock = Locks::new(backend.clone()).lock("k").with_wait(HOUR);
    let mut set = JoinSet::new();
    for _ in 0..tasks {
        let lock = lock.clone();
        set.spawn(async move {
            loop {
                let guard = lock.acquire().await.unwrap();
                sleep(hold).await;
                guard.release().await.unwrap();
            }
        });
    }
    set
}

/// The longest wait that the guide promises.
fn promised(hold: Duration, each_way: Duration) -> Duration {
    4 * SECOND + 2 * hold + 6 * (2 * each_way)
}

fn is_claimed(backend: &Scripted) -> bool {
    backend.entries().contains_key(CLAIM_KEY)
}

/// Polls `waiting` until the store has its claim.
async fn poll_until_claimed(backend: &Scripted, waiting: &mut Acquiring) {
    for _ in 0..2000 {
        poll_once(waiting).await;
        sleep(MS).await;
        if is_claimed(backend) {
            return;
        }
    }
    panic!("no claim");
}

async fn assert_served(capabilities: Capabilities) {
    for each_way in [2 * MS, 50 * MS, 400 * MS] {
        for hold in [7 * MS, 300 * MS, 5 * SECOND] {
            for tasks in [1, 8] {
                let backend = Scripted::honest().with_capabilities(capabilities);
                let _greedy = greedy(&backend, tasks, hold);
                let far = distant(&backend, each_way);
                for _ in 0..3 {
                    sleep(100 * MS).await;
                    let (guard, took) = timed(far.acquire()).await;
                    let case = format!("at {each_way:?}, {tasks} tasks hold for {hold:?}");
                    assert!(took <= promised(hold, each_way), "{case}: {took:?}");
                    guard.unwrap().release().await.unwrap();
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_waiter_is_served_with_wakeups() {
    let store = Capabilities::new().with_wakeups(true);
    assert_served(store.with_fencing(true)).await;
    assert_served(store).await;
}

#[tokio::test(start_paused = true)]
async fn a_distant_waiter_is_served_without_wakeups() {
    assert_served(Capabilities::new().with_fencing(true)).await;
    assert_served(Capabilities::new()).await;
}

#[tokio::test(start_paused = true)]
async fn a_store_with_a_queue_can_ask_for_claims() {
    let store = Capabilities::new()
        .with_order(true)
        .with_unqueued_waiters(true);
    let backend = Scripted::honest().with_capabilities(store);
    let _greedy = greedy(&backend, 1, 7 * MS);
    backend.steal(CLAIM_KEY, 3 * SECOND);
    sleep(2 * SECOND).await;
    assert!(!backend.entries().contains_key("k"), "it is left free");
    sleep(1200 * MS).await;
    assert!(backend.entries().contains_key("k"));
}

#[tokio::test(start_paused = true)]
async fn a_distant_waiter_is_served_by_a_quorum() {
    for each_way in [2 * MS, 50 * MS, 400 * MS] {
        let stores = [(); 3].map(|()| Scripted::honest());
        let near = stores
            .clone()
            .map(|store| Arc::new(store) as Arc<dyn LockBackend>);
        let far = stores.map(|store| Faulty::around(store).with_latency(each_way));
        let far = far.map(|store| Arc::new(store) as Arc<dyn LockBackend>);
        let _greedy = greedy(&Faulty::around(Quorum::new(near).unwrap()), 1, 7 * MS);
        let far = Locks::new(Quorum::new(far).unwrap()).lock("k");
        for _ in 0..3 {
            sleep(100 * MS).await;
            let (guard, took) = timed(far.acquire()).await;
            assert!(took <= promised(7 * MS, each_way), "{each_way:?}: {took:?}");
            guard.unwrap().release().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn several_distant_waiters_are_served_beside_several_greedy_processes() {
    let backend = Scripted::honest();
    let _greedy = [1, 1, 8].map(|tasks| greedy(&backend, tasks, 7 * MS));
    sleep(100 * MS).await;
    let mut waiters = JoinSet::new();
    for each_way in [2, 50, 50, 400, 400] {
        // The next claim goes to a random waiter. Usually all are served within 15 s.
        let far = distant(&backend, each_way * MS).with_wait(180 * SECOND);
        waiters.spawn(async move { far.acquire().await.unwrap().release().await.unwrap() });
    }
    waiters.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn an_uncontended_loop_never_pauses_and_looks_for_a_claim_once_a_second() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    for _ in 0..1000 {
        let (guard, took) = timed(lock.acquire()).await;
        assert_eq!(took, Duration::ZERO);
        sleep(10 * MS).await;
        guard.unwrap().release().await.unwrap();
    }
    assert_eq!(count(&backend, Op::Acquire), 1000);
    assert!((9..=11).contains(&count(&backend, Op::Inspect)));
}

#[tokio::test(start_paused = true)]
async fn a_distant_loop_spends_little_time_looking_for_claims() {
    let backend = Scripted::honest().with_latency(50 * MS);
    let lock = lock(&backend);
    for _ in 0..300 {
        lock.acquire().await.unwrap().release().await.unwrap();
    }
    let looks = count(&backend, Op::Inspect);
    assert!((1..=600 / 30).contains(&looks), "{looks} in 600 requests");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_looked_up_for_a_lock_that_is_mostly_free_or_on_a_store_with_a_queue() {
    let with_queue = Scripted::honest().capabilities().with_order(true);
    for (backend, hold, gap) in [
        (Scripted::honest(), MS, 500 * MS),
        (Scripted::honest(), 5 * SECOND, 2 * SECOND),
        (Scripted::honest().with_capabilities(with_queue), SECOND, MS),
    ] {
        let lock = lock(&backend);
        for _ in 0..50 {
            let guard = lock.acquire().await.unwrap();
            sleep(hold).await;
            guard.release().await.unwrap();
            sleep(gap).await;
        }
        assert_eq!(count(&backend, Op::Inspect), 0, "{hold:?}, {gap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_behind_a_single_long_hold_claims_nothing() {
    for wakeups in [true, false] {
        let backend = Scripted::honest().with_wakeups(wakeups);
        let _guard = lock(&backend).acquire().await.unwrap();
        let waiting = waiter(&lock(&backend));
        while !waiting.is_finished() {
            assert!(!is_claimed(&backend));
            sleep(100 * MS).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_ends_with_the_wait() {
    for ending in ["granted", "dropped", "shut down"] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let greedy = greedy(&backend, 1, 7 * MS);
        let far = Locks::new(Faulty::around(backend.clone()).with_latency(10 * MS));
        let mut waiting = acquiring(&far.lock("k"));
        poll_until_claimed(&backend, &mut waiting).await;
        match ending {
            "granted" => drop(waiting.await.unwrap()),
            "dropped" => drop(waiting),
            _ => {
                let (is_done, _) = tokio::join!(far.shutdown(), waiting);
                assert!(is_done && !is_claimed(&backend));
            }
        }
        sleep(50 * MS).await;
        assert!(!is_claimed(&backend), "{ending}");
        drop(greedy);
        assert_quiet(&backend, &leaks, CLEAN).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_claim_of_a_frozen_waiter_delays_others_for_three_seconds_at_most() {
    let backend = Scripted::honest();
    let _greedy = greedy(&backend, 1, 7 * MS);
    let mut frozen = acquiring(&distant(&backend, 10 * MS));
    poll_until_claimed(&backend, &mut frozen).await;
    sleep(2 * SECOND).await;
    assert!(!backend.entries().contains_key("k"), "it is left free");
    sleep(1200 * MS).await;
    assert!(backend.entries().contains_key("k") && !is_claimed(&backend));
}

#[tokio::test(start_paused = true)]
async fn neither_a_claim_nor_a_failed_look_makes_a_wait_fail_or_last_longer() {
    let limit = 100 * MS;
    let counted = RetryPolicy::every(limit).max_retries(1);
    for retry in [RetryPolicy::default().give_up_after(limit), counted] {
        for effect in [
            Effect::Honest,
            Effect::HangBefore,
            Effect::FailBefore(refused()),
        ] {
            let backend = Scripted::honest();
            backend.steal(CLAIM_KEY, HOUR);
            backend.on(Op::Inspect).always(effect);
            let lock = lock(&backend).with_retry(retry);
            for _ in 0..5 {
                let (guard, took) = timed(lock.acquire()).await;
                assert!(took < limit + SLACK, "{took:?}");
                sleep(SECOND).await;
                guard.unwrap().release().await.unwrap();
            }
            assert!(count(&backend, Op::Inspect) > 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn claims_need_a_key_of_at_most_495_bytes() {
    for (bytes, has_claims) in [(495, true), (496, false)] {
        let backend = Scripted::honest();
        let lock = locks(&backend).lock("k".repeat(bytes));
        for _ in 0..5 {
            let guard = lock.acquire().await.unwrap();
            sleep(SECOND).await;
            guard.release().await.unwrap();
        }
        assert_eq!(count(&backend, Op::Inspect) > 0, has_claims, "{bytes}");
    }
}

#[test]
fn the_key_of_a_claim_is_reserved() {
    for key in [CLAIM_KEY, "{tag}k:fencelock:tag:next"] {
        assert_matches!(LockKey::new(key), Err(LockError::Invalid { .. }));
    }
    assert!(LockKey::new("k:fencelock:next").is_ok());
}
