//! A holder that loses its lock learns of it, and does not affect the next holder.

use std::assert_matches;

use lock_core::{BackendError, LockError, LossReason, Moment, Ownership};
use tokio::time::sleep;

use super::{
    HOLD, LEASE, MILLISECOND, assert_lasts, beside, eventually, evict, expire, hold, is_free, key,
    locks, loss, owner, refused, release, remaining, renewed, resolution, take, unrenewed,
    watched_locks,
};
use crate::cases::steps::loss_of;
use crate::doubles::faulty::{Effect, Faulty, Op};
use crate::fixture::Fixture;

/// If its lock belongs to another owner, a holder reports the loss each time it is asked, stops
/// renewing, and does not touch the entry.
pub async fn a_lock_that_was_taken_over_is_lost_and_left_alone<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key, next) = (fixture.client().await, key(&fixture, "k"), owner());
    // Before the lock is taken, so that no renewal in progress finds the key absent.
    hold_back_renewals(&client);
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    let handle = guard.loss();
    evict(&fixture, &key).await;
    let asked = Moment::now();
    take(&fixture, &oracle, &key, &next, HOLD).await;
    client.on(Op::Renew).clear();
    assert_eq!(loss(&guard).await, LossReason::Taken);
    assert_eq!(loss(&guard).await, LossReason::Taken, "the second time");
    assert_eq!(handle.lost().await, LossReason::Taken);
    assert!(!guard.is_held() && !handle.is_held());
    let lost = guard.check();
    assert_matches!(
        &lost,
        Err(LockError::Lost {
            reason: LossReason::Taken,
            ..
        })
    );
    let renewals = client.calls_of(Op::Renew).len();
    sleep(300 * MILLISECOND).await;
    assert_eq!(
        client.calls_of(Op::Renew).len(),
        renewals,
        "a lost lock is still renewed"
    );
    assert_eq!(loss_of(guard.release().await), Some(LossReason::Taken));
    assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
    assert_eq!(release(&oracle, &key, &next).await, Ownership::Held);
}

/// If its entry was deleted, a holder reports the loss, and does not recreate the entry.
pub async fn a_lock_that_was_deleted_is_lost_and_not_brought_back<F: Fixture>(fixture: F) {
    let locks = locks(&fixture).await;
    let oracle = fixture.client().await;
    let key = key(&fixture, "k");
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    evict(&fixture, &key).await;
    assert_eq!(loss(&guard).await, LossReason::Absent);
    assert!(!guard.is_held());
    assert!(
        is_free(&oracle, &key).await,
        "a renewal recreated the entry"
    );
    drop(guard);
    drop(hold(&unrenewed(&locks, &key)).await);
}

/// If its entry expired early, for example because the store's clock was set ahead, a holder
/// reports the loss.
pub async fn a_lock_that_ended_early_is_lost<F: Fixture>(fixture: F) {
    let locks = locks(&fixture).await;
    let oracle = fixture.client().await;
    let key = key(&fixture, "k");
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    // A renewal may come first and extend the entry again.
    eventually("the entry expires", async || {
        expire(&fixture, &key).await;
        is_free(&oracle, &key).await
    })
    .await;
    assert_eq!(loss(&guard).await, LossReason::Absent);
    assert!(
        is_free(&oracle, &key).await,
        "a renewal recreated the entry"
    );
}

/// A guard that lost its lock stays lost if the same client takes the lock again.
pub async fn a_lost_guard_stays_lost_when_its_client_takes_the_lock_again<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key) = (fixture.client().await, key(&fixture, "k"));
    let others = beside(&fixture, &client);
    // Before the lock is taken, so that no renewal in progress finds the key absent.
    hold_back_renewals(&client);
    let old = hold(&renewed(&fixture, &locks, &key)).await;
    evict(&fixture, &key).await;
    let new = hold(&renewed(&fixture, &others, &key)).await;
    client.on(Op::Renew).clear();
    assert_eq!(loss(&old).await, LossReason::Taken);
    assert!(new.is_held());
    refused(&oracle, &key, &owner()).await;
    new.release().await.expect("the release succeeds");
}

/// A lost lock can be taken again while the old guard exists. Dropping the old guard does not
/// affect the new one.
pub async fn a_lost_lock_can_be_taken_again_beside_the_old_guard<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key) = (fixture.client().await, key(&fixture, "k"));
    let old = hold(&unrenewed(&locks, &key)).await;
    evict(&fixture, &key).await;
    let new = hold(&renewed(&fixture, &beside(&fixture, &client), &key)).await;
    drop(old);
    eventually("the old guard is released", async || {
        !client.calls_of(Op::Release).is_empty()
    })
    .await;
    // Longer than any response and any renewal takes. Without renewals, less time would remain by
    // then, at any resolution of the store.
    sleep(600 * MILLISECOND + 2 * resolution(&fixture)).await;
    eventually("the new guard is renewed", async || {
        remaining(&oracle, &key).await > LEASE - 500 * MILLISECOND - resolution(&fixture)
    })
    .await;
    assert!(new.is_held());
    refused(&oracle, &key, &owner()).await;
    new.release().await.expect("the release succeeds");
}

/// Makes renewals fail before they reach the store.
fn hold_back_renewals<B>(client: &Faulty<B>) {
    let error = BackendError::transient("renewals are held back");
    client.on(Op::Renew).always(Effect::FailBefore(error));
}
