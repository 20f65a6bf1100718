//! How many requests and commands a wait costs.

use futures_util::future::join_all;

use super::*;
use crate::logic::batches::send_batches;

#[tokio::test]
async fn a_second_wait_needs_two_attempts_and_no_new_subscription() {
    let (server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    unless_stalled(async || {
        let first = Waiter::enter(&backend, &key).await;
        first.leave().await;
        drop(first);

        let before = calls(&server, "subscribe");
        let answer = busy(attempt(&backend, &key, &owner()).await);
        let mut second = Waiter::subscribe(&backend, &key, answer.place.unwrap()).await;
        let is_kept = answer.listening && calls(&server, "subscribe") == before;
        in_time(is_kept, "the subscription has ended")?;
        holder.release(&key, &mine).await.unwrap();
        // It is in the queue already, so the release wakes it.
        second.take_turn().await;
        Ok(())
    })
    .await;
}

/// Both scripts return before they define the functions for rarer cases, which ask for the type of
/// the key.
#[tokio::test]
async fn releasing_a_lock_to_the_next_waiter_needs_few_commands() {
    let (server, holder, backend) = start().await;
    // The first grant of a client also checks the user's permissions.
    round_trip(&backend).await;
    let (key, mine) = hold(&holder).await;
    let mut waiter = Waiter::enter(&backend, &key).await;
    let before = calls(&server, "type");
    still_held(holder.release(&key, &mine).await);
    waiter.take_turn().await;
    assert_eq!(calls(&server, "type"), before);
    assert_eq!(queued(&server, key.as_str()), 0);
}

/// Several releases share a request, in the second round also with that of a lock that is not held.
#[tokio::test]
async fn each_release_of_a_batch_wakes_the_next_waiter_of_its_lock() {
    for free in [None, Some(key("free"))] {
        let (server, holder, backend) = start().await;
        send_batches(&holder, &["1", "2", "3"].map(key)).await;
        let (alone, mine) = hold(&holder).await;
        unless_stalled(async || {
            let names = ["one", "other", "quiet"];
            let held = names.map(|name| key(&format!("{name}:{}", alone.as_str())));
            for key in &held {
                take(&holder, key, &mine).await;
            }
            let mut one = Waiter::enter(&backend, &held[0]).await;
            let mut other = Waiter::enter(&backend, &held[1]).await;
            let before = calls(&server, "evalsha");
            // The first release meets no other one.
            let keys = [&alone].into_iter().chain(&held).chain(&free);
            let released = join_all(keys.map(|key| holder.release(key, &mine))).await;
            let scripts = calls(&server, "evalsha") - before;
            let mut released = released.into_iter().map(Result::unwrap);
            assert!(released.by_ref().take(4).all(|it| it == Ownership::Held));
            assert!(released.all(|it| it == Ownership::Absent));
            one.take_turn().await;
            other.take_turn().await;
            in_time(scripts == 2, "the releases have missed their batch")
        })
        .await;
    }
}
