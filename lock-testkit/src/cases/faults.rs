//! Calls that fail, hang, lose their reply, arrive late or arrive twice: an outcome that is not
//! known is reported as unknown and cleaned up, and no other holder is affected.

use std::assert_matches;

use lock_core::{
    BackendError, LockBackend as _, LockError, LockKey, Locks, LossReason, Moment, Ownership,
    RenewalPolicy,
};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::cut_off::{Cuts, connected, cut_off};
use super::{
    ANSWER, BOUND, EARLY, HOLD, LEASE, OP, Stopwatch, TERM, assert_lasts, assert_outlives, brief,
    comes_free, cut_connections, eventually, hold, is_free, is_late, is_paused, key, locks, owner,
    refused, release, renewed, stall, take, unrenewed, watched_locks,
};
use crate::doubles::faulty::{Effect, Faulty, Op};
use crate::fixture::Fixture;
use crate::skip::not_applicable;

fn cut() -> BackendError {
    BackendError::unknown("part of the case")
}

fn refusal() -> BackendError {
    BackendError::transient("part of the case")
}

/// If the response to an attempt is lost, its outcome is unknown, and its grant is released. A wait
/// continues after it, and ends in time if the store never responds.
pub async fn a_grant_whose_answer_is_lost_is_released<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (watched_locks(&fixture).await, fixture.client().await);
    let is_unknown = |error: LockError| {
        assert_matches!(error, LockError::Unknown { .. }, "{error}");
        assert!(error.is_retryable() && !error.is_busy(), "{error}");
    };
    for effect in [Effect::LoseReply(cut()), Effect::HangAfter] {
        let key = key(&fixture, "k");
        let lock = locks.lock(key.name()).with_ttl(HOLD).with_op_timeout(OP);
        client.on(Op::Acquire).next(effect);
        is_unknown(lock.try_acquire().await.expect_err("its response was lost"));
        comes_free(&oracle, &key).await;
        client.on(Op::Acquire).next(Effect::LoseReply(cut()));
        let guard = hold(&unrenewed(&locks, &key)).await;
        refused(&oracle, &key, &owner()).await;
        guard.release().await.expect("a release gets a response");
        comes_free(&oracle, &key).await;
    }
    let key = key(&fixture, "k");
    let lock = locks.lock(key.name()).with_ttl(HOLD).with_op_timeout(OP);
    client.on(Op::Acquire).always(Effect::HangAfter);
    let start = Stopwatch::start();
    let error = lock.with_wait(OP).acquire().await;
    is_unknown(error.expect_err("no request gets a response"));
    assert_in_time(start);
    comes_free(&oracle, &key).await;
    take(&fixture, &oracle, &key, &owner(), HOLD).await;
}

/// A wait ends in time although the store does not respond, and the error is not "busy".
pub async fn a_wait_ends_in_time_while_the_store_is_stalled<F: Fixture>(fixture: F) {
    let (locks, key) = (locks(&fixture).await, key(&fixture, "k"));
    let lock = locks.lock(key.name()).with_ttl(HOLD).with_op_timeout(OP);
    stall(&fixture, true).await;
    let start = Stopwatch::start();
    let error = lock.clone().with_wait(OP).acquire().await;
    let error = error.expect_err("no request gets a response");
    assert!(!error.is_busy() && error.is_retryable(), "{error}");
    assert_in_time(start);
    stall(&fixture, false).await;
    assert!(hold(&lock).await.is_held());
}

/// Checks a wait of [`OP`] that began at `start`. The last attempt and its release may take
/// [`BOUND`] longer.
fn assert_in_time(start: Stopwatch) {
    let (took, most) = (start.elapsed(), OP + BOUND);
    assert!(took >= OP - EARLY, "a wait of {OP:?} was over in {took:?}");
    assert!(took < most, "a wait of {OP:?} took {took:?}");
}

/// An attempt that the store applies only after its first release is released once more.
pub async fn an_attempt_that_arrives_after_its_release_is_released_again<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (watched_locks(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    let lock = locks.lock(key.name()).with_ttl(HOLD).with_op_timeout(OP);
    client.on(Op::Acquire).next(Effect::Ask);
    // Hold the second release back until the attempt has arrived.
    let releases = client.on(Op::Release);
    releases.next(Effect::Honest).next(Effect::Ask);
    let error = lock
        .try_acquire()
        .await
        .expect_err("the attempt gets no response");
    assert_matches!(error, LockError::Unknown { .. }, "{error}");
    let released = async || !client.calls_of(Op::Release).is_empty();
    eventually("the attempt is released", released).await;
    client.next_call().await.apply().await;
    let again = timeout(BOUND, client.next_call()).await;
    again
        .expect("the attempt is released again")
        .reply_honestly()
        .await;
    comes_free(&oracle, &key).await;
    take(&fixture, &oracle, &key, &owner(), HOLD).await;
}

/// An attempt with a cut connection is never reported as busy, and what it was granted is
/// released.
pub async fn an_attempt_that_was_cut_off_is_never_busy<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (mut cuts, mut unknown) = (Cuts::of(&fixture, client.inner()), 0);
    while let Some(pause) = cuts.next(&[unknown]) {
        connected(&fixture, client.inner()).await;
        client.forget_calls();
        let locks = locks.clone();
        let life = move |key: LockKey| {
            let lock = locks.lock(key.name());
            async move { lock.try_acquire().await.err().map(|error| (key, error)) }
        };
        let failed = cut_off(&fixture, pause, cut_connections(&fixture), life).await;
        cuts.hit(failed.len());
        let oracle = fixture.client().await;
        for (key, error) in failed {
            assert!(
                !error.is_busy(),
                "a free lock was reported as busy: {error}"
            );
            unknown += usize::from(matches!(error, LockError::Unknown { .. }));
            comes_free(&oracle, &key).await;
        }
    }
    // A client that resends its requests hides the cuts, and must still not report a busy lock.
    if !cuts.has_hit() && !client.inner().capabilities().resends {
        not_applicable("no cut made an attempt fail");
    }
}

/// A request that arrives twice has the effect of one: one grant, which is not busy for its own
/// owner, and one release.
pub async fn requests_that_arrive_twice_are_done_once<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (resending(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    let lock = unrenewed(&locks, &key);
    for op in [Op::Acquire, Op::Renew, Op::Release] {
        client.on(op).always(Effect::Resend);
    }
    let mut newest = None;
    for _ in 0..3 {
        let asked = Moment::now();
        let guard = lock.try_acquire().await;
        let guard = guard.expect("the second copy belongs to the same owner");
        refused(&oracle, &key, &owner()).await;
        assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
        let token = guard.fencing_token();
        assert!(token.is_none() || newest < token, "{newest:?}, {token:?}");
        newest = token;
        guard.release().await.expect("the release succeeds");
        assert!(is_free(&oracle, &key).await);
    }
    // These renewals are for the ttl of the grant, which every store supports.
    let (asked, before) = (Moment::now(), client.calls_of(Op::Renew).len());
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    let again = async || client.calls_of(Op::Renew).len() > before + 1;
    eventually("the lock is renewed twice", again).await;
    assert_lasts(&fixture, &oracle, &key, LEASE, asked).await;
    guard.release().await.expect("the release succeeds");
}

/// A renewal for longer than the grant that arrives twice makes the entry last as long as asked,
/// and no longer.
pub async fn an_extension_that_arrives_twice_is_applied_once<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (resending(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    client.on(Op::Renew).always(Effect::Resend);
    let guard = hold(&unrenewed(&locks, &key)).await;
    for ttl in [2 * HOLD, 3 * HOLD] {
        let asked = Moment::now();
        guard.renew_for(ttl).await.expect("the lock is held");
        assert_lasts(&fixture, &oracle, &key, ttl, asked).await;
        assert_outlives(&fixture, &oracle, &guard).await;
    }
    guard.release().await.expect("the release succeeds");
    assert!(is_free(&oracle, &key).await);
}

/// A late copy of an attempt or a renewal does not shorten an entry that was extended since.
pub async fn a_late_copy_shortens_nothing<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (resending(&fixture).await, fixture.client().await);
    for op in [Op::Acquire, Op::Renew] {
        let key = key(&fixture, "k");
        let lock = locks.lock(key.name()).with_ttl(HOLD);
        let lock = lock.with_op_timeout(ANSWER);
        client.on(op).next(Effect::Copy);
        let guard = lock.try_acquire().await.expect("the lock is free");
        guard.renew_for(2 * HOLD).await.expect("the lock is held");
        let asked = Moment::now();
        guard.renew_for(3 * HOLD).await.expect("the lock is held");
        client.next_call().await.apply().await;
        assert_lasts(&fixture, &oracle, &key, 3 * HOLD, asked).await;
        guard.release().await.expect("the release succeeds");
    }
}

/// A late copy of any request does not affect the next holder.
pub async fn a_late_copy_leaves_the_next_holder_alone<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (resending(&fixture).await, fixture.client().await);
    let (key, next) = (key(&fixture, "k"), owner());
    let lock = renewed(&fixture, &locks, &key).with_ttl(HOLD);
    for op in [Op::Acquire, Op::Renew, Op::Release] {
        client.on(op).next(Effect::Copy);
    }
    let guard = lock.try_acquire().await.expect("the lock is free");
    let again = async || !client.calls_of(Op::Renew).is_empty();
    eventually("the lock is renewed", again).await;
    guard.release().await.expect("a release gets a response");
    let asked = Moment::now();
    // The late copies ask for a longer ttl.
    take(&fixture, &oracle, &key, &next, LEASE).await;
    for _ in 0..3 {
        // The renewal runs on another thread, and may not have ended yet.
        let copy = tokio::time::timeout(super::BOUND, client.next_call()).await;
        let copy = copy.expect("copies of an attempt, a renewal and a release");
        copy.apply().await;
        assert_lasts(&fixture, &oracle, &key, LEASE, asked).await;
    }
    assert_eq!(release(&oracle, &key, &next).await, Ownership::Held);
}

/// A late copy of an attempt may take a lock that was released since. Such an entry expires with
/// its ttl.
pub async fn a_late_copy_that_takes_the_lock_ends_with_its_ttl<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (resending(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    client.on(Op::Acquire).next(Effect::Copy);
    let guard = hold(&brief(&locks, &key)).await;
    let token = guard.fencing_token();
    let (asked, released) = (Moment::now(), guard.release().await);
    assert!(
        released.is_ok() || is_late(&released, asked),
        "{released:?}"
    );
    comes_free(&oracle, &key).await;
    client.next_call().await.apply().await;
    comes_free(&oracle, &key).await;
    let next = hold(&unrenewed(&locks, &key)).await;
    assert!(token.is_none() || next.fencing_token() > token);
}

/// If the response to a hand-over is lost, the lock is released. A hand-over that arrives twice has
/// the effect of one.
pub async fn a_hand_over_is_applied_once_and_released_if_its_answer_is_lost<F: Fixture>(
    fixture: F,
) {
    let ((client, locks), oracle) = (resending(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    for effect in [Effect::Resend, Effect::LoseReply(cut())] {
        let guard = hold(&unrenewed(&locks, &key)).await;
        let ticket = guard.into_ticket().await.expect("the lock is held");
        client.on(Op::Acquire).next(effect.clone());
        match (locks.resume(&ticket).await, effect) {
            (Ok(guard), Effect::Resend) => {
                refused(&oracle, &key, &owner()).await;
                guard.release().await.expect("the release succeeds");
            }
            (Err(LockError::Unknown { .. }), Effect::LoseReply(_)) => {}
            (resumed, effect) => panic!("{effect:?} led to {resumed:?}"),
        }
        comes_free(&oracle, &key).await;
    }
}

/// If one renewal fails, loses its reply or never gets a response, another one succeeds before the
/// entry expires.
pub async fn a_failed_renewal_is_repeated_before_the_entry_ends<F: Fixture>(fixture: F) {
    tokio::join!(
        assert_renewed_after(&fixture, Effect::FailBefore(refusal())),
        assert_renewed_after(&fixture, Effect::LoseReply(cut())),
        assert_renewed_after(&fixture, Effect::HangBefore),
        assert_renewed_after(&fixture, Effect::HangAfter),
    );
}

async fn assert_renewed_after<F: Fixture>(fixture: &F, effect: Effect) {
    let ((client, locks), oracle) = (watched_locks(fixture).await, fixture.client().await);
    let (key, start) = (key(fixture, "k"), Moment::now());
    let lock = locks.lock(key.name()).with_ttl(LEASE).with_op_timeout(OP);
    // So early that the second one has seconds until the deadline.
    let lock = lock.with_renewal(RenewalPolicy::per_ttl(6));
    client.on(Op::Renew).next(effect.clone());
    let guard = hold(&lock).await;
    let renewed = async || {
        assert_outlives(fixture, &oracle, &guard).await;
        let again = client.calls_of(Op::Renew).len() > 1;
        // Without a renewal, less time would remain.
        again && guard.remaining() + start.elapsed() > LEASE + OP
    };
    eventually(&format!("renewed after {effect:?}"), renewed).await;
    drop(guard);
    comes_free(&oracle, &key).await;
}

/// If all renewals fail, the holder learns of the loss before its entry expires. Then the lock
/// becomes free.
pub async fn a_lock_that_cannot_be_renewed_is_lost_before_its_entry_ends<F: Fixture>(fixture: F) {
    tokio::join!(
        assert_lost_in_time(&fixture, Effect::FailBefore(refusal())),
        assert_lost_in_time(&fixture, Effect::LoseReply(cut())),
        assert_lost_in_time(&fixture, Effect::HangBefore),
    );
}

async fn assert_lost_in_time<F: Fixture>(fixture: &F, effect: Effect) {
    let ((client, locks), oracle) = (watched_locks(fixture).await, fixture.client().await);
    let key = key(fixture, "k");
    let lock = locks.lock(key.name()).with_ttl(TERM);
    client.on(Op::Renew).always(effect);
    let guard = hold(&lock).await;
    let loss = guard.loss();
    let lost = Handle::current().spawn(async move { loss.lost().await });
    let told = async || {
        assert_outlives(fixture, &oracle, &guard).await;
        lost.is_finished()
    };
    eventually("the holder is notified", told).await;
    assert!(!guard.is_held());
    let reason = lost.await.expect("the task did not panic");
    assert_eq!(reason, LossReason::Unconfirmed);
    // On a busy machine, there may be time for only one renewal.
    let tries = client.calls_of(Op::Renew).len();
    assert!(
        tries > 1 || !is_paused(fixture),
        "{tries} renewals were tried"
    );
    drop(guard);
    comes_free(&oracle, &key).await;
    take(fixture, &oracle, &key, &owner(), HOLD).await;
}

/// A release that fails or gets no response returns an error, and is retried in the background
/// until it is done.
pub async fn a_release_that_failed_is_done_later<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (watched_locks(&fixture).await, fixture.client().await);
    for effect in [Effect::FailBefore(refusal()), Effect::HangBefore] {
        let key = key(&fixture, "k");
        let lock = locks.lock(key.name()).with_ttl(HOLD).with_op_timeout(OP);
        let guard = hold(&lock).await;
        client.on(Op::Release).next(effect.clone());
        let error = guard
            .release()
            .await
            .expect_err("the release was not applied");
        let is_unknown = matches!(error, LockError::Unknown { .. });
        let is_failed = matches!(error, LockError::Backend { .. });
        assert!(is_unknown || is_failed, "{error}");
        assert_eq!(is_unknown, matches!(effect, Effect::HangBefore), "{error}");
        comes_free(&oracle, &key).await;
    }
}

/// Like [`watched_locks`], with a client that declares that it may resend requests, and with time
/// for every response.
async fn resending<F: Fixture>(fixture: &F) -> (Faulty<F::Backend>, Locks) {
    let client = watched_locks(fixture).await.0.with_resends();
    let locks = Locks::new(client.clone()).with_prefix(fixture.prefix());
    (client, locks.with_op_timeout(ANSWER))
}
