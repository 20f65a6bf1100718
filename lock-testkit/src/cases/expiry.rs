//! Every entry expires, and none expires early. Tests what [`LockBackend`] says about the expiry of
//! an entry.

use std::assert_matches;
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, BackendErrorKind, LockBackend, LockError, LockGuard, Locks,
    LossReason, MAX_TTL, MIN_TTL, Moment, Ownership, Renew, RenewalPolicy,
};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{
    BOUND, BRIEF, EARLY, HOLD, MILLISECOND, SHORT, assert_lasts, assert_outlives, attempt, brief,
    eventually, hold, inspect, is_free, is_out_of_time, is_paused, key, locks, loss, owner,
    refused, release, renew, report_progress, resolution, scaled, sweep, take, unrenewed,
    watched_locks,
};
use crate::doubles::faulty::{Effect, Op};
use crate::fixture::Fixture;

/// The safety margin of a guard with the ttl [`HOLD`], because clocks do not run at exactly the
/// same speed.
const DRIFT: Duration = Duration::from_millis(302);

/// An entry that is not renewed expires, and the next client gets the key.
pub async fn an_entry_ends_by_itself<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = owner();
    take(&fixture, &a, &key, &holder, SHORT).await;
    sleep(SHORT).await;
    eventually("the entry expires", async || is_free(&b, &key).await).await;
    take(&fixture, &b, &key, &owner(), HOLD).await;
}

/// No entry expires before its ttl, counted from its grant or its renewal, even if the ttl is not a
/// multiple of the store's resolution.
pub async fn an_entry_lasts_at_least_its_ttl<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    let ttls = [
        (Duration::from_micros(10_500), 8),
        (Duration::from_micros(20_900), 4),
        (SHORT, 2),
    ];
    for (ttl, times) in ttls {
        // If this process stalls while the entry expires, that shows nothing. A slow store never
        // shows it.
        let (mut time, mut retries) = (0, 10);
        while time < times {
            let (key, next) = (key(&fixture, "k"), owner());
            let (me, mut asked) = loop {
                let (asked, owner) = (Moment::now(), owner());
                match a.try_acquire(AcquireRequest::new(&key, &owner, ttl)).await {
                    Ok(Attempt::Granted(_)) => break (owner, asked),
                    // A store that waits for replicas may not get their confirmation within such a
                    // short ttl.
                    Err(error) if error.kind() == BackendErrorKind::Transient => {}
                    other => panic!("{key} should be granted: {other:?}"),
                }
            };
            if time % 2 == 1 {
                sleep(3 * MILLISECOND).await;
                let before = Moment::now();
                // The entry may have expired by now.
                if renew(&fixture, &a, &key, &me, ttl, Renew::AtLeast).await == Ownership::Held {
                    asked = before;
                }
            }
            // An entry that expires even earlier is noticed too.
            sleep(ttl * 3 / 4).await;
            let mut last_busy = asked;
            loop {
                let before = Moment::now();
                let Attempt::Busy(_) = attempt(&b, &key, &next, HOLD).await else {
                    break;
                };
                last_busy = before;
                if is_paused(&fixture) {
                    sleep(MILLISECOND).await
                } else {
                    tokio::task::yield_now().await
                }
            }
            let lasted = asked.elapsed();
            assert!(
                lasted >= ttl,
                "an entry for {ttl:?} expired after {lasted:?}"
            );
            release(&b, &key, &next).await;
            if asked.until(&last_busy) >= ttl * 9 / 10 || retries == 0 {
                time += 1;
            } else {
                retries -= 1;
            }
        }
    }
}

/// After a grant, and after each kind of renewal, the entry has the requested expiry time.
pub async fn every_entry_has_an_end<F: Fixture>(fixture: F) {
    let (client, key, owner) = (fixture.client().await, key(&fixture, "k"), owner());
    let asked = Moment::now();
    take(&fixture, &client, &key, &owner, HOLD).await;
    assert_lasts(&fixture, &client, &key, HOLD, asked).await;
    for how in [Renew::AtLeast, Renew::Exactly] {
        let asked = Moment::now();
        assert_eq!(
            renew(&fixture, &client, &key, &owner, HOLD, how).await,
            Ownership::Held
        );
        assert_lasts(&fixture, &client, &key, HOLD, asked).await;
    }
}

/// An attempt that is dropped at any await point leaves no entry, or one that expires.
pub async fn a_dropped_attempt_leaves_no_entry_without_a_ttl<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    let (mut keys, owner) = (Vec::new(), owner());
    sweep(
        &fixture,
        |_| {
            let (a, owner, key) = (&a, &owner, key(&fixture, "k"));
            keys.push(key.clone());
            async move { attempt(a, &key, owner, SHORT).await }
        },
        async |_| {},
    )
    .await;
    for key in &keys {
        eventually("the entry of a dropped attempt expires", async || {
            is_free(&b, key).await
        })
        .await;
    }
}

/// The entry never expires before the guard's deadline, however late the grant arrived.
pub async fn an_entry_outlives_its_guard<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let oracle = fixture.client().await;
    // Longer than a guard ends before its entry. The last attempt follows a response that took so
    // long.
    let delay = 2 * SHORT;
    for (effect, late) in [
        (Effect::Honest, Duration::ZERO),
        (Effect::DelayBefore(delay), delay),
        (Effect::DelayAfter(delay), delay),
        (Effect::Honest, Duration::ZERO),
    ] {
        client.on(Op::Acquire).next(effect);
        let guard = hold(&unrenewed(&locks, &key(&fixture, "k"))).await;
        let left = guard.remaining();
        assert!(left + late + DRIFT <= HOLD, "{left:?} left, {late:?} late");
        assert_outlives(&fixture, &oracle, &guard).await;
    }
    let guard = hold(&brief(&locks, &key(&fixture, "k"))).await;
    while guard.is_held() {
        let is_free = is_free(&oracle, guard.key()).await;
        // Check the guard after the response has arrived.
        assert!(!is_free || !guard.is_held(), "{guard:?} has no entry");
        sleep(MILLISECOND).await;
    }
}

/// The entry belongs to its owner, not to a client or connection. It stays until its ttl expires,
/// and its owner can renew and release it through another client.
pub async fn an_entry_outlives_the_client_that_took_it<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    let (key, me, asked) = (key(&fixture, "k"), owner(), Moment::now());
    take(&fixture, &a, &key, &me, HOLD).await;
    drop(a);
    // The client may close its connection in the background.
    sleep(100 * MILLISECOND).await;
    assert_lasts(&fixture, &b, &key, HOLD, asked).await;
    refused(&b, &key, &owner()).await;
    let renewed = renew(&fixture, &b, &key, &me, HOLD, Renew::AtLeast).await;
    assert_eq!(renewed, Ownership::Held);
    assert_eq!(release(&b, &key, &me).await, Ownership::Held);
}

/// A waiter gets the whole ttl, counted from the attempt that was granted, however long it waited.
pub async fn a_ttl_counts_from_the_attempt_that_was_granted<F: Fixture>(fixture: F) {
    let (a, (client, b)) = (locks(&fixture).await, watched_locks(&fixture).await);
    let (oracle, key) = (fixture.client().await, key(&fixture, "k"));
    let held = hold(&unrenewed(&a, &key)).await;
    let waiter = async {
        let guard = hold(&unrenewed(&b, &key)).await;
        let left = guard.remaining();
        // The last attempt is the one that was granted.
        let attempts = client.calls_of(Op::Acquire);
        let since = attempts.last().expect("an attempt").at.elapsed();
        assert_outlives(&fixture, &oracle, &guard).await;
        (guard, left, since)
    };
    let ((guard, left, since), asked) = tokio::join!(waiter, async {
        sleep(2 * SHORT).await;
        let asked = Moment::now();
        drop(held);
        asked
    });
    assert!(
        left + since + DRIFT + EARLY >= HOLD,
        "{left:?} left, {since:?} after the attempt that was granted"
    );
    assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
    guard.release().await.expect("the release succeeds");
}

/// The lock of a holder that is gone becomes free when its ttl expires: not before, and not much
/// later.
pub async fn a_lock_whose_holder_is_gone_comes_free_after_its_ttl<F: Fixture>(fixture: F) {
    let a = locks(&fixture).await;
    let b = locks(&fixture).await;
    let key = key(&fixture, "k");
    let (took, asked) = {
        let (lock, asked) = (brief(&a, &key), Moment::now());
        // As if the holder's process had ended.
        std::mem::forget(hold(&lock).await);
        let granted = Moment::now();
        drop(hold(&unrenewed(&b, &key)).await);
        (granted.elapsed(), asked)
    };
    assert!(
        asked.elapsed() >= BRIEF,
        "the lock became free before the ttl was over"
    );
    assert!(took < BRIEF + BOUND, "the lock became free after {took:?}");
}

/// A guard that is left to expire is neither renewed nor released. The entry expires with its ttl.
pub async fn a_guard_that_is_left_to_expire_ends_with_its_ttl<F: Fixture>(fixture: F) {
    let (client, a) = watched_locks(&fixture).await;
    let (b, key) = (locks(&fixture).await, key(&fixture, "k"));
    let lock = brief(&a, &key).with_renewal(RenewalPolicy::default());
    let asked = Moment::now();
    hold(&lock).await.leave_to_expire();
    let renewals = client.calls_of(Op::Renew).len();
    drop(hold(&unrenewed(&b, &key)).await);
    assert!(
        asked.elapsed() >= BRIEF,
        "the entry expired before its ttl had elapsed"
    );
    // One renewal may already have been sent.
    let renewals = client.calls_of(Op::Renew).len() - renewals;
    assert!(renewals <= 1, "renewed {renewals} times");
}

/// The longest allowed ttl works. A ttl out of bounds is rejected before anything is sent. A store
/// with [`Capabilities::long_grants`](field@lock_core::Capabilities::long_grants) also grants an
/// entry for months.
pub async fn the_longest_ttl_works_and_a_ttl_out_of_bounds_is_refused<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key) = (fixture.client().await, key(&fixture, "k"));
    let lock = unrenewed(&locks, &key);
    let nanosecond = Duration::from_nanos(1);
    for ttl in [
        Duration::ZERO,
        nanosecond,
        MIN_TTL - nanosecond,
        MAX_TTL + nanosecond,
        Duration::MAX,
    ] {
        let lock = lock.clone().with_ttl(ttl);
        for answer in [lock.try_acquire().await, lock.acquire().await] {
            let error = answer.expect_err("a ttl out of bounds was granted");
            assert_matches!(error, LockError::Invalid { .. }, "{error}");
            assert!(!error.is_retryable());
        }
    }
    assert!(client.calls().is_empty(), "{:?}", client.calls());
    let asked = Moment::now();
    let guard = hold(&lock.with_ttl(MAX_TTL)).await;
    assert_lasts(&fixture, &oracle, &key, MAX_TTL, asked).await;
    assert_outlives(&fixture, &oracle, &guard).await;
    if oracle.capabilities().long_grants {
        let note = super::key(&fixture, "note");
        let asked = Moment::now();
        take(&fixture, &oracle, &note, &owner(), 100 * MAX_TTL).await;
        assert_lasts(&fixture, &oracle, &note, 100 * MAX_TTL, asked).await;
    }
}

/// Locks with the shortest ttls expire and leave nothing behind, and their renewals have delays
/// between them.
///
/// Thirty rounds; a thousand with `FENCELOCK_LONG`.
pub async fn the_shortest_ttls_end_and_leave_nothing<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (watched_locks(&fixture).await, fixture.client().await);
    for ttl in [MIN_TTL, MIN_TTL + MILLISECOND, 2 * MIN_TTL] {
        for renewal in [RenewalPolicy::never(), RenewalPolicy::default()] {
            let key = key(&fixture, "k");
            let lock = locks.lock(key.name()).with_ttl(ttl).with_renewal(renewal);
            let start = Moment::now();
            for _ in (0..scaled(5, 170)).take_while(|_| !is_out_of_time(start, BOUND)) {
                report_progress();
                match lock.try_acquire().await {
                    Ok(guard) if renewal == RenewalPolicy::never() => {
                        let found = inspect(&oracle, &key).await;
                        // On a busy machine, the entry may have expired by now.
                        let left = found.and_then(|holder| holder.remaining);
                        let left = left.unwrap_or_default();
                        assert!(
                            left <= ttl + resolution(&fixture),
                            "an entry for {ttl:?} lasts {left:?}"
                        );
                        eventually("the guard ends", async || !guard.is_held()).await;
                        assert_eq!(loss(&guard).await, LossReason::Unconfirmed);
                        guard.leave_to_expire();
                    }
                    Ok(guard) => {
                        let (asked, before) = (Moment::now(), client.calls_of(Op::Renew).len());
                        sleep(3 * ttl).await;
                        let renewals = client.calls_of(Op::Renew).len() - before;
                        let since = asked.elapsed();
                        // The client waits at least a millisecond between two renewals, even if
                        // they fail.
                        let most = since.as_millis() + 3;
                        let is_enough = u128::try_from(renewals).is_ok_and(|number| number <= most);
                        assert!(is_enough, "{renewals} renewals in {since:?}");
                        drop(guard);
                    }
                    Err(error) => assert!(error.is_retryable(), "{error}"),
                }
                eventually("the entry expires", async || is_free(&oracle, &key).await).await;
            }
        }
    }
}

/// A holder that did not run for longer than its ttl sees that it lost its lock. Its late calls do
/// not affect the next holder.
pub async fn a_holder_that_was_frozen_leaves_the_next_one_alone<F: Fixture>(fixture: F) {
    let (oracle, key, next) = (fixture.client().await, key(&fixture, "k"), owner());
    let take_when_free = async || {
        let mut asked = Moment::now();
        eventually("the frozen holder's entry expires", async || {
            asked = Moment::now();
            let answer = attempt(&oracle, &key, &next, HOLD).await;
            matches!(answer, Attempt::Granted(_))
        })
        .await;
        asked
    };
    let asked;
    if is_paused(&fixture) {
        let lock = brief(&locks(&fixture).await, &key).with_renewal(RenewalPolicy::default());
        let guard = hold(&lock).await;
        // In one step, so that nothing runs in between.
        tokio::time::advance(2 * BRIEF).await;
        asked = take_when_free().await;
        assert_guard_is_stale(guard).await;
    } else {
        // The holder has its own runtime, which does not run while the holder is frozen. Another
        // thread may renew locks then, so this one is not renewed.
        let (client, prefix) = (fixture.client().await, fixture.prefix().to_owned());
        let (froze, frozen_now) = oneshot::channel();
        let (resume, resumed) = std::sync::mpsc::channel::<()>();
        let holder = Handle::current().spawn_blocking({
            let key = key.clone();
            move || {
                let runtime = Builder::new_current_thread().enable_all().build();
                let runtime = runtime.expect("a runtime can be started");
                let locks = Locks::new(client).with_prefix(prefix);
                let guard = runtime.block_on(async { hold(&brief(&locks, &key)).await });
                let _ = froze.send(());
                let _ = resumed.recv();
                runtime.block_on(assert_guard_is_stale(guard));
            }
        });
        frozen_now.await.expect("the holder was granted the lock");
        asked = take_when_free().await;
        drop(resume);
        holder.await.expect("the task did not panic");
    }
    assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
    assert_eq!(release(&oracle, &key, &next).await, Ownership::Held);
}

/// Checks the guard of a holder that was frozen while another owner took the lock.
pub(super) async fn assert_guard_is_stale(guard: LockGuard) {
    assert!(
        !guard.is_held(),
        "the guard does not notice that its lock is lost"
    );
    assert_matches!(guard.check(), Err(LockError::Lost { .. }));
    assert!(guard.renew_for(HOLD).await.is_err());
    let found = guard.release().await;
    assert!(found.is_err(), "the release returned {found:?}");
}
