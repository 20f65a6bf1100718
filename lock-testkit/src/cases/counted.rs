//! A limited number of holders hold a lock at the same time: a semaphore. Tests
//! [`try_acquire`](lock_core::LockBackend::try_acquire) with
//! [`at_most`](field@lock_core::AcquireRequest::at_most). Only for fixtures that declare
//! [`Ability::Counted`](crate::Ability::Counted).

use std::assert_matches;
use std::sync::Arc;

use lock_core::{Attempt, LockBackend, LockKey, Moment, Owner, Ownership};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::shared::join;
use super::{BOUND, HOLD, SHORT, affordable, eager, key, locks, owner, release, rounds};
use crate::fixture::Fixture;

/// Of sixteen concurrent attempts, exactly as many are granted as the lock may have holders. A
/// release makes room for one more.
pub async fn there_are_exactly_as_many_holders_as_allowed<F: Fixture>(fixture: F) {
    let mut clients = Vec::new();
    for _ in 0..16 {
        clients.push(Arc::new(fixture.client().await));
    }
    for (_, at_most) in rounds(affordable(&fixture, 24)).zip((2..7).cycle()) {
        let key = key(&fixture, "k");
        let mut attempts = JoinSet::new();
        for client in &clients {
            let (client, key, owner) = (Arc::clone(client), key.clone(), owner());
            attempts.spawn(async move {
                let is_granted = joins(&*client, &key, &owner, at_most).await;
                is_granted.then_some(owner)
            });
        }
        let holders = attempts.join_all().await;
        let holders: Vec<_> = holders.into_iter().flatten().collect();
        let count = u32::try_from(holders.len());
        assert_eq!(count, Ok(at_most), "of 16 attempts for {at_most} holders");
        let client = &*clients[0];
        assert!(!joins(client, &key, &owner(), at_most).await);
        assert_eq!(release(client, &key, &holders[0]).await, Ownership::Held);
        assert!(joins(client, &key, &owner(), at_most).await);
        assert!(!joins(client, &key, &owner(), at_most).await);
    }
}

/// If the holders have different limits, the smallest one applies. The limit of the attempt counts
/// too.
pub async fn the_smallest_limit_counts<F: Fixture>(fixture: F) {
    let (client, key) = (fixture.client().await, key(&fixture, "k"));
    let [two, three, five] = [owner(), owner(), owner()];
    assert!(joins(&client, &key, &two, 2).await);
    assert!(joins(&client, &key, &five, 5).await);
    assert!(
        !joins(&client, &key, &owner(), 5).await,
        "the limit of a holder was ignored"
    );
    assert_eq!(release(&client, &key, &two).await, Ownership::Held);
    assert!(joins(&client, &key, &owner(), 5).await);
    for at_most in [1, 2] {
        assert!(
            !joins(&client, &key, &owner(), at_most).await,
            "the limit of the attempt was ignored"
        );
    }
    assert!(joins(&client, &key, &three, 3).await);
    assert!(!joins(&client, &key, &owner(), 5).await);
    assert_eq!(release(&client, &key, &three).await, Ownership::Held);
    assert!(joins(&client, &key, &owner(), 5).await);
}

/// If one of two holders has died, a waiter takes its permit when its ttl expires, and not before.
/// The other holder keeps the lock.
pub async fn a_waiter_takes_the_place_of_a_holder_that_died<F: Fixture>(fixture: F) {
    let (client, key) = (fixture.client().await, key(&fixture, "k"));
    let ((dead, living), asked) = ((owner(), owner()), Moment::now());
    let answer = join(&client, &key, &dead, 2, SHORT).await;
    assert_matches!(answer, Attempt::Granted(_));
    assert!(joins(&client, &key, &living, 2).await);
    let lock = locks(&fixture).await.lock(key.name()).permits(2);
    let lock = lock.with_retry(eager());
    let guard = timeout(BOUND, lock.acquire()).await;
    let guard = guard.expect("the permit of a dead holder becomes free");
    let since = asked.elapsed();
    assert!(since >= SHORT, "granted after {since:?} of {SHORT:?}");
    assert!(guard.expect("the lock has room again").is_held());
    assert_eq!(release(&client, &key, &living).await, Ownership::Held);
}

/// Tries once to become one of at most `at_most` holders of `key`. Returns whether that was
/// granted.
async fn joins(client: &impl LockBackend, key: &LockKey, owner: &Owner, at_most: u32) -> bool {
    let answer = join(client, key, owner, at_most, HOLD).await;
    matches!(answer, Attempt::Granted(_))
}
