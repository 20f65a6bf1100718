//! Errors have the right kind and never print an owner. Tests what
//! [`LockBackend`] says about errors and about keys that hold no lock.

use std::assert_matches;
use std::error::Error;

use lock_core::{
    AcquireRequest, BackendErrorKind, LockBackend, LockError, Moment, Ownership, Renew,
    RenewRequest,
};

use super::{
    ANSWER, BOUND, HOLD, LEASE, MILLISECOND, SHORT, attempt, hold, key, labelled, locks, obstruct,
    owner, renewed, stop, unrenewed, watched_locks,
};
use crate::fixture::Fixture;

/// A key that holds something else is a conflict for the backend. It is not busy, and it is not
/// changed.
pub async fn a_value_that_is_not_a_lock_is_a_conflict<F: Fixture>(fixture: F) {
    let (client, key, me) = (fixture.client().await, key(&fixture, "k"), owner());
    obstruct(&fixture, &key).await;
    for _ in 0..2 {
        let answer = client
            .try_acquire(AcquireRequest::new(&key, &me, HOLD))
            .await;
        let error = answer.expect_err("a key that holds something else is a conflict");
        assert_eq!(error.kind(), BackendErrorKind::Conflict, "{error}");
        let answers = client
            .renew(&[RenewRequest::new(&key, &me, HOLD, Renew::AtLeast)])
            .await;
        assert!(!matches!(answers[..], [Ok(Ownership::Held)]), "{answers:?}");
        let answer = client.release(&key, &me).await;
        assert!(
            !matches!(answer, Ok(Ownership::Held)),
            "something else was deleted"
        );
    }
}

/// A key that holds something else is reported as a conflict immediately by each call on a lock,
/// not as held or lost.
pub async fn calls_on_a_lock_report_a_conflict_at_once<F: Fixture>(fixture: F) {
    let (locks, key) = (locks(&fixture).await, key(&fixture, "k"));
    obstruct(&fixture, &key).await;
    let (lock, asked) = (unrenewed(&locks, &key), Moment::now());
    let errors = [
        lock.try_acquire()
            .await
            .expect_err("the attempt was granted"),
        lock.acquire().await.expect_err("the attempt was granted"),
        lock.status().await.expect_err("a status was reported"),
    ];
    let took = asked.elapsed();
    for error in errors {
        assert_matches!(error, LockError::Conflict { .. }, "{error}");
        assert!(!error.is_retryable() && !error.is_busy());
        assert!(error.to_string().contains(key.as_str()), "{error}");
    }
    assert!(took < BOUND, "the conflict was retried for {took:?}");
}

/// A store that is down causes errors. The lock is never reported as busy, free or lost.
pub async fn a_store_that_is_down_is_a_failure_and_never_busy<F: Fixture>(fixture: F) {
    let (locks, others, key, other) = (
        locks(&fixture).await,
        locks(&fixture).await,
        key(&fixture, "k"),
        key(&fixture, "other"),
    );
    // The guard outlives all the calls before it, each of which may take as long as it can.
    let guard = hold(&renewed(&fixture, &locks, &key).with_ttl(12 * ANSWER)).await;
    stop(&fixture).await;
    let lock = unrenewed(&locks, &other).with_wait(SHORT);
    let errors = [
        lock.try_acquire()
            .await
            .expect_err("the attempt was granted"),
        lock.acquire().await.expect_err("the attempt was granted"),
        // The `Locks` that hold the key would respond without the store.
        unrenewed(&others, &key)
            .try_acquire()
            .await
            .expect_err("the attempt was granted"),
        lock.status().await.expect_err("a status was reported"),
        guard
            .renew_for(LEASE)
            .await
            .expect_err("the lock was extended"),
        guard.release().await.expect_err("the lock was released"),
    ];
    for error in errors {
        let is_failure = matches!(
            error,
            LockError::Backend { .. } | LockError::Unknown { .. } | LockError::Unsupported { .. }
        );
        assert!(is_failure, "{error}");
        assert!(error.to_string().contains("case-"), "{error}");
    }
}

/// Neither a response nor a client ever prints an owner, because its text is enough to release the
/// lock.
pub async fn no_owner_is_ever_printed<F: Fixture>(fixture: F) {
    let client = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = labelled("me");
    let other = owner();
    let granted = attempt(&client, &key, &holder, HOLD).await;
    let busy = attempt(&client, &key, &other, HOLD).await;
    let found = client.inspect(&key).await;
    let mut printed = format!(
        "{client:?} {granted:?} {busy:?} {found:?} {:?}",
        client.wakeups()
    );
    if let Some(wakeups) = client.wakeups() {
        printed += &format!("{:?}", wakeups.subscribe(&key, None).await);
    }
    for owner in [&holder, &other] {
        assert!(
            !printed.contains(&owner.expose()[..32]),
            "an owner is printed: {printed}"
        );
    }
}

/// No guard, lock or error prints an owner.
pub async fn no_guard_and_no_error_prints_an_owner<F: Fixture>(fixture: F) {
    let ((a, holders), (b, others)) =
        (watched_locks(&fixture).await, watched_locks(&fixture).await);
    let key = key(&fixture, "k");
    let (lock, other) = (unrenewed(&holders, &key), unrenewed(&others, &key));
    let guard = hold(&lock).await;
    let busy = other.try_acquire().await;
    let over = other.clone().with_wait(MILLISECOND).acquire().await;
    let status = other.status().await;
    let renewed = guard.renew_for(HOLD).await;
    let mut printed = format!(
        "{lock:?} {holders:?} {guard:?} {:?} {busy:?} {over:?} {status:?} {renewed:?}",
        guard.loss()
    );
    printed += &format!("{:?} {a:?} {b:?}", guard.release().await);
    for error in [busy, over].map(|answer| answer.expect_err("the lock is held")) {
        let mut error: Option<&dyn Error> = Some(&error);
        while let Some(cause) = error {
            printed += &format!("{cause} ");
            error = cause.source();
        }
    }
    let owners: Vec<_> = a.calls().into_iter().chain(b.calls()).collect();
    let owners = owners.iter().filter_map(|call| call.owner.as_ref());
    assert!(owners.clone().count() >= 3, "{owners:?}");
    for owner in owners {
        let token = &owner.expose()[..32];
        assert!(!printed.contains(token), "an owner is printed: {printed}");
    }
}
