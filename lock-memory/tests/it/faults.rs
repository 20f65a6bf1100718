//! Faults that a test injects: errors, lost replies, partitions. In virtual time.

use std::assert_matches;
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, ForceRelease, LockBackend, LockError,
    LockKey, Locks, LossReason, Moment, Owner, Ownership, Renew, RenewRequest,
};
use lock_memory::{MemoryBackend, lock_core};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// tokio's timers fire up to a millisecond late, also in virtual time.
const SLACK: Duration = Duration::from_millis(5);

fn key() -> LockKey {
    LockKey::new("k").unwrap()
}

fn locks() -> (MemoryBackend, Locks) {
    let backend = MemoryBackend::new();
    (backend.clone(), Locks::new(backend))
}

#[tokio::test(start_paused = true)]
async fn a_failed_request_is_not_applied_and_the_next_one_works() {
    let (backend, key, owner) = (MemoryBackend::new(), key(), Owner::fresh(None).unwrap());
    let request = AcquireRequest::new(&key, &owner, SECOND);
    backend.fail_next(BackendError::transient("down"));
    backend.fail_next(BackendError::permanent("denied"));
    for kind in [BackendErrorKind::Transient, BackendErrorKind::Permanent] {
        let error = backend.try_acquire(request).await.unwrap_err();
        assert_eq!(error.kind(), kind);
        assert!(backend.is_empty());
    }
    backend.try_acquire(request).await.unwrap();
    backend.fail_next(BackendError::transient("down"));
    backend.inspect(&key).await.unwrap_err();
    backend.fail_next(BackendError::transient("down"));
    backend.release(&key, &owner).await.unwrap_err();
    assert_eq!(backend.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_with_a_lost_reply_is_applied_and_has_an_unknown_outcome() {
    let (backend, key, owner) = (MemoryBackend::new(), key(), Owner::fresh(None).unwrap());
    let unknown = |error: BackendError| assert_eq!(error.kind(), BackendErrorKind::Unknown);
    let request = AcquireRequest::new(&key, &owner, SECOND);
    backend.lose_next_reply();
    unknown(backend.try_acquire(request).await.unwrap_err());
    assert_matches!(backend.try_acquire(request).await, Ok(Attempt::Granted(_)));

    backend.lose_next_reply();
    let renewal = RenewRequest::new(&key, &owner, 60 * SECOND, Renew::AtLeast);
    for answer in backend.renew(&[renewal, renewal]).await {
        unknown(answer.unwrap_err());
    }
    sleep(30 * SECOND).await;
    assert_eq!(backend.len(), 1, "it was renewed");

    backend.lose_next_reply();
    unknown(backend.release(&key, &owner).await.unwrap_err());
    assert!(backend.is_empty());
    assert_eq!(
        backend.release(&key, &owner).await.unwrap(),
        Ownership::Absent
    );
}

#[tokio::test(start_paused = true)]
async fn a_grant_with_a_lost_reply_is_released_and_the_waiter_tries_again() {
    let (backend, locks) = locks();
    backend.lose_next_reply();
    let guard = locks.lock("k").acquire().await.unwrap();
    assert_eq!(backend.len(), 1);
    guard.release().await.unwrap();
    backend.lose_next_reply();
    let error = locks.lock("k").try_acquire().await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    sleep(10 * SECOND).await;
    assert!(
        backend.is_empty(),
        "a grant that the client does not know of is released"
    );
}

#[tokio::test(start_paused = true)]
async fn short_partitions_and_single_failed_renewals_do_not_lose_the_lock() {
    let (backend, locks) = locks();
    let guard = locks.lock("k").acquire().await.unwrap();
    for _ in 0..10 {
        backend.partition();
        sleep(15 * SECOND).await;
        backend.heal();
        sleep(15 * SECOND).await;
        backend.fail_next(BackendError::transient("down"));
        backend.lose_next_reply();
        sleep(15 * SECOND).await;
        assert!(guard.is_held());
    }
    guard.release().await.unwrap();
    assert!(backend.is_empty());
}

#[tokio::test(start_paused = true)]
async fn during_a_partition_a_lock_is_lost_at_its_deadline_and_calls_end_with_the_op_timeout() {
    let (backend, locks) = locks();
    let guard = locks.lock("k").acquire().await.unwrap();
    sleep(100 * SECOND).await;
    backend.partition();
    let (start, left) = (Moment::now(), guard.remaining());
    assert_eq!(guard.lost().await, LossReason::Unconfirmed);
    assert!(start.elapsed() <= left + SLACK);

    let start = Moment::now();
    let error = locks.lock("other").status().await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    assert!(start.elapsed() <= 2 * SECOND + SLACK);
    let error = locks.lock("other").try_acquire().await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    sleep(60 * SECOND).await;
    assert!(backend.is_empty());
    backend.heal();
    assert!(locks.lock("other").acquire().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn another_client_gets_the_lock_after_the_deadline_of_a_disconnected_holder() {
    let (backend, here) = locks();
    let there = Locks::new(backend.client());
    let guard = here.lock("k").acquire().await.unwrap();
    backend.partition();
    let lock = there.lock("k").with_wait(60 * SECOND);
    let (next, ()) = tokio::join!(lock.acquire(), async {
        guard.lost().await;
        assert!(there.lock("k").try_acquire().await.unwrap_err().is_busy());
    });
    let next = next.unwrap();
    assert!(next.fencing_token() > guard.fencing_token());
    backend.heal();
    assert_matches!(
        guard.release().await,
        Err(LockError::Lost {
            reason: LossReason::Taken,
            ..
        })
    );
    assert!(next.is_held());
}

#[tokio::test(start_paused = true)]
async fn wakeups_arrive_after_a_partition() {
    let (backend, key) = (MemoryBackend::new(), key());
    let mut wakeup = backend
        .wakeups()
        .unwrap()
        .subscribe(&key, None)
        .await
        .unwrap();
    let waits = async |wakeup: &mut Box<dyn lock_core::Wakeup>| {
        timeout(SECOND, wakeup.notified()).await.is_err()
    };
    backend.partition();
    backend.client().evict("k");
    assert!(waits(&mut wakeup).await);
    let subscribed = timeout(SECOND, backend.wakeups().unwrap().subscribe(&key, None)).await;
    assert!(subscribed.is_err(), "a subscription is a request too");
    backend.heal();
    assert!(!waits(&mut wakeup).await);
    assert!(waits(&mut wakeup).await, "once");
    // A partition that begins during the wait.
    let (woken, ()) = tokio::join!(timeout(SECOND, wakeup.notified()), async {
        sleep(SECOND / 10).await;
        backend.partition();
        backend.client().evict("k");
    });
    assert!(woken.is_err());
    backend.heal();
    assert!(!waits(&mut wakeup).await);
}

#[tokio::test(start_paused = true)]
async fn a_forced_release_frees_the_lock_and_fences_its_holder() {
    let (backend, locks) = locks();
    let guard = locks.lock("k").with_label("web-1").acquire().await.unwrap();
    let forced = backend.force_release(&key()).await.unwrap().unwrap();
    assert_eq!(forced.holder.label.as_deref(), Some("web-1"));
    assert!(forced.fencing > guard.fencing_token());
    assert!(backend.is_empty());
    let next = Locks::new(backend.client())
        .lock("k")
        .acquire()
        .await
        .unwrap();
    assert!(next.fencing_token() > forced.fencing);
    assert_eq!(guard.lost().await, LossReason::Taken);
    next.release().await.unwrap();
    assert_eq!(backend.force_release(&key()).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn held_locks_are_listed_by_prefix() {
    let (backend, locks) = locks();
    let shop = locks.clone().with_prefix("shop:").with_label("web-1");
    let _b = shop.lock("b").acquire().await.unwrap();
    let a = shop.lock("a").acquire().await.unwrap();
    let _other = locks.lock("other").acquire().await.unwrap();
    let brief = locks.lock("shop:ended").with_ttl(SECOND);
    brief.acquire().await.unwrap().leave_to_expire();
    sleep(2 * SECOND).await;

    let listed = backend.list("shop:", 10).await.unwrap();
    let keys: Vec<_> = listed.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["shop:a", "shop:b"]);
    let (key, holder) = &listed[0];
    assert_eq!((key.prefix(), key.name()), ("shop:", "a"));
    assert_eq!(holder.label.as_deref(), Some("web-1"));
    assert!(holder.fencing >= a.fencing_token());
    assert_eq!(backend.list("", 10).await.unwrap().len(), 3);
    assert_eq!(backend.list("", 1).await.unwrap().len(), 1);
    assert!(backend.list("none", 10).await.unwrap().is_empty());

    backend.fail_next(BackendError::transient("down"));
    backend.list("", 10).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn fail_until_healed_affects_all_requests_of_one_client() {
    let (backend, locks) = locks();
    let there = Locks::new(backend.client());
    let guard = locks.lock("k").acquire().await.unwrap();
    let refused = || BackendError::transient("connection refused");
    backend.fail_until_healed(refused());
    for _ in 0..3 {
        let error = locks.lock("other").try_acquire().await.unwrap_err();
        assert_matches!(error, LockError::Backend { .. });
    }
    assert!(there.lock("other").try_acquire().await.is_ok());
    assert!(guard.release().await.is_err());
    assert!(there.lock("k").try_acquire().await.unwrap_err().is_busy());
    backend.heal();
    assert!(locks.lock("other").acquire().await.unwrap().is_held());
}
