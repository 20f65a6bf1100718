//! A renewal extends an entry that is held, and does nothing else. Tests
//! [`renew`](lock_core::LockBackend::renew).

use std::assert_matches;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use lock_core::backend::ReclaimRequest;
use lock_core::{
    Attempt, BackendError, FencingToken, LockBackend, LockError, LockKey, LossReason, MAX_TTL,
    Moment, Owner, Ownership, Renew, RenewRequest, RenewalPolicy,
};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::yield_now;
use tokio::time::sleep;

use super::{
    HOLD, LEASE, MILLISECOND, SECOND, affordable, assert_lasts, assert_outlives, attempt,
    eventually, evict, hold, is_free, is_paused, key, locks, loss, obstruct, owner, refused,
    release, remaining, renew, renewed, resolution, scaled, take, take_and_let_end, unrenewed,
    watched_locks, with_all,
};
use crate::doubles::faulty::{Effect, Op};
use crate::fixture::Fixture;
use crate::skip::not_applicable;
use crate::stall;

const BOTH: [Renew; 2] = [Renew::AtLeast, Renew::Exactly];

/// After a renewal, the entry lasts for the ttl, counted from the renewal.
pub async fn a_renewal_prolongs<F: Fixture>(fixture: F) {
    let (client, key, owner) = (fixture.client().await, key(&fixture, "k"), owner());
    take(&fixture, &client, &key, &owner, HOLD).await;
    for how in BOTH {
        sleep(50 * MILLISECOND).await;
        let asked = Moment::now();
        assert_eq!(
            renew(&fixture, &client, &key, &owner, HOLD, how).await,
            Ownership::Held
        );
        assert_lasts(&fixture, &client, &key, HOLD, asked).await;
    }
}

/// A renewal may be for longer than the grant, and than any grant: a lock can be kept for months
/// after its work is done.
pub async fn a_renewal_may_be_for_longer_than_the_grant<F: Fixture>(fixture: F) {
    let (client, key, owner) = (fixture.client().await, key(&fixture, "k"), owner());
    take(&fixture, &client, &key, &owner, HOLD).await;
    for (how, ttl) in [(Renew::AtLeast, 2 * HOLD), (Renew::Exactly, 100 * MAX_TTL)] {
        let asked = Moment::now();
        assert_eq!(
            renew(&fixture, &client, &key, &owner, ttl, how).await,
            Ownership::Held
        );
        assert_lasts(&fixture, &client, &key, ttl, asked).await;
    }
}

/// A renewal by another owner changes nothing.
pub async fn a_stranger_cannot_renew<F: Fixture>(fixture: F) {
    let (client, key, holder) = (fixture.client().await, key(&fixture, "k"), owner());
    take(&fixture, &client, &key, &holder, HOLD).await;
    sleep(50 * MILLISECOND).await;
    let before = super::remaining(&client, &key).await;
    for how in BOTH {
        assert_eq!(
            renew(&fixture, &client, &key, &owner(), 2 * HOLD, how).await,
            Ownership::Taken
        );
    }
    assert!(
        super::remaining(&client, &key).await <= before,
        "another owner extended the entry"
    );
    assert_eq!(release(&client, &key, &holder).await, Ownership::Held);
}

/// A renewal does not recreate an entry that expired.
pub async fn renewing_after_the_end_does_not_resurrect<F: Fixture>(fixture: F) {
    let (client, key, owner) = (fixture.client().await, key(&fixture, "k"), owner());
    take_and_let_end(&fixture, &client, &key, &owner).await;
    assert_stays_away(&fixture, &client, &key, &owner).await;
    assert_stays_away(&fixture, &client, &key, &super::owner()).await;
}

/// A renewal does not recreate an entry that was released, because the release may overtake it.
pub async fn renewing_after_a_release_does_not_resurrect<F: Fixture>(fixture: F) {
    let (client, key, owner) = (fixture.client().await, key(&fixture, "k"), owner());
    take(&fixture, &client, &key, &owner, HOLD).await;
    assert_eq!(release(&client, &key, &owner).await, Ownership::Held);
    assert_stays_away(&fixture, &client, &key, &owner).await;
}

/// Only a restart or a failover lets a holder reclaim its entry. A store without
/// [`Capabilities::reclaim`](lock_core::Capabilities::reclaim) always refuses.
pub async fn reclaiming_without_a_recovery_does_not_resurrect<F: Fixture>(fixture: F) {
    let client = fixture.client().await;
    let key = key(&fixture, "k");
    let owner = owner();
    let grant = take(&fixture, &client, &key, &owner, HOLD).await;
    let token = grant
        .fencing
        .map_or(FencingToken::new(1), |tokens| tokens.last());
    let confirmed = Moment::now();
    assert_eq!(release(&client, &key, &owner).await, Ownership::Held);
    for only_asks in [true, false] {
        let mut request =
            ReclaimRequest::new(&key, &owner, token, confirmed, confirmed.after(HOLD));
        request.only_asks = only_asks;
        let result = client.reclaim(request).await;
        assert!(
            !matches!(result, Ok(Ownership::Held)),
            "{key} was reclaimed without a recovery"
        );
        assert!(is_free(&client, &key).await, "a reclaim recreated {key}");
    }
}

/// A renewal does not recreate an entry that was deleted.
pub async fn renewing_after_an_eviction_does_not_resurrect<F: Fixture>(fixture: F) {
    let (client, key, owner) = (fixture.client().await, key(&fixture, "k"), owner());
    take(&fixture, &client, &key, &owner, HOLD).await;
    evict(&fixture, &key).await;
    assert_stays_away(&fixture, &client, &key, &owner).await;
}

/// A late renewal changes neither the owner nor the expiry time of the next holder's entry.
pub async fn renewing_after_a_takeover_leaves_the_new_holder_alone<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let (late, next) = (owner(), owner());
    take_and_let_end(&fixture, &a, &key, &late).await;
    let asked = Moment::now();
    take(&fixture, &b, &key, &next, HOLD).await;
    for (how, ttl) in [(Renew::AtLeast, 2 * HOLD), (Renew::Exactly, HOLD / 2)] {
        assert_eq!(
            renew(&fixture, &a, &key, &late, ttl, how).await,
            Ownership::Taken
        );
        assert_lasts(&fixture, &b, &key, HOLD, asked).await;
    }
    assert_eq!(release(&b, &key, &next).await, Ownership::Held);
}

/// A renewal with `AtLeast` that is late, or asks for less, does not shorten the entry.
pub async fn a_renewal_with_at_least_never_shortens_an_entry<F: Fixture>(fixture: F) {
    let (client, key, owner) = (fixture.client().await, key(&fixture, "k"), owner());
    let asked = Moment::now();
    take(&fixture, &client, &key, &owner, HOLD).await;
    for ttl in [HOLD / 2, 10 * MILLISECOND] {
        assert_eq!(
            renew(&fixture, &client, &key, &owner, ttl, Renew::AtLeast).await,
            Ownership::Held
        );
        assert_lasts(&fixture, &client, &key, HOLD, asked).await;
    }
}

/// A renewal with `Exactly` sets the expiry time of the entry, earlier or later.
pub async fn a_renewal_with_exactly_can_shorten_an_entry<F: Fixture>(fixture: F) {
    let (client, key, owner) = (fixture.client().await, key(&fixture, "k"), owner());
    take(&fixture, &client, &key, &owner, HOLD).await;
    for ttl in [HOLD / 2, 2 * HOLD] {
        let asked = Moment::now();
        assert_eq!(
            renew(&fixture, &client, &key, &owner, ttl, Renew::Exactly).await,
            Ownership::Held
        );
        assert_lasts(&fixture, &client, &key, ttl, asked).await;
    }
}

/// A thousand renewals in one call get their results in order, for keys that are held, free and
/// taken.
///
/// A key may be in the batch for its owner and for an earlier one. An empty batch gets no results.
pub async fn a_thousand_renewals_are_answered_in_order<F: Fixture>(fixture: F) {
    // Some stores take a while to grant a thousand keys.
    const TTL: Duration = Duration::from_secs(300);
    let (client, me, other) = (fixture.client().await, owner(), owner());
    assert!(client.renew(&[]).await.is_empty());
    let (mut keys, mut held) = (Vec::new(), Vec::new());
    for n in 0..affordable(&fixture, 1000) {
        let key = key(&fixture, "k");
        // The pattern is irregular, so that results in the wrong place differ.
        let expected = match n * n % 7 {
            0 | 1 => Ownership::Held,
            2 => Ownership::Taken,
            _ => Ownership::Absent,
        };
        let holder = match expected {
            Ownership::Held => Some(&me),
            Ownership::Taken => Some(&other),
            Ownership::Absent => None,
        };
        held.extend(holder.map(|holder| (key.clone(), holder.clone())));
        keys.push((key, expected));
    }
    with_all(&held, |(key, holder)| {
        take(&fixture, &client, key, holder, TTL)
    })
    .await;
    sleep(50 * MILLISECOND).await;
    let asked = Moment::now();
    let lost = owner();
    let (mut batch, mut all) = (Vec::new(), Vec::new());
    for (n, (key, expected)) in keys.iter().enumerate() {
        batch.push(RenewRequest::new(key, &me, TTL, Renew::AtLeast));
        all.push((key, *expected));
        if n % 5 == 0 && *expected == Ownership::Held {
            batch.push(RenewRequest::new(key, &lost, 2 * TTL, Renew::AtLeast));
            all.push((key, Ownership::Taken));
        }
    }
    let answers = client.renew(&batch).await;
    assert_eq!(answers.len(), all.len(), "a response is missing");
    for (n, ((key, expected), answer)) in all.into_iter().zip(answers).enumerate() {
        assert_eq!(
            answer.expect("a renewal gets a response"),
            expected,
            "the response to renewal {n} for {key} (the batch may contain the key twice)"
        );
    }
    keys.retain(|(_, expected)| *expected == Ownership::Held);
    with_all(&keys, |(key, _)| {
        assert_lasts(&fixture, &client, key, TTL, asked)
    })
    .await;
}

/// One key in a batch that holds something else gets an error of its own, and the others are
/// renewed.
pub async fn one_key_that_fails_does_not_keep_the_others_from_being_renewed<F: Fixture>(
    fixture: F,
) {
    let (client, me) = (fixture.client().await, owner());
    let (first, odd, last) = (key(&fixture, "1"), key(&fixture, "2"), key(&fixture, "3"));
    obstruct(&fixture, &odd).await;
    take(&fixture, &client, &first, &me, HOLD).await;
    take(&fixture, &client, &last, &me, HOLD).await;
    let renewal = |key| RenewRequest::new(key, &me, HOLD, Renew::AtLeast);
    let answers = client
        .renew(&[renewal(&first), renewal(&odd), renewal(&last)])
        .await;
    assert_matches!(
        answers[..],
        [Ok(Ownership::Held), Err(_), Ok(Ownership::Held)],
        "{answers:?}"
    );
    refused(&client, &last, &owner()).await;
}

/// A renewed guard keeps its lock for longer than its ttl, and is renewed no more often than
/// configured.
pub async fn a_held_lock_is_renewed_for_as_long_as_it_is_held<F: Fixture>(fixture: F) {
    // Real time is expensive. There, it is enough that the expiry time of the entry moves.
    if is_paused(&fixture) {
        // The shortest ttl that a client with this latency to the store can renew.
        let ttl = (LEASE / 100).max(8 * highest_latency(&fixture).await);
        assert_kept(&fixture, ttl, 3, LEASE.min(10 * ttl)).await;
        assert_kept(&fixture, LEASE, 100, 9 * LEASE).await;
    } else {
        // Without renewals, less time would remain by then, at any resolution of the store.
        assert_kept(&fixture, LEASE, 100, SECOND + 2 * resolution(&fixture)).await;
    }
}

/// The longest of a new client's first reads. A single read can be much faster than the others.
async fn highest_latency<F: Fixture>(fixture: &F) -> Duration {
    let mut asked = Moment::now();
    let client = fixture.client().await;
    let key = key(fixture, "k");
    let mut highest = Duration::ZERO;
    for _ in 0..20 {
        assert!(is_free(&client, &key).await);
        highest = highest.max(asked.elapsed());
        asked = Moment::now();
    }
    highest
}

async fn assert_kept<F: Fixture>(fixture: &F, ttl: Duration, often: u32, long: Duration) {
    let ((client, locks), oracle) = (watched_locks(fixture).await, fixture.client().await);
    let key = key(fixture, "k");
    let lock = locks.lock(key.name()).with_ttl(ttl);
    let lock = lock.with_op_timeout(ttl / 2);
    // Renewals may begin before this task continues.
    let start = Moment::now();
    let guard = hold(&lock.with_renewal(RenewalPolicy::per_ttl(often))).await;
    let asked = Moment::now();
    while asked.elapsed() < long {
        refused(&oracle, &key, &owner()).await;
        assert!(guard.is_held(), "{:?}", guard.check());
        assert_outlives(fixture, &oracle, &guard).await;
        sleep(20 * MILLISECOND).await;
    }
    let interval = ttl / often;
    let fresh = ttl - (interval / 2).max(ttl / 20);
    eventually("the lock is renewed", async || {
        remaining(&oracle, &key).await + resolution(fixture) > fresh
            && guard.remaining() > fresh - ttl / 20
    })
    .await;
    let (renewals, since) = (client.calls_of(Op::Renew).len(), start.elapsed());
    let renewals = u32::try_from(renewals).expect("a small number");
    // Each renewal may come a little early.
    let least = interval * 7 / 8;
    assert!(
        renewals * least <= since + 3 * least,
        "{renewals} renewals in {since:?}"
    );
    guard.release().await.expect("the release succeeds");
    assert!(is_free(&oracle, &key).await);
}

/// If the response to a renewal is lost, the renewal is retried. The lock is kept, and the entry
/// lasts no longer than asked.
pub async fn a_renewal_whose_answer_is_lost_is_repeated<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key) = (fixture.client().await, key(&fixture, "k"));
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    for _ in 0..3 {
        let lost = BackendError::unknown("the response was lost");
        client.on(Op::Renew).next(Effect::LoseReply(lost));
    }
    let done = client.calls_of(Op::Renew).len() + 8;
    eventually("the lock is renewed", async || {
        assert_outlives(&fixture, &oracle, &guard).await;
        let left = remaining(&oracle, &key).await;
        assert!(
            left <= LEASE + resolution(&fixture),
            "the entry lasts {left:?}"
        );
        client.calls_of(Op::Renew).len() >= done
    })
    .await;
    assert!(guard.is_held(), "{:?}", guard.check());
    guard.release().await.expect("the release succeeds");
}

/// A guard can be extended and shortened, and its lock is never free in between.
///
/// Only a client that may resend requests cannot extend a guard that it has shortened.
pub async fn a_guard_is_prolonged_and_shortened_and_never_free<F: Fixture>(fixture: F) {
    let locks = locks(&fixture).await;
    let oracle = fixture.client().await;
    let key = key(&fixture, "k");
    let guard = hold(&unrenewed(&locks, &key)).await;
    let is_over = AtomicBool::new(false);
    let try_to_get_it = async {
        while !is_over.load(Ordering::Relaxed) {
            refused(&oracle, &key, &owner()).await;
            yield_now().await;
        }
    };
    let change = async {
        for (add, ttl) in [
            (true, HOLD / 2),
            (false, 3 * HOLD),
            (true, HOLD),
            (false, HOLD / 3),
            (true, HOLD),
        ] {
            let (asked, before) = (Moment::now(), guard.remaining());
            let (changed, least, most) = if add {
                let sum = before + ttl;
                (guard.extend(ttl).await, sum, sum + HOLD / 10)
            } else {
                (guard.renew_for(ttl).await, ttl, ttl)
            };
            if before <= HOLD / 3 && oracle.capabilities().resends {
                let is_refused = matches!(changed, Err(LockError::Unsupported { .. }));
                assert!(is_refused && guard.is_held(), "{changed:?}");
                continue;
            }
            changed.expect("a lock that is held is extended");
            let left = remaining(&oracle, &key).await;
            let passed = asked.elapsed();
            assert!(
                left <= most + resolution(&fixture)
                    && left + passed + resolution(&fixture) >= least,
                "{left:?} left after {passed:?}, of {least:?} to {most:?}"
            );
            assert_outlives(&fixture, &oracle, &guard).await;
            let believed = guard.remaining();
            assert!(
                believed + asked.elapsed() + HOLD / 10 >= least,
                "{believed:?}"
            );
        }
        is_over.store(true, Ordering::Relaxed);
    };
    tokio::join!(try_to_get_it, change);
    guard.release().await.expect("the release succeeds");
}

/// Extending a guard while a late renewal arrives keeps the longer time, whichever comes first.
pub async fn extending_beside_renewals_keeps_the_longer_time<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key) = (fixture.client().await, key(&fixture, "k"));
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    let (asked, before) = (Moment::now(), guard.remaining());
    let add = LEASE / 2;
    for late_first in [false, true, false, true, false] {
        client.on(Op::Renew).next(Effect::Copy);
        let late = client.next_call().await;
        // An extension waits for the renewal in progress, so let that finish first.
        sleep(5 * MILLISECOND).await;
        let extended = if late_first {
            tokio::join!(biased; late.apply(), guard.extend(add)).1
        } else {
            let late = async {
                // The extension is sent by a task, which must run first.
                tokio::task::yield_now().await;
                late.apply().await
            };
            tokio::join!(biased; guard.extend(add), late).0
        };
        extended.expect("the lock is held");
        assert_outlives(&fixture, &oracle, &guard).await;
    }
    let renewals = client.calls_of(Op::Renew).len() + 3;
    eventually("the lock is renewed", async || {
        client.calls_of(Op::Renew).len() >= renewals
    })
    .await;
    assert_outlives(&fixture, &oracle, &guard).await;
    let left = guard.remaining() + asked.elapsed() + LEASE / 10;
    assert!(left >= before + 5 * add, "{guard:?}");
    guard.release().await.expect("the release succeeds");
}

/// Extending a guard that lost its lock reports the reason. It neither recreates the entry nor
/// takes the next holder's.
pub async fn extending_a_lost_lock_reports_the_loss<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    for is_taken in [false, true] {
        for by_extend in [false, true] {
            let (key, next) = (key(&fixture, "k"), owner());
            let guard = hold(&unrenewed(&locks, &key)).await;
            evict(&fixture, &key).await;
            let asked = Moment::now();
            let expected = if is_taken {
                take(&fixture, &oracle, &key, &next, HOLD).await;
                LossReason::Taken
            } else {
                LossReason::Absent
            };
            let answer = if by_extend {
                guard.extend(HOLD).await
            } else {
                guard.renew_for(HOLD / 2).await
            };
            let error = answer.expect_err("a lost lock was extended");
            assert_matches!(&error, LockError::Lost { reason, .. } if *reason == expected);
            assert!(!guard.is_held() && loss(&guard).await == expected);
            if is_taken {
                assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
                assert_eq!(release(&oracle, &key, &next).await, Ownership::Held);
            }
            assert!(is_free(&oracle, &key).await, "{key} was recreated");
        }
    }
}

/// A lock stays held while its holder computes for three ttls, without an `.await` on any thread of
/// its runtime.
///
/// This is tested if the client declares [`Capabilities::any_runtime`], and always in real time.
///
/// [`Capabilities::any_runtime`]: lock_core::Capabilities::any_runtime
pub async fn a_lock_stays_held_while_its_holder_computes<F: Fixture>(fixture: F) {
    if !fixture.client().await.capabilities().any_runtime {
        return not_applicable("the store does not declare `any_runtime`");
    }
    let fixture = Arc::new(fixture);
    let workers = scaled(&[0, 2][..], &[0, 1, 2, 4]).iter();
    let holders = workers.map(|workers| {
        let fixture = Arc::clone(&fixture);
        let key = key(&*fixture, "k");
        Handle::current().spawn_blocking(move || is_kept_while_computing(&*fixture, &key, *workers))
    });
    let mut stalls_of_losses = Vec::new();
    for holder in holders.collect::<Vec<_>>() {
        let (is_kept, stall) = holder.await.expect("the lock stays held");
        stalls_of_losses.extend((!is_kept).then_some(stall));
    }
    // If the machine stops for as long as the ttl, the lock is rightly lost.
    if let Some(stall) = stalls_of_losses.into_iter().min() {
        stall::fail_unless_stalled(stall, SECOND, "a lock was lost while its holder computed");
    }
}

/// A runtime in real time with this many worker threads, or with one thread if there are none.
fn runtime(workers: usize) -> Runtime {
    let mut builder = if workers == 0 {
        Builder::new_current_thread()
    } else {
        Builder::new_multi_thread()
    };
    let builder = builder.worker_threads(workers.max(1)).enable_all();
    builder.build().expect("a runtime can be started")
}

/// Returns whether `key` stays held, and the longest time in which another client had no response.
fn is_kept_while_computing<F: Fixture>(
    fixture: &F,
    key: &LockKey,
    workers: usize,
) -> (bool, Duration) {
    /// Long enough to connect from another thread of a busy machine.
    const TTL: Duration = Duration::from_secs(4);
    thread::scope(|scope| {
        let (computes, computing) = mpsc::channel();
        // Dropped at the end, also by a panic.
        let (watches, watched) = mpsc::channel::<()>();
        let holder = scope.spawn(move || {
            runtime(workers).block_on(async {
                let lock = unrenewed(&locks(fixture).await, key).with_ttl(TTL);
                let lock = lock.with_renewal(RenewalPolicy::per_ttl(10));
                let guard = hold(&lock.with_op_timeout(TTL * 4 / 5)).await;
                let (blocker, blocked) = (Arc::new(Mutex::new(())), Arc::new(AtomicUsize::new(0)));
                {
                    let _blocks = blocker.lock();
                    while blocked.load(Ordering::SeqCst) < workers {
                        let (blocker, blocked) = (Arc::clone(&blocker), Arc::clone(&blocked));
                        Handle::current().spawn(async move {
                            blocked.fetch_add(1, Ordering::SeqCst);
                            drop(blocker.lock());
                        });
                        thread::sleep(MILLISECOND);
                    }
                    let _ = computes.send(());
                    let _ = watched.recv();
                }
                let is_held = guard.is_held();
                (is_held, guard.release().await.is_ok())
            })
        });
        let (mut is_busy, mut slowest) = (true, Duration::ZERO);
        runtime(0).block_on(async {
            let oracle = fixture.client().await;
            computing.recv().expect("the lock is granted");
            let (start, mut asked) = (Moment::now(), Moment::now());
            while is_busy && start.elapsed() < 3 * TTL {
                let answer = attempt(&oracle, key, &owner(), HOLD).await;
                is_busy = matches!(answer, Attempt::Busy(_));
                sleep(50 * MILLISECOND).await;
                slowest = asked.elapsed().max(slowest);
                asked = Moment::now();
            }
        });
        drop(watches);
        let holder = holder.join();
        let (is_held, is_released) = holder.unwrap_or_else(|panic| resume_unwind(panic));
        assert!(is_busy || !is_held, "{key} has two holders");
        (is_busy && is_held && is_released, slowest)
    })
}

/// Checks that renewals do not recreate the entry of `key`.
async fn assert_stays_away<F: Fixture>(
    fixture: &F,
    client: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
) {
    for how in BOTH {
        assert_eq!(
            renew(fixture, client, key, owner, HOLD, how).await,
            Ownership::Absent
        );
        assert!(is_free(client, key).await, "a renewal recreated {key}");
    }
}
