//! Processes of the second release during and after the migration of the table.

use std::cell::{Cell, RefCell};

use tokio::task::yield_now;
use tokio::time::timeout;

use super::{Stage, token};
use crate::{SOON, TTL};

#[tokio::test]
async fn both_versions_take_turns_before_during_and_after_the_migration() {
    let stage = Stage::start().await;
    let (is_held, is_over) = (Cell::new(false), Cell::new(false));
    // Whether today's version was the holder, and its token.
    let holds = RefCell::new(Vec::new());
    let hold = async |is_today, token| {
        assert!(!is_held.replace(true), "two holders");
        holds.borrow_mut().push((is_today, token));
        stage.released.inspect().await;
        is_held.set(false);
    };
    let released = async {
        while !is_over.get() {
            if let Some(token) = stage.released.acquire().await {
                hold(false, token).await;
                assert!(stage.released.release().await, "the lock was lost");
                // It knows neither the queue nor claims.
                tokio::time::sleep(SOON / 1000).await;
            }
        }
    };
    let today = async {
        while !is_over.get() {
            let guard = stage.lock().with_wait(TTL).acquire().await.unwrap();
            hold(true, token(&guard)).await;
            // A release that meets the migration is repeated in the background.
            drop(guard.release().await);
            tokio::time::sleep(SOON / 1000).await;
        }
    };
    let both_take_turns = async || {
        let start = holds.borrow().len();
        let count = |of| {
            holds.borrow()[start..]
                .iter()
                .filter(|it| it.0 == of)
                .count()
        };
        while count(true) < 10 || count(false) < 10 {
            yield_now().await;
        }
    };
    tokio::join!(released, today, async {
        both_take_turns().await;
        stage.today.set_up().await.unwrap();
        both_take_turns().await;
        is_over.set(true);
    });
    assert!(holds.borrow().is_sorted_by(|one, next| one.1 < next.1));
}

#[tokio::test]
async fn a_lock_of_a_released_process_outlasts_the_migration() {
    let stage = Stage::start().await;
    let token = stage.released.acquire().await.unwrap();
    stage.today.set_up().await.unwrap();
    assert!(
        stage
            .lock()
            .shared()
            .try_acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    assert_eq!(stage.released.renew().await, "held");
    assert!(stage.released.check(token).await && stage.released.release().await);
}

#[tokio::test]
async fn readers_keep_a_released_process_out_and_wake_it() {
    let mut stage = Stage::start().await;
    stage.today.set_up().await.unwrap();
    let reader = stage.lock().shared();
    let (one, two) = (
        reader.acquire().await.unwrap(),
        reader.acquire().await.unwrap(),
    );
    let shared = token(&one);
    one.release().await.unwrap();
    assert_eq!(stage.released.acquire().await, None);
    assert!(
        stage
            .released
            .inspect()
            .await
            .unwrap()
            .1
            .ends_with(b":shared")
    );
    stage.released.listen().await;
    two.release().await.unwrap();
    timeout(SOON, stage.released.woken()).await.unwrap();
    assert!(stage.released.acquire().await.unwrap() > shared);
}

/// Such a process leaves the entries of the readers in the row.
#[tokio::test]
async fn readers_that_a_released_process_has_ended_stay_ended() {
    let stage = Stage::start().await;
    stage.today.set_up().await.unwrap();
    let ended = stage.lock().shared().acquire().await.unwrap();
    stage.released.force().await.unwrap();
    stage.released.acquire().await.unwrap();
    assert!(
        stage
            .lock()
            .shared()
            .try_acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    assert!(stage.released.release().await);
    let _next = stage.lock().shared().acquire().await.unwrap();
    assert!(ended.extend(TTL).await.is_err() && !ended.is_held());
}

#[tokio::test]
async fn a_released_process_wakes_the_waiters_in_the_queue() {
    let stage = Stage::start().await;
    stage.today.set_up().await.unwrap();
    stage.released.acquire().await.unwrap();
    let (wakeups, place) = (
        stage.today.backend().wakeups().unwrap(),
        fencelock::Place::new("7"),
    );
    // The first subscriber is also woken when the listener has connected.
    let _first = wakeups.subscribe(&super::key(), None).await.unwrap();
    let mut wakeup = wakeups
        .subscribe(&super::key(), Some(&place))
        .await
        .unwrap();
    assert!(stage.released.release().await);
    timeout(SOON, wakeup.notified()).await.unwrap();
}

/// A released process does not know the queue, and would wait for ever beside it.
#[tokio::test]
async fn a_released_waiter_is_woken_although_todays_queue_is_long() {
    let mut stage = Stage::start().await;
    stage.today.set_up().await.unwrap();
    let guard = stage.lock().acquire().await.unwrap();
    stage.server.sql(
        "UPDATE fencelock SET waiters = (SELECT jsonb_agg(waiter) FROM (
           SELECT place, now() + interval '1 h' AS ends, 1 AS at_most, 7 AS channel
           FROM generate_series(1, 50) AS place
         ) AS waiter)",
    );
    stage.released.listen().await;
    tokio::time::sleep(std::time::Duration::from_millis(250)).await;
    guard.release().await.unwrap();
    timeout(SOON, stage.released.woken()).await.unwrap();
    stage.released.acquire().await.unwrap();
}
