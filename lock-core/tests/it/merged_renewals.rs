//! A store with `Capabilities::merged_renewals`: one call is in flight, and the leases that fall
//! due meanwhile wait for the next one.

use std::time::Duration;

use lock_core::{LockBackend as _, LockGuard, Locks, RenewalPolicy};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::time::sleep;

use crate::common::*;

const LATENCY: Duration = Duration::from_secs(8);

fn merging() -> Scripted {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_merged_renewals(true);
    backend.with_capabilities(capabilities)
}

fn renewals_of(backend: &Scripted, key: &str) -> usize {
    let renewals = backend.calls_of(Op::Renew);
    renewals.iter().filter(|it| it.key == key).count()
}

/// Returns the guards of "first" and "k". The renewal of the first is in flight for another 2 s,
/// and the other lease waits for that call.
async fn behind_a_call(backend: &Scripted, locks: &Locks) -> (LockGuard, LockGuard) {
    let hold = async |name: &str| locks.lock(name).acquire().await.unwrap();
    let (first, second) = (hold("first").await, hold("k").await);
    // An update sets the next renewal to 95 to 100 % of the interval.
    first.renew_for(TTL).await.unwrap();
    sleep(SECOND).await;
    second.renew_for(TTL).await.unwrap();
    backend.on(Op::Renew).next(Effect::DelayAfter(LATENCY));
    while renewals_of(backend, "first") < 2 {
        sleep(10 * MS).await;
    }
    sleep(LATENCY - 2 * SECOND).await;
    assert_eq!(renewals_of(backend, "k"), 1, "it waits for the call");
    (first, second)
}

#[tokio::test(start_paused = true)]
async fn one_call_is_in_flight_and_it_has_no_size_limit() {
    let (backend, mut guards) = (merging(), Vec::new());
    let locks = locks(&backend);
    for index in 0..1_000 {
        guards.push(locks.lock(index.to_string()).acquire().await.unwrap());
    }
    backend.on(Op::Renew).always(Effect::DelayAfter(LATENCY));
    sleep(2 * TTL).await;
    let mut starts = times(&backend, Op::Renew);
    starts.dedup();
    assert!(
        starts.is_sorted_by(|one, next| *one + LATENCY <= *next),
        "{starts:?}"
    );
    assert!(guards.iter().all(LockGuard::is_held));
}

#[tokio::test(start_paused = true)]
async fn leases_with_different_updates_share_a_call() {
    let (backend, mut guards) = (merging(), Vec::new());
    let locks = locks(&backend);
    for index in 0..100 {
        let guard = locks.lock(index.to_string()).acquire().await.unwrap();
        guard.renew_for(TTL - index * 10 * MS).await.unwrap();
        guards.push(guard);
    }
    backend.on(Op::Renew).always(Effect::DelayAfter(LATENCY));
    sleep(20 * SECOND).await;
    let renewals = backend.calls_of(Op::Renew);
    let mut calls: Vec<_> = renewals[100..].iter().map(|it| it.call).collect();
    calls.dedup();
    assert_eq!(calls.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_counts_from_the_call_that_the_lease_has_joined() {
    let backend = merging();
    let (_first, guard) = behind_a_call(&backend, &locks(&backend)).await;
    backend.on(Op::Renew).always(Effect::HangBefore);
    backend.on(Op::Renew).next(Effect::DelayAfter(LATENCY));
    sleep(2 * SECOND + LATENCY + SLACK).await;
    let remaining = guard.remaining();
    assert!(
        (TTL - LATENCY - SECOND..TTL - LATENCY).contains(&remaining),
        "{remaining:?}"
    );
    while guard.is_held() {
        assert!(
            backend.entries().contains_key("k"),
            "the guard outlives its entry"
        );
        sleep(10 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_released_while_it_waits_is_not_renewed() {
    let backend = merging();
    let (_first, guard) = behind_a_call(&backend, &locks(&backend)).await;
    soon("the release", guard.release()).await.unwrap();
    sleep(TTL).await;
    assert_eq!(renewals_of(&backend, "k"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_kept_while_it_waits_neither_waits_nor_is_renewed() {
    let backend = merging();
    let (_first, guard) = behind_a_call(&backend, &locks(&backend)).await;
    soon("keep_for", guard.keep_for(25 * SECOND)).await.unwrap();
    sleep(12 * SECOND).await;
    assert!(!backend.entries().contains_key("k"));
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_stalls_while_it_waits_is_not_renewed() {
    let backend = merging();
    let locks = locks(&backend);
    let _first = locks.lock("first").acquire().await.unwrap();
    backend.on(Op::Renew).next(Effect::DelayAfter(LATENCY));
    while renewals_of(&backend, "first") == 0 {
        sleep(10 * MS).await;
    }
    // The checkpoint of a stuck holder makes its renewal due at once, for a second.
    let policy = RenewalPolicy::default().while_progressing(SECOND);
    let guard = locks
        .lock("k")
        .with_renewal(policy)
        .acquire()
        .await
        .unwrap();
    sleep(2 * SECOND).await;
    guard.checkpoint();
    sleep(TTL).await;
    assert_eq!(renewals_of(&backend, "k"), 0);
}

#[tokio::test(start_paused = true)]
async fn leases_that_wait_outlast_a_panic_of_the_call() {
    let backend = merging();
    let (first, guard) = behind_a_call(&backend, &locks(&backend)).await;
    backend.on(Op::Renew).next(Effect::Panic);
    sleep(2 * TTL).await;
    assert!(first.is_held() && guard.is_held());
}

#[test]
fn a_shutdown_finds_the_leases_that_waited_when_their_runtime_ended() {
    let backend = merging();
    let locks = locks(&backend);
    let runtime = paused();
    let guards = runtime.block_on(behind_a_call(&backend, &locks));
    drop(runtime);
    assert!(paused().block_on(locks.shutdown()));
    assert!(is_free(&backend) && !guards.1.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_a_call_without_an_answer() {
    let (backend, leaks) = (merging(), LeakCheck::start());
    let locks = locks(&backend);
    let _guard = locks.lock("k").acquire().await.unwrap();
    backend.on(Op::Renew).always(Effect::HangBefore);
    while count(&backend, Op::Renew) == 0 {
        sleep(10 * MS).await;
    }
    assert!(soon("the shutdown", locks.shutdown()).await);
    assert_quiet(&backend, &leaks, SLACK).await;
}

/// Checks that each call since the first `skipped` renewals has waited for the one before it.
fn assert_one_call_at_a_time(backend: &Scripted, skipped: usize, latency: Duration) {
    let mut calls = backend.calls_of(Op::Renew).split_off(skipped);
    calls.dedup_by_key(|it| it.call);
    assert!(calls.len() > 3);
    assert!(calls.is_sorted_by(|one, next| one.at + latency <= next.at));
}

#[tokio::test(start_paused = true)]
async fn locks_with_similar_ttls_share_a_call() {
    let (backend, mut guards) = (merging(), Vec::new());
    let locks = locks(&backend);
    for index in 0..100 {
        let lock = locks.lock(index.to_string());
        let ttl = 20 * SECOND + index * 333 * MS;
        guards.push(lock.with_ttl(ttl).acquire().await.unwrap());
    }
    backend.on(Op::Renew).always(Effect::DelayAfter(4 * SECOND));
    sleep(3 * TTL).await;
    assert_one_call_at_a_time(&backend, 0, 4 * SECOND);
    assert!(guards.iter().all(LockGuard::is_held));
}

#[tokio::test(start_paused = true)]
async fn a_silent_call_of_a_longer_lock_costs_no_shorter_one() {
    for seconds in [3, 9, 17, 18, 30] {
        let backend = merging();
        let locks = locks(&backend);
        let long = locks.lock("long").with_ttl(HOUR).acquire().await.unwrap();
        let short = locks.lock("k").with_ttl(seconds * SECOND);
        let short = short.acquire().await.unwrap();
        for _ in 0..20 {
            backend.on(Op::Renew).of("long").next(Effect::HangBefore);
            let _ = long.extend(SECOND).await;
            sleep(TTL + 370 * MS).await;
        }
        assert!(short.is_held(), "a ttl of {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn updates_share_the_calls_of_the_renewals() {
    for latency in [10, 450, 3_900].map(|it| it * MS) {
        let backend = merging();
        let locks = locks(&backend);
        backend.on(Op::Renew).always(Effect::DelayAfter(latency));
        let heartbeat = |index: u32| {
            let lock = locks.lock(index.to_string());
            spawn(async move {
                let guard = lock.acquire().await.unwrap();
                for _ in 0..30 {
                    sleep(2 * SECOND + index * MS).await;
                    let result = match index % 3 {
                        0 => guard.renew_for(TTL).await,
                        1 => guard.extend(MS).await,
                        _ => Ok(()),
                    };
                    assert!(result.is_ok() || latency > OP, "{result:?}");
                }
                guard.is_held()
            })
        };
        for holder in (0..60).map(heartbeat).collect::<Vec<_>>() {
            assert!(holder.await.unwrap(), "{latency:?}");
        }
        assert_one_call_at_a_time(&backend, 0, latency);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shortening_that_has_waited_too_long_for_a_call_is_never_sent() {
    let backend = merging();
    let locks = locks(&backend);
    let first = locks.lock("first").acquire().await.unwrap();
    let guard = locks.lock("k").acquire().await.unwrap();
    backend.on(Op::Renew).next(Effect::DelayAfter(LATENCY));
    first.extend(SECOND).await.unwrap_err();
    let (result, took) = timed(guard.renew_for(TTL * 2 / 3)).await;
    assert!(result.is_err() && is_about(took, OP), "{took:?}");
    sleep(2 * TTL).await;
    let calls = backend.calls_of(Op::Renew);
    assert!(
        calls
            .iter()
            .all(|it| it.how == Some(lock_core::Renew::AtLeast))
    );
    assert!(guard.is_held());
}
