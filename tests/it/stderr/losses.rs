//! A loss that no call returns is printed.
#![allow(clippy::disallowed_methods, reason = "a rule for the library alone")]

use std::future::pending;
use std::time::Duration;

use fencelock::{GuardPolicy, LockError, LockGuard, Locks, MemoryBackend, Per, RenewalPolicy};
use futures_util::FutureExt as _;
use tokio::time::sleep;

use super::{MINUTE, child, lines_of};

const SECOND: Duration = Duration::from_secs(1);
const WARNING: &str = "warning: a lock was lost, and its holder has not noticed, so its work may \
                       have overlapped with another holder's: ";
const ABSENT: &str = "the store has no entry for it any more";
const TAKEN: &str = "the store's entry belongs to another owner";
const UNCONFIRMED: &str = "its deadline passed before the store confirmed a renewal";

/// Runs `program` in a child process, which must print one warning with `reason`, or none.
async fn assert_prints(reason: Option<&str>, program: impl AsyncFnOnce(&MemoryBackend, &Locks)) {
    if let Some(child) = child() {
        let expected = reason.map(|reason| format!("{WARNING}{reason}"));
        return assert_eq!(lines_of(child), expected.as_slice());
    }
    let store = crate::store();
    let locks = Locks::new(store.clone());
    Box::pin(program(&store, &locks)).await;
    locks.shutdown().await;
}

async fn hold(locks: &Locks) -> LockGuard {
    locks.lock("secret").acquire().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_release_of_a_dropped_guard_reveals_a_rival() {
    assert_prints(Some(TAKEN), async |store, locks| {
        let guard = hold(locks).await;
        store.evict("secret");
        hold(&Locks::new(store.client())).await.leave_to_expire();
        drop(guard);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_release_of_a_shutdown_reveals_a_loss() {
    assert_prints(Some(ABSENT), async |store, locks| {
        let _guard = hold(locks).await;
        store.evict("secret");
        locks.shutdown().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_never_dropped_does_not_hide_its_loss() {
    assert_prints(Some(ABSENT), async |store, locks| {
        std::mem::forget(hold(locks).await);
        store.evict("secret");
        sleep(MINUTE / 2).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_guard_is_dropped_after_its_deadline_during_an_outage() {
    assert_prints(Some(UNCONFIRMED), async |store, locks| {
        let guard = hold(locks).await;
        store.partition();
        sleep(31 * SECOND).await;
        // A program that logs its guard has not acted on the loss.
        assert!(format!("{guard:?} {:?}", guard.loss()).contains("held: false"));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_left_to_expire_has_expired_during_the_work() {
    assert_prints(Some(UNCONFIRMED), async |_, locks| {
        let lock = locks.lock("secret").with_guard(GuardPolicy::LeaveToExpire);
        let lock = lock.with_renewal(RenewalPolicy::never());
        let _guard = lock.acquire().await.unwrap();
        sleep(31 * SECOND).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_release_is_dropped_before_its_response() {
    assert_prints(Some(ABSENT), async |store, locks| {
        let guard = hold(locks).await;
        store.evict("secret");
        assert!(guard.release().now_or_never().is_none());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_body_does_not_hide_a_loss() {
    assert_prints(Some(ABSENT), async |store, locks| {
        let call = locks.with("secret", async |_| {
            store.evict("secret");
            Err::<(), _>(LockError::invalid("order", "it is paid"))
        });
        assert!(!call.await.unwrap_err().is_lost());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_body_does_not_hide_a_loss_in_a_set() {
    assert_prints(Some(ABSENT), async |store, locks| {
        let set = locks.all(["a", "secret"]);
        let call = set.with(async |_| {
            store.evict("secret");
            Err::<(), _>(LockError::invalid("order", "it is paid"))
        });
        assert!(!call.await.unwrap_err().is_lost());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_a_job_does_not_hide_a_loss() {
    assert_prints(Some(ABSENT), async |store, locks| {
        let job = locks.lock("secret").once_per(Per::Day);
        let guard = job.acquire().await.unwrap().unwrap();
        store.evict("secret");
        guard.failed().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn spawned_work_is_cancelled_after_its_caller_was_dropped() {
    assert_prints(Some(ABSENT), async |store, locks| {
        drop(hold(locks).await.spawn(async |_| pending::<()>().await));
        store.evict("secret");
        assert!(locks.drain(MINUTE).await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_resignation_reveals_a_loss() {
    assert_prints(Some(ABSENT), async |store, locks| {
        let mut candidate = locks.election("secret").spawn();
        candidate.next_term().await.unwrap();
        store.evict("secret");
        candidate.stop().await.unwrap();
    })
    .await;
}

/// The runtime of this test ends before it can run the release.
#[test]
fn the_end_of_main_does_not_hide_a_loss() {
    if let Some(child) = child() {
        return assert_eq!(lines_of(child), [format!("{WARNING}{ABSENT}")]);
    }
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().build().unwrap().block_on(async {
        let store = MemoryBackend::new();
        let _guard = hold(&Locks::new(store.clone())).await;
        store.evict("secret");
    });
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_a_call_has_returned_is_not_printed() {
    assert_prints(None, async |store, locks| {
        let lost_guard = async || {
            let guard = hold(locks).await;
            store.evict("secret");
            guard
        };
        assert!(lost_guard().await.release().await.unwrap_err().is_lost());
        assert!(lost_guard().await.extend(MINUTE).await.is_err());
        assert!(lost_guard().await.run(pending::<()>()).await.is_err());
        lost_guard().await.lost().await;
        let guard = lost_guard().await;
        assert!(guard.spawn(async |_| pending::<()>().await).await.is_err());
        let guard = lost_guard().await;
        while guard.is_held() {
            sleep(SECOND).await;
        }

        // One error stands for all locks of a set, and for the marker of a job.
        let lose_all = async || {
            store.partition();
            pending::<Result<(), LockError>>().await
        };
        let set = locks.all(["a", "b"]);
        assert!(set.with(async |_| lose_all().await).await.is_err());
        store.heal();
        let job = locks.lock("job").once_per(Per::Day);
        assert!(job.with(async |_| lose_all().await).await.is_err());
        store.heal();
        sleep(MINUTE).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_expires_after_its_guard_was_dropped_is_not_lost() {
    assert_prints(None, async |store, locks| {
        let guard = hold(locks).await;
        store.partition();
        drop(guard);
        sleep(31 * SECOND).await;
        store.heal();
        hold(locks).await.leave_to_expire();
        sleep(MINUTE).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn many_losses_give_few_lines_that_count_all_of_them() {
    if let Some(child) = child() {
        let lines = lines_of(child);
        let count = |line: &String| line.split(' ').nth(1).unwrap().parse().unwrap_or(1);
        assert_eq!(lines.iter().map(count).sum::<u32>(), 500, "{lines:#?}");
        return assert_eq!(lines.len(), 2);
    }
    let store = crate::store();
    let locks = Locks::new(store.clone());
    for _ in 0..500 {
        let _guard = hold(&locks).await;
        store.evict("secret");
    }
    locks.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_last_losses_of_a_burst_are_printed_without_a_shutdown() {
    if let Some(child) = child() {
        let lines = lines_of(child);
        assert!(lines[1].starts_with("warning: 2 locks were"), "{lines:#?}");
        return assert_eq!(lines.len(), 2);
    }
    let store = crate::store();
    let locks = Locks::new(store.clone());
    for _ in 0..3 {
        let _guard = hold(&locks).await;
        store.evict("secret");
    }
    sleep(10 * SECOND).await;
    std::process::exit(0);
}
