//! A pinned entry, on which a write condition depends, never passes to another holder.

use std::assert_matches;

use lock_core::CheckStatement;

use super::exceptions::assert_released_at_the_store;
use super::*;

fn pin(backend: &Scripted, guard: &LockGuard) {
    let token = guard.loss().__pin_entry(backend).unwrap();
    assert_eq!(Some(token), guard.fencing_token());
}

fn check_statement(guard: &LockGuard) {
    drop(CheckStatement::new(guard.loss(), |_| String::new()).unwrap());
}

#[track_caller]
fn assert_unsupported(error: &LockError) {
    assert_matches!(error, LockError::Unsupported { .. });
}

#[tokio::test(start_paused = true)]
async fn a_guard_from_a_hand_off_can_be_pinned_and_then_ends_the_hand_offs() {
    let backend = Scripted::honest();
    let (first, mut waiting) = queue_of(&handing_off(&backend), 2).await;
    let old = first.loss();
    let requests = round_trips(&backend);
    drop(first);
    // The next waiter has not accepted the offer yet.
    assert!(old.__pin_entry(&backend).unwrap_err().is_lost());
    let second = granted(next(&mut waiting)).await;
    assert_eq!(round_trips(&backend), requests);
    assert!(old.__pin_entry(&backend).unwrap_err().is_lost());
    pin(&backend, &second);
    assert_released_at_the_store(&backend, second, next(&mut waiting)).await;
}

#[tokio::test(start_paused = true)]
async fn a_pinned_lease_does_not_linger_and_a_lingering_one_cannot_be_pinned() {
    let backend = on_any_runtime();
    let lock = handing_off(&backend).with_local_handoff(endless().with_linger(20 * MS));
    let first = contended(&backend, &lock).await;
    let old = first.loss();
    first.release().await.unwrap();
    assert!(!is_free(&backend));
    assert!(old.__pin_entry(&backend).unwrap_err().is_lost());
    let second = lock.acquire().await.unwrap();
    pin(&backend, &second);
    second.release().await.unwrap();
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn a_pinned_guard_gives_no_ticket_and_stays_held() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    pin(&backend, &guard);
    // A check in SQL must not weaken the pin.
    check_statement(&guard);
    let (guard, error) = guard.into_ticket().await.unwrap_err();
    assert_unsupported(&error);
    sleep(3 * TTL).await;
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_pin_stops_a_ticket_that_waits_for_a_renewal() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    backend.on(Op::Renew).next(Effect::Ask);
    let renewal = backend.next_call().await;
    let handle = guard.loss();
    let mut ticket = Box::pin(guard.into_ticket());
    poll_once(&mut ticket).await;
    handle.__pin_entry(&backend).unwrap();
    renewal.reply_honestly().await;
    let (guard, error) = ticket.await.unwrap_err();
    assert_unsupported(&error);
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn neither_side_of_a_ticket_can_be_pinned() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    let old = guard.loss();
    // Unlike a pin, a check in SQL allows a ticket.
    check_statement(&guard);
    let ticket = guard.into_ticket().await.unwrap();
    assert!(old.__pin_entry(&backend).unwrap_err().is_lost());
    let resumed = locks(&backend).resume(&ticket).await.unwrap();
    assert_unsupported(&resumed.loss().__pin_entry(&backend).unwrap_err());
    resumed.into_ticket().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lock_past_its_deadline_cannot_be_pinned() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_renewal(RenewalPolicy::never());
    let guard = lock.acquire().await.unwrap();
    sleep(TTL).await;
    assert!(guard.loss().__pin_entry(&backend).unwrap_err().is_lost());
}
