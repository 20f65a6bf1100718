//! Guards release their lock wherever they are dropped, and `with` releases it however its body
//! ends.

use std::error::Error;
use std::thread;
use std::time::Duration;

use lock_core::{
    BackendError, LockBackend, LockError, LockGuard, LockKey, LossReason, Moment, Ownership,
    RenewalPolicy,
};
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::task::{LocalSet, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use super::{
    ANSWER, BOUND, BRIEF, HOLD, LEASE, MILLISECOND, OP, SECOND, TERM, affordable, assert_outlives,
    brief, comes_free, distant_locks, eventually_within, evict, hold, is_free, is_paused, key,
    locks, loss, owner, refused, release, renewed, take, unrenewed, watched_locks, with_all,
};
use crate::doubles::faulty::{Effect, Op};
use crate::fixture::Fixture;

/// An error of the body, not of the lock.
type BoxError = Box<dyn Error + Send + Sync>;

/// Dropping a guard releases its lock in a task, in blocking code, on another runtime and on a
/// thread without a runtime. The drop does not panic or block.
pub async fn a_guard_is_released_wherever_it_is_dropped<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    let lock = locks
        .lock(key.name())
        .with_ttl(HOLD)
        .with_op_timeout(ANSWER);
    let guard = || async {
        let guard = hold(&lock).await;
        refused(&oracle, &key, &owner()).await;
        guard
    };

    drop(guard().await);
    comes_free(&oracle, &key).await;

    let moved = guard().await;
    let task = Handle::current().spawn(async move { drop(moved) });
    task.await.expect("a drop does not panic");
    comes_free(&oracle, &key).await;

    let moved = guard().await;
    let blocking = spawn_blocking(move || drop(moved));
    blocking.await.expect("a drop does not panic");
    comes_free(&oracle, &key).await;

    let moved = guard().await;
    let local = LocalSet::new();
    let task = local.run_until(async { spawn_local(async move { drop(moved) }).await });
    task.await.expect("a drop does not panic");
    comes_free(&oracle, &key).await;

    if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        let moved = guard().await;
        let task = async move { tokio::task::block_in_place(move || drop(moved)) };
        let task = Handle::current().spawn(task);
        task.await.expect("a drop does not panic");
        comes_free(&oracle, &key).await;
    }

    let moved = guard().await;
    let dropped = thread::spawn(move || drop(moved)).join();
    dropped.expect("a drop does not panic");
    comes_free(&oracle, &key).await;

    let moved = guard().await;
    let elsewhere = thread::spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime can be started");
        runtime.block_on(async move { drop(moved) });
    });
    elsewhere.join().expect("a drop does not panic");
    comes_free(&oracle, &key).await;
}

/// A guard that is forgotten and never dropped holds its lock for the longest allowed hold, and no
/// longer.
pub async fn a_leaked_guard_ends_at_its_hold_limit<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    let longest = 3 * TERM / 2;
    let renewal = RenewalPolicy::default().hold_at_most(longest);
    let lock = locks.lock(key.name()).with_ttl(TERM).with_renewal(renewal);
    let guard = hold(&lock).await;
    std::mem::forget(guard);
    sleep(longest).await;
    comes_free(&oracle, &key).await;
    take(&fixture, &oracle, &key, &owner(), HOLD).await;
}

/// After its `Locks` and other clients of the store are dropped, a guard is still renewed, or
/// reports that it is lost.
pub async fn a_guard_outlives_the_locks_it_came_from<F: Fixture>(fixture: F) {
    let (ours, others) = (locks(&fixture).await, locks(&fixture).await);
    let oracle = fixture.client().await;
    let ttl = if is_paused(&fixture) { LEASE } else { TERM };
    let key = key(&fixture, "k");
    let lock = ours.lock(key.name()).with_ttl(ttl);
    let other = others.lock(key.name()).with_op_timeout(ANSWER);
    let guard = hold(&lock).await;
    // This client has made a call. Nothing keeps it alive when its `Locks` are dropped.
    let seen = other
        .status()
        .await
        .expect("a status request gets a response");
    assert!(seen.is_some(), "{key} should be held and is free");
    drop((lock, ours, other, others));
    let start = Moment::now();
    while start.elapsed() < ttl + ttl / 4 {
        assert_outlives(&fixture, &oracle, &guard).await;
        sleep(20 * MILLISECOND).await;
    }
    if is_paused(&fixture) {
        assert!(guard.is_held(), "the guard should still be renewed");
    }
    drop(guard);
    comes_free(&oracle, &key).await;
}

/// The remaining time of a guard is known without the store. It falls to zero before the entry
/// expires, even if no call gets a response.
pub async fn a_guard_knows_its_remaining_time_without_the_store<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (watched_locks(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    let guard = hold(&brief(&locks, &key)).await;
    let granted = Moment::now();
    let questions = || {
        let ops = [Op::Acquire, Op::Renew, Op::Inspect];
        ops.map(|op| client.calls_of(op).len())
    };
    let asked = questions();
    for op in [Op::Acquire, Op::Renew, Op::Release, Op::Inspect] {
        client.on(op).always(Effect::HangBefore);
    }
    let mut before = BRIEF;
    while guard.is_held() {
        assert_outlives(&fixture, &oracle, &guard).await;
        let (since, left) = (granted.elapsed(), guard.remaining());
        assert!(left <= before, "{before:?} became {left:?}");
        let most = BRIEF.saturating_sub(since);
        assert!(left <= most, "{left:?} after {since:?}");
        before = left;
        assert_eq!(questions(), asked, "the store was asked");
        sleep(20 * MILLISECOND).await;
    }
    assert_eq!(loss(&guard).await, LossReason::Unconfirmed);
    assert_eq!(guard.remaining(), Duration::ZERO);
    drop(guard);
    comes_free(&oracle, &key).await;
}

/// Two hundred locks of one client are all renewed, and each is released in the end.
pub async fn two_hundred_locks_of_one_client_are_all_kept<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    // In real time, a slow store may take long for so many locks.
    let (ttl, often) = if is_paused(&fixture) {
        (LEASE, 6)
    } else {
        (6 * LEASE, 100)
    };
    let renewal = RenewalPolicy::per_ttl(often);
    let keys: Vec<_> = (0..affordable(&fixture, 200))
        .map(|_| key(&fixture, "k"))
        .collect();
    let guards = with_all(keys, |key| {
        let lock = locks.lock(key.name()).with_ttl(ttl).with_renewal(renewal);
        let lock = lock.with_op_timeout(ttl / 3);
        async move { hold(&lock).await }
    })
    .await;
    let start = Moment::now();
    let are_held = async || {
        with_all(&guards, async |guard| {
            assert!(guard.is_held(), "{:?}", guard.check());
            assert_outlives(&fixture, &oracle, guard).await;
        })
        .await;
    };
    while is_paused(&fixture) && start.elapsed() < 2 * ttl {
        are_held().await;
        sleep(ttl / 2).await;
    }
    // Without a renewal, less time would remain.
    let least = || (ttl + SECOND / 2).saturating_sub(start.elapsed());
    eventually_within(ttl / 2, "all locks are renewed", async || {
        guards.iter().all(|guard| guard.remaining() > least())
    })
    .await;
    are_held().await;
    with_all(guards, async |guard| {
        let key = guard.key().clone();
        guard.release().await.expect("the release succeeds");
        assert!(is_free(&oracle, &key).await);
    })
    .await;
}

/// `with` releases the lock however its body ends, and returns the body's result.
pub async fn with_releases_the_lock_however_its_body_ends<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (distant_locks(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    let lock = locks.lock(key.name()).with_op_timeout(ANSWER);

    let value = lock.with(async |_| Ok::<_, LockError>(7)).await;
    assert_eq!(value.expect("the body completed"), 7);
    assert!(
        is_free(&oracle, &key).await,
        "`with` releases before it returns"
    );

    let error = lock
        .with(async |_| Err::<(), BoxError>("my own".into()))
        .await;
    assert_eq!(error.expect_err("the body failed").to_string(), "my own");
    assert!(
        is_free(&oracle, &key).await,
        "`with` releases before it returns"
    );

    let panicking = lock.clone();
    let panics = async move {
        let body = async |_: &LockGuard| panic!("this panic is part of the case");
        panicking.with::<(), LockError, _>(body).await
    };
    let ended = Handle::current().spawn(panics).await;
    assert!(ended.expect_err("the body panics").is_panic());
    comes_free(&oracle, &key).await;

    let stuck = async |_: &LockGuard| std::future::pending().await;
    assert!(
        timeout(OP, lock.with::<(), LockError, _>(stuck))
            .await
            .is_err()
    );
    comes_free(&oracle, &key).await;

    // A release that fails is retried, and does not hide the result of the body.
    let lock = lock.with_op_timeout(OP);
    let refused = BackendError::transient("part of the case");
    for body_fails in [false, true] {
        client
            .on(Op::Release)
            .next(Effect::FailBefore(refused.clone()));
        let result: Result<u8, BoxError> = lock
            .with(async |_| {
                if body_fails {
                    Err("my own".into())
                } else {
                    Ok(7)
                }
            })
            .await;
        match result {
            Ok(value) => assert_eq!((value, body_fails), (7, false)),
            Err(error) => assert_eq!((error.to_string().as_str(), body_fails), ("my own", true)),
        }
        comes_free(&oracle, &key).await;
    }
}

/// If the lock is lost, `with` drops its body and returns an error, even if the body completed
/// without noticing.
pub async fn with_says_that_the_lock_was_lost<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    // The calls must not time out: a release without a response does not report the loss.
    let lock = renewed(&fixture, &locks, &key);

    let outlives = lock.with(async |_| {
        evict(&fixture, &key).await;
        std::future::pending::<Result<(), LockError>>().await
    });
    let ended = timeout(BOUND, outlives).await;
    assert_lost(
        ended.expect("the body is dropped when the lock is lost"),
        &key,
    );

    let unnoticed = lock.with(async |_| {
        evict(&fixture, &key).await;
        Ok::<_, LockError>(())
    });
    match unnoticed.await {
        // The client may have sent the release twice. The second one found nothing to release.
        Ok(()) if oracle.capabilities().resends => {}
        ended => assert_lost(ended, &key),
    }

    // Another owner takes the lock and keeps it. The lock is not renewed, because a renewal would
    // notice the loss and end the body early.
    let (next, lock) = (owner(), unrenewed(&locks, &key));
    let taken = lock.with(async |_| {
        evict(&fixture, &key).await;
        take(&fixture, &oracle, &key, &next, HOLD).await;
        Ok::<_, LockError>(())
    });
    assert_lost(taken.await, &key);
    assert_eq!(release(&oracle, &key, &next).await, Ownership::Held);
}

fn assert_lost(result: Result<(), LockError>, key: &LockKey) {
    match result {
        Err(LockError::Lost {
            key: lost, reason, ..
        }) => {
            assert_eq!(&lost, key);
            // The deadline may have passed before the store was asked.
            let reasons = [
                LossReason::Absent,
                LossReason::Taken,
                LossReason::Unconfirmed,
            ];
            assert!(reasons.contains(&reason), "{reason}");
        }
        other => panic!("the lock was lost, and `with` returned {other:?}"),
    }
}
