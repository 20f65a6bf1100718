//! Waiters keep their order, whatever happens to the queue.

use super::*;

/// Older versions wake all waiters, and know no queue.
#[tokio::test]
async fn waiters_keep_their_order_after_a_release_by_an_older_version() {
    let (server, one, other) = start().await;
    let (key, _) = hold(&one).await;
    let mut first = Waiter::enter(&one, &key).await;
    let mut second = Waiter::enter(&other, &key).await;
    server.cli(&["DEL", key.as_str()]);
    let channel = format!("{{{}}}:fencelock:wake", key.as_str());
    server.cli(&["PUBLISH", &channel, ""]);
    soon("a wake-up", second.wakeup.notified()).await;
    busy(second.attempt(&owner()).await);
    first.take_turn().await;
    second.take_turn().await;
}

#[tokio::test]
async fn a_silent_waiter_is_skipped_and_keeps_its_place() {
    let (_server, holder, backend) = start().await;
    let (key, mine, theirs) = (key("k"), owner(), owner());
    take(&holder, &key, &mine).await;
    let mut late = Waiter::enter(&holder, &key).await;
    let next = Waiter::enter(&backend, &key).await;
    late.max_silence = 200 * MS;
    busy(late.attempt(&owner()).await);
    still_held(holder.release(&key, &mine).await);
    sleep(late.max_silence + 10 * MS).await;
    granted(next.attempt(&theirs).await);

    let last = Waiter::enter(&backend, &key).await;
    late.max_silence = LASTING;
    busy(late.attempt(&owner()).await);
    still_held(backend.release(&key, &theirs).await);
    busy(last.attempt(&owner()).await);
    granted(late.attempt(&owner()).await);
}

/// The waiter was removed, for example because its subscription was not active for a moment.
#[tokio::test]
async fn a_waiter_that_is_not_queued_comes_before_those_that_arrived_later() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    let place = busy(attempt(&backend, &key, &owner()).await).place;
    let first = Waiter::subscribe(&backend, &key, place.unwrap()).await;
    let later = Waiter::enter(&holder, &key).await;
    still_held(holder.release(&key, &mine).await);
    granted(first.attempt(&owner()).await);
    busy(later.attempt(&owner()).await);
}

#[tokio::test]
async fn waiters_return_to_their_places_after_the_queue_was_lost() {
    let (server, one, other) = start().await;
    let (key, mine) = hold(&one).await;
    let mut first = Waiter::enter(&one, &key).await;
    let mut second = Waiter::enter(&other, &key).await;
    let queue = format!("{{{}}}:fencelock:queue", key.as_str());
    server.cli(&["DEL", &queue]);
    busy(second.attempt(&owner()).await);
    busy(first.attempt(&owner()).await);
    one.release(&key, &mine).await.unwrap();
    busy(second.attempt(&owner()).await);
    first.take_turn().await;
    second.take_turn().await;
}

/// The script takes the lock and removes the waiter from the queue before it reads the counter.
#[tokio::test]
async fn a_waiter_gets_no_lock_without_a_counter_that_can_count() {
    const COUNTER: &str = "{k}:fencelock:fence";
    let (server, holder, backend) = start().await;
    round_trip(&backend).await;
    let (key, mine, theirs) = (key("k"), owner(), owner());
    take(&holder, &key, &mine).await;
    let waiter = Waiter::enter(&backend, &key).await;
    still_held(holder.release(&key, &mine).await);
    server.cli(&["SET", COUNTER, "odd"]);
    let error = waiter.attempt(&theirs).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "number");
    assert!(!exists(&server, "k"));
    assert_eq!(server.cli(&["GET", COUNTER]).text(), "odd");

    server.cli(&["SET", COUNTER, "8000000000000000"]);
    let tokens = granted(waiter.attempt(&theirs).await);
    assert_eq!(tokens.first().get(), 8_000_000_000_000_001);
    // A late copy gets the same response.
    assert_eq!(granted(waiter.attempt(&theirs).await), tokens);
    assert_eq!(queued(&server, "k"), 0);
}
