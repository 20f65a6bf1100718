//! A release frees the lock and reports what it found. A late release does not affect the next
//! holder.

use std::assert_matches;

use lock_core::{BackendError, LockBackend, LockError, LossReason, Moment, Ownership};
use tokio::time::{sleep, timeout};

use super::{
    BOUND, BRIEF, HOLD, SECOND, assert_lasts, assert_outlives, brief, eventually, evict, expire,
    hold, is_free, is_late, key, locks, owner, release, take, unrenewed, watched_locks,
};
use crate::cases::steps::loss_of;
use crate::doubles::faulty::{Effect, Op};
use crate::fixture::Fixture;
use crate::gap::Gap;

/// A released lock is immediately free for all clients, and the release reports that it was held
/// until then.
pub async fn a_release_frees_the_lock_and_says_so<F: Fixture>(fixture: F) {
    let a = locks(&fixture).await;
    let b = locks(&fixture).await;
    let key = key(&fixture, "k");
    for locks in [&a, &b, &a] {
        let guard = unrenewed(locks, &key).try_acquire().await;
        let guard = guard.expect("a lock that was released is free");
        guard.release().await.expect("the release succeeds");
    }
}

/// If the entry of a guard is gone, its release reports that it had expired, or that another owner
/// has the lock. This owner keeps it.
pub async fn a_release_reports_that_the_entry_was_lost<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    for is_taken in [false, true] {
        let (key, next) = (key(&fixture, "k"), owner());
        let guard = hold(&unrenewed(&locks, &key)).await;
        evict(&fixture, &key).await;
        let asked = Moment::now();
        let expected = if is_taken {
            take(&fixture, &oracle, &key, &next, HOLD).await;
            Some(LossReason::Taken)
        } else if oracle.capabilities().resends {
            // This may be the response to a resent request.
            None
        } else {
            Some(LossReason::Absent)
        };
        assert_eq!(loss_of(guard.release().await), expected);
        if is_taken {
            assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
            release(&oracle, &key, &next).await;
        }
        assert!(is_free(&oracle, &key).await);
    }
}

/// Releasing or dropping a guard after its ttl expired does not affect the next holder, even if
/// both came from the same lock.
pub async fn a_stale_guard_leaves_the_next_holder_alone<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    for is_dropped in [false, true] {
        let key = key(&fixture, "k");
        let lock = brief(&locks, &key);
        let late = hold(&lock).await;
        if fixture.constants().has_gap(&Gap::Expire) {
            sleep(BRIEF).await;
        } else {
            expire(&fixture, &key).await;
        }
        let next = hold(&unrenewed(&locks, &key)).await;
        if is_dropped {
            drop(late);
            // The release of a dropped guard is sent in the background.
            sleep(BRIEF).await;
        } else {
            let (asked, released) = (Moment::now(), late.release().await);
            if !is_late(&released, asked) {
                assert_eq!(loss_of(released), Some(LossReason::Taken));
            }
        }
        assert!(next.is_held());
        assert_outlives(&fixture, &oracle, &next).await;
        next.release().await.expect("the release succeeds");
    }
}

/// If the response to a release is lost, its outcome is unknown, and it is sent again. The copy
/// does not affect the next holder.
pub async fn a_release_that_is_sent_again_leaves_the_next_holder_alone<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key, next) = (fixture.client().await, key(&fixture, "k"), owner());
    let guard = hold(&unrenewed(&locks, &key)).await;
    let lost = BackendError::unknown("the response was lost");
    let releases = client.on(Op::Release);
    releases.next(Effect::LoseReply(lost)).next(Effect::Ask);
    let error = guard.release().await.expect_err("the outcome is unknown");
    assert_matches!(error, LockError::Unknown { .. }, "{error}");
    let asked = Moment::now();
    take(&fixture, &oracle, &key, &next, HOLD).await;
    let copy = timeout(BOUND, client.next_call()).await;
    copy.expect("the release is sent again").apply().await;
    assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
    assert_eq!(release(&oracle, &key, &next).await, Ownership::Held);
    assert!(is_free(&oracle, &key).await);
}

/// A grant with less than the minimum validity left is not returned, and is released.
pub async fn a_grant_with_too_little_validity_is_released<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key) = (fixture.client().await, key(&fixture, "k"));
    let lock = unrenewed(&locks, &key).with_min_validity(HOLD - HOLD / 50);
    let lock = lock.with_op_timeout(BOUND);
    client.on(Op::Acquire).next(Effect::DelayAfter(SECOND));
    let error = lock
        .try_acquire()
        .await
        .expect_err("the grant came too late");
    assert_matches!(error, LockError::Late { .. }, "{error}");
    assert!(error.is_retryable());
    eventually("the late grant is released", async || {
        is_free(&oracle, &key).await
    })
    .await;
}
