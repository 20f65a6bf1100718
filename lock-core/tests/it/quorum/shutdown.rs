//! A shutdown after a member has missed releases.

use super::members::all_ops;
use super::*;
use lock_testkit::{Effect, Op};
use std::time::Duration;
use tokio::time::sleep;

async fn lock_once(locks: &Locks, number: u32) {
    let guard = locks.lock(("k", number)).acquire().await.unwrap();
    guard.release().await.unwrap();
}

async fn assert_clean_shutdown(locks: &Locks, store: &Scripted) {
    assert!(locks.shutdown().await);
    assert_eq!(store.entries().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_store_whose_backlog_was_full_is_clean() {
    let stores = stores(3);
    let locks = Locks::new(quorum(&stores));
    let _guard = locks.lock("held").acquire().await.unwrap();
    sleep(2 * TTL).await;
    all_ops(&stores[2], &Effect::DelayBefore(SECOND));
    for number in 0..1600 {
        lock_once(&locks, number).await;
    }
    assert_clean_shutdown(&locks, &stores[2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_is_clean_after_more_releases_than_background_tasks() {
    let stores = stores(3);
    let locks = Locks::new(quorum(&stores));
    let mut guards = Vec::new();
    for number in 1..4200 {
        guards.push(locks.lock(("k", number)).acquire().await.unwrap());
    }
    all_ops(&stores[2], &Effect::DelayBefore(200 * MS));
    lock_once(&locks, 0).await;
    sleep(SECOND).await;
    assert_clean_shutdown(&locks, &stores[2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_has_recovered_is_clean() {
    for (op, effect) in [
        (Op::Release, Effect::HangBefore),
        (Op::Release, Effect::FailBefore(refused())),
        (Op::Acquire, Effect::DelayBeforeDetached(6 * SECOND)),
    ] {
        let stores = stores(3);
        let locks = Locks::new(quorum(&stores));
        stores[2].on(op).always(effect);
        lock_once(&locks, 0).await;
        sleep(7 * SECOND).await;
        all_ops(&stores[2], &Effect::Honest);
        lock_once(&locks, 1).await;
        assert_eq!(stores[2].entries().len(), 1);
        assert_clean_shutdown(&locks, &stores[2]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_entries_of_a_dead_store_cause_no_delay() {
    for effect in [Effect::HangBefore, Effect::FailBefore(refused())] {
        let stores = stores(3);
        let locks = Locks::new(quorum(&stores));
        stores[2].on(Op::Release).always(effect);
        lock_once(&locks, 0).await;
        sleep(6 * SECOND).await;
        let (is_done, took) = timed(locks.shutdown()).await;
        assert!(is_done && took < SLACK, "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_release_is_repeated_for_an_entry_that_was_never_created_or_has_expired() {
    let failure = Effect::FailBefore(refused());
    for (attempt, pause) in [(failure.clone(), 2 * SECOND), (Effect::Honest, 2 * TTL)] {
        let stores = stores(3);
        let locks = Locks::new(quorum(&stores));
        stores[2].on(Op::Acquire).always(attempt);
        stores[2].on(Op::Release).always(failure.clone());
        lock_once(&locks, 0).await;
        sleep(pause).await;
        all_ops(&stores[2], &Effect::Honest);
        lock_once(&locks, 1).await;
        sleep(SECOND).await;
        let releases = count(&stores[2], Op::Release);
        assert!(locks.shutdown().await);
        assert_eq!(count(&stores[2], Op::Release), releases);
    }
}

/// The third store has missed three releases, and has responded since.
async fn recovered(stores: &[Scripted]) -> Locks {
    let locks = Locks::new(quorum(stores));
    stores[2]
        .on(Op::Release)
        .always(Effect::FailBefore(refused()));
    for number in 0..3 {
        lock_once(&locks, number).await;
    }
    sleep(2 * SECOND).await;
    stores[2].on(Op::Release).clear();
    lock_once(&locks, 3).await;
    sleep(SECOND).await;
    assert_eq!(stores[2].entries().len(), 3);
    locks
}

#[tokio::test(start_paused = true)]
async fn a_store_that_has_died_unnoticed_causes_a_delay_only_if_it_is_silent() {
    for (effect, delay) in [
        (Effect::FailBefore(refused()), Duration::ZERO),
        (Effect::HangBefore, SECOND),
    ] {
        let stores = stores(3);
        let locks = recovered(&stores).await;
        all_ops(&stores[2], &effect);
        let (is_done, took) = timed(locks.shutdown()).await;
        assert!(is_done && took < delay + SLACK, "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_whose_connection_has_broken_unnoticed_is_clean() {
    let stores = stores(3);
    let locks = recovered(&stores).await;
    stores[2]
        .on(Op::Release)
        .next(Effect::FailBefore(refused()));
    assert_clean_shutdown(&locks, &stores[2]).await;
}
