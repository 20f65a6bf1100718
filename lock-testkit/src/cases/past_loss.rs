//! A holder that learns of a loss only from its release still reports it, whatever has happened to
//! the lock since. Only for fixtures that declare [`Ability::PastLoss`](crate::Ability::PastLoss).

use lock_core::{LockBackend as _, LockError, Ownership};

use super::force::{force, operator};
use super::{HOLD, key, locks, owner, release, take, unrenewed};
use crate::fixture::Fixture;

/// While the body of `run` works, an operator forces the release, and a rival takes and releases
/// the lock several times. No renewal notices that. `run` returns `Lost`, whether the lock is free
/// or held when the body ends.
pub async fn run_reports_a_loss_after_other_holders_came_and_went<F: Fixture>(fixture: F) {
    let (operator, locks) = (operator(&fixture).await, locks(&fixture).await);
    let rival = fixture.client().await;
    let key = key(&fixture, "k");
    for last_holder in [None, Some(owner())] {
        let lock = unrenewed(&locks, &key);
        let run = lock.run(async |_| {
            assert!(force(&*operator, &key).await.is_some(), "the lock is held");
            for holder in [owner(), owner(), owner()] {
                take(&fixture, &rival, &key, &holder, HOLD).await;
                assert_eq!(release(&rival, &key, &holder).await, Ownership::Held);
            }
            if let Some(holder) = &last_holder {
                take(&fixture, &rival, &key, holder, HOLD).await;
            }
        });
        match run.await {
            Err(LockError::Lost { .. }) => {}
            // A client that resends requests interprets a free lock as the result of its first
            // copy.
            Ok(()) if last_holder.is_none() && rival.capabilities().resends => {}
            result => panic!("the lock was lost, and `run` returned {result:?}"),
        }
        if let Some(holder) = &last_holder {
            assert_eq!(release(&rival, &key, holder).await, Ownership::Held);
        }
    }
}
