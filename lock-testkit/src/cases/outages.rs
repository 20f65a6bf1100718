//! Cut connections, stalls and restarts of the store cost time, but break no promise.

use std::assert_matches;
use std::sync::Arc;

use lock_core::{LockError, Moment, Ownership};
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::cut_off::{Cuts, FailedCall, acquire_and_release, connected, cut_off};
use super::waiting::{subscribe, take_and_release, woken};
use super::{
    BOUND, HOLD, LEASE, MILLISECOND, SECOND, SHORT, assert_lasts, cut_connections, eventually,
    hold, is_free, is_paused, key, locks, owner, refused, release, remaining, renewed, resolution,
    restart, stall, take, unrenewed,
};
use crate::doubles::faulty::Op;
use crate::fixture::Fixture;
use crate::skip::not_applicable;

/// A renewed lock is kept although all connections are cut repeatedly.
pub async fn a_held_lock_outlives_cut_connections<F: Fixture>(fixture: F) {
    let (locks, key) = (locks(&fixture).await, key(&fixture, "k"));
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    let asked = Moment::now();
    for _ in 0..5 {
        cut_connections(&fixture).await;
        sleep(100 * MILLISECOND).await;
    }
    assert!(guard.is_held(), "{:?}", guard.check());
    // Without renewals, less time would remain by then, at any resolution of the store.
    sleep((SECOND + 2 * resolution(&fixture)).saturating_sub(asked.elapsed())).await;
    let oracle = fixture.client().await;
    eventually("the lock is renewed again", async || {
        remaining(&oracle, &key).await > LEASE - SECOND / 2 - resolution(&fixture)
    })
    .await;
    guard.release().await.expect("the release succeeds");
}

/// A subscription keeps working after its connection was cut, or wakes its waiter as a precaution.
/// No release is missed.
pub async fn a_subscription_outlives_cut_connections<F: Fixture>(fixture: F) {
    let (client, key) = (fixture.client().await, key(&fixture, "k"));
    let mut wakeup = subscribe(&client, &key).await;
    for _ in 0..3 {
        cut_connections(&fixture).await;
        // With another client, because the first one may not be connected again yet.
        take_and_release(&fixture, &fixture.client().await, &key).await;
        woken(&mut wakeup).await;
    }
}

/// A waiter gets the lock when it is released, although its connections were cut.
pub async fn a_waiter_outlives_cut_connections<F: Fixture>(fixture: F) {
    let a = locks(&fixture).await;
    let b = locks(&fixture).await;
    let key = key(&fixture, "k");
    let guard = hold(&unrenewed(&a, &key)).await;
    let waiter = unrenewed(&b, &key);
    let waiter = Handle::current().spawn(async move { waiter.acquire().await });
    for _ in 0..3 {
        sleep(50 * MILLISECOND).await;
        cut_connections(&fixture).await;
    }
    drop(guard);
    let next = waiter.await.expect("the task did not panic");
    assert!(next.is_ok_and(|next| next.is_held()));
}

/// If its connection was cut, a call reports truthfully whether it may have been applied: a failed
/// attempt that is not "unknown" left no entry, and such a release deleted none.
pub async fn a_request_that_is_reported_as_not_applied_was_not_applied<F: Fixture>(fixture: F) {
    let client = Arc::new(fixture.client().await);
    let (mut cuts, mut attempts, mut releases) = (Cuts::of(&fixture, &client), 0, 0);
    while let Some(pause) = cuts.next(&[attempts, releases]) {
        connected(&fixture, &client).await;
        let at = Arc::clone(&client);
        let life = move |key| acquire_and_release(Arc::clone(&at), key);
        let failed = cut_off(&fixture, pause, cut_connections(&fixture), life).await;
        cuts.hit(failed.len());
        // The connections of this client were not cut.
        let oracle = fixture.client().await;
        for FailedCall { op, key, error, .. } in failed {
            match (op, error.may_have_been_applied()) {
                // The entry may exist until its ttl expires.
                (Op::Acquire, true) => attempts += 1,
                (_, true) => releases += 1,
                (Op::Acquire, false) => {
                    let is_free = is_free(&oracle, &key).await;
                    assert!(
                        is_free,
                        "a request was applied, and its error says that it was not: {error}"
                    );
                    take(&fixture, &oracle, &key, &owner(), HOLD).await;
                }
                (_, false) => drop(refused(&oracle, &key, &owner()).await),
            }
        }
    }
    if !cuts.has_hit() {
        not_applicable("no cut made a call fail");
    }
}

/// A client without [`Capabilities::resends`](field@lock_core::Capabilities::resends) does not
/// resend a request after its connection was cut: an attempt that was released since does not come
/// back. Neither does the client send an attempt after reporting it as not applied.
///
/// Only an attempt that the store applied can show a resend. In real time, the case keeps cutting
/// for about ten seconds if it finds few such attempts. If it finds none, it reports that it does
/// not apply. A fixture cannot cut a connection at a chosen moment, but the deployment case
/// [`a_failed_attempt_is_not_sent_again`] can.
///
/// [`a_failed_attempt_is_not_sent_again`]:
///     crate::deployment::interruptions::a_failed_attempt_is_not_sent_again
pub async fn a_request_is_not_repeated_after_its_connection_was_cut<F: Fixture>(fixture: F) {
    let client = Arc::new(fixture.client().await);
    let mut cuts = Cuts::of(&fixture, &client);
    // Only an attempt that reached the store can show a resend, so the cuts count only these.
    let mut released = Vec::new();
    let mut not_applied = Vec::new();
    // After the usual pause of a few milliseconds, few attempts have reached a slow store. In
    // virtual time, the tasks make a limited number of calls, and would end before a later cut.
    let needs_longer = fixture.constants().slow && !is_paused(&fixture);
    let slowdown = if needs_longer { 40 } else { 1 };
    while let Some(pause) = cuts.next(&[released.len()]) {
        let pause = pause * slowdown;
        connected(&fixture, &client).await;
        let at = Arc::clone(&client);
        let life = move |key| acquire_and_release(Arc::clone(&at), key);
        let mut failed = cut_off(&fixture, pause, cut_connections(&fixture), life).await;
        failed.retain(|failed| failed.op == Op::Acquire);
        cuts.hit(failed.len());
        let oracle = fixture.client().await;
        for failed in failed {
            let found = release(&oracle, &failed.key, &failed.owner).await;
            if !failed.error.may_have_been_applied() {
                not_applied.push(failed);
            } else if found == Ownership::Held {
                // Without an entry, the attempt may still arrive for the first time.
                released.push(failed.key);
            }
        }
        // When it is connected again, a client would send the remaining requests.
        connected(&fixture, &client).await;
    }
    sleep(30 * MILLISECOND).await;
    // Only now, because a busy machine may take longer for the requests of a single cut.
    let oracle = fixture.client().await;
    for key in &released {
        let is_free = is_free(&oracle, key).await;
        assert!(
            is_free,
            "an attempt was retried without `Capabilities::resends`"
        );
    }
    for FailedCall { key, error, .. } in &not_applied {
        let is_free = is_free(&oracle, key).await;
        assert!(
            is_free,
            "an attempt was applied, and its error says that it was not: {error}"
        );
    }
    if released.is_empty() {
        not_applicable("no cut made an attempt fail that the store had applied");
    }
}

/// While the store does not respond, calls fail after their timeouts. What the store applies later
/// leaves nothing behind.
pub async fn calls_to_a_stalled_store_fail_after_their_timeout<F: Fixture>(fixture: F) {
    let (locks, key, other) = (
        locks(&fixture).await,
        key(&fixture, "k"),
        key(&fixture, "other"),
    );
    let guard = hold(&unrenewed(&locks, &other)).await;
    let lock = unrenewed(&locks, &key).with_op_timeout(SHORT);
    stall(&fixture, true).await;
    let asked = Moment::now();
    for error in [
        lock.try_acquire()
            .await
            .expect_err("the attempt was granted"),
        lock.clone()
            .with_wait(SHORT)
            .acquire()
            .await
            .expect_err("the attempt was granted"),
        lock.status().await.expect_err("a status was reported"),
    ] {
        assert_matches!(
            error,
            LockError::Backend { .. } | LockError::Unknown { .. },
            "{error}"
        );
    }
    let took = asked.elapsed();
    assert!(took < 6 * SHORT + BOUND, "the calls took {took:?}");
    assert!(guard.is_held());
    stall(&fixture, false).await;
    let oracle = fixture.client().await;
    eventually("a late grant is released", async || {
        is_free(&oracle, &key).await
    })
    .await;
    let next = hold(&unrenewed(&locks, &key)).await;
    next.release().await.expect("the release succeeds");
    guard.release().await.expect("the release succeeds");
}

/// After a restart of the store, a holder still has its lock or reports the loss, and the lock can
/// be taken again.
pub async fn a_holder_keeps_its_lock_or_reports_the_loss_after_a_restart<F: Fixture>(fixture: F) {
    let (locks, key) = (locks(&fixture).await, key(&fixture, "k"));
    let lock = renewed(&fixture, &locks, &key);
    let guard = hold(&lock).await;
    restart(&fixture).await;
    // Without renewals, less time would remain by then, at any resolution of the store.
    sleep(SECOND + 2 * resolution(&fixture)).await;
    let oracle = fixture.client().await;
    eventually("the lock is renewed or lost", async || {
        !guard.is_held()
            || (!is_free(&oracle, &key).await
                && remaining(&oracle, &key).await > LEASE - SECOND / 2 - resolution(&fixture))
    })
    .await;
    drop(guard);
    let next = hold(&lock).await;
    next.release().await.expect("the release succeeds");
}

/// In a store that declares to survive a restart, a lock is still held afterwards, for as long as
/// without the restart.
pub async fn a_lock_outlives_a_restart<F: Fixture>(fixture: F) {
    let (locks, key, asked) = (locks(&fixture).await, key(&fixture, "k"), Moment::now());
    let guard = hold(&unrenewed(&locks, &key)).await;
    restart(&fixture).await;
    let oracle = fixture.client().await;
    assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
    refused(&oracle, &key, &owner()).await;
    eventually("its holder can release it", async || {
        locks.lock(key.name()).status().await.is_ok()
    })
    .await;
    guard.release().await.expect("the release succeeds");
}

/// Fencing tokens increase even if the restarted store lost all data.
pub async fn tokens_rise_across_a_restart<F: Fixture>(fixture: F) {
    let (locks, key) = (locks(&fixture).await, key(&fixture, "k"));
    let lock = unrenewed(&locks, &key);
    let mut newest = None;
    for _ in 0..3 {
        let guard = hold(&lock).await;
        let token = guard.fencing_token();
        assert!(token > newest, "{newest:?}, then {token:?}");
        newest = token;
        // The store has lost the entry, or the lock is released.
        drop(guard);
        restart(&fixture).await;
    }
}
