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
