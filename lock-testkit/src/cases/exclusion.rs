//! At most one owner at a time. Tests [`try_acquire`](lock_core::LockBackend::try_acquire).

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use lock_core::{
    Attempt, Holder, LockBackend, LockError, LockKey, Moment, Owner, Ownership, Renew,
};
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use super::{
    ANSWER, BOUND, HOLD, MILLISECOND, affordable, assert_lasts, attempt, beside, eager, hold,
    inspect, is_enough, is_paused, key, labelled, locks, owner, refused, release, renew,
    report_progress, resolution, scaled, skip_if_incomplete, take, unrenewed, watched_locks,
};
use crate::checks::history::History;
use crate::checks::linear::{Answer, Calls, Operation, UNNAMED};
use crate::fixture::Fixture;

/// A held key is immediately reported as busy for another client, and for another owner of the same
/// client.
pub async fn a_held_key_is_busy_for_everybody_else<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = owner();
    take(&fixture, &a, &key, &holder, HOLD).await;
    let asked = Moment::now();
    refused(&b, &key, &owner()).await;
    refused(&a, &key, &owner()).await;
    assert!(asked.elapsed() < BOUND, "an attempt waited for the holder");
    assert_eq!(release(&a, &key, &holder).await, Ownership::Held);
}

/// A rejected attempt does not extend, shorten or take over the entry.
pub async fn a_busy_answer_touches_nothing<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = owner();
    let asked = Moment::now();
    take(&fixture, &a, &key, &holder, HOLD).await;
    sleep(50 * MILLISECOND).await;
    let before = super::remaining(&b, &key).await;
    for ttl in [MILLISECOND * 10, HOLD, 2 * HOLD] {
        assert_matches!(attempt(&b, &key, &owner(), ttl).await, Attempt::Busy(_));
    }
    assert!(
        super::remaining(&b, &key).await <= before,
        "a rejected attempt extended the entry"
    );
    assert_lasts(&fixture, &a, &key, HOLD, asked).await;
    assert_eq!(release(&a, &key, &holder).await, Ownership::Held);
}

/// Of sixteen concurrent attempts for one key, exactly one is granted. Sixteen attempts for
/// different keys are all granted.
pub async fn of_many_concurrent_attempts_one_is_granted<F: Fixture>(fixture: F) {
    let mut clients = Vec::new();
    for _ in 0..16 {
        clients.push(Arc::new(fixture.client().await));
    }
    for round in 0..24 {
        report_progress();
        let (one, alone) = (key(&fixture, "k"), round % 6 == 5);
        let mut attempts = JoinSet::new();
        for client in &clients {
            let key = if alone {
                key(&fixture, "k")
            } else {
                one.clone()
            };
            let client = Arc::clone(client);
            attempts.spawn(async move { attempt(&*client, &key, &owner(), HOLD).await });
        }
        let granted = attempts.join_all().await;
        let granted = granted
            .iter()
            .filter(|answer| matches!(answer, Attempt::Granted(_)))
            .count();
        let free = if alone { 16 } else { 1 };
        assert_eq!(granted, free, "of 16 concurrent attempts for {free} keys");
    }
}

/// Sixteen tasks take and release one key, and never hold it at the same time.
pub async fn two_holds_never_overlap<F: Fixture>(fixture: F) {
    let (key, inside) = (key(&fixture, "k"), Arc::new(AtomicUsize::new(0)));
    let (of_each, mut tasks) = (affordable(&fixture, 8), JoinSet::new());
    for task in 0..16 {
        let (client, key, inside) = (fixture.client().await, key.clone(), Arc::clone(&inside));
        tasks.spawn(async move {
            let mut sections = 0;
            while sections < of_each {
                let owner = owner();
                if let Attempt::Granted(_) = attempt(&client, &key, &owner, HOLD).await {
                    assert_eq!(
                        inside.fetch_add(1, Ordering::SeqCst),
                        0,
                        "two holds at a time"
                    );
                    sleep(MILLISECOND).await;
                    inside.fetch_sub(1, Ordering::SeqCst);
                    assert_eq!(release(&client, &key, &owner).await, Ownership::Held);
                    sections += 1;
                    report_progress();
                }
                sleep(MILLISECOND * (1 + task % 3)).await;
            }
        });
    }
    tasks.join_all().await;
}

/// A held lock is busy for others, and the error names the holder and the remaining time. The
/// holder keeps the lock.
pub async fn a_held_lock_is_busy_and_says_who_holds_it<F: Fixture>(fixture: F) {
    let a = locks(&fixture).await.with_label("a");
    let b = locks(&fixture).await;
    let key = key(&fixture, "k");
    let guard = hold(&unrenewed(&a, &key)).await;
    for other in [&a, &b] {
        let error = unrenewed(other, &key).try_acquire().await;
        let error = error.expect_err("a held lock was granted");
        let LockError::Busy {
            key: told, holder, ..
        } = &error
        else {
            panic!("expected a busy error, got: {error}");
        };
        assert_eq!((told, holder.label.as_deref()), (&key, Some("a")));
        let left = holder.remaining.expect("an entry has an expiry");
        assert!(
            !left.is_zero() && left <= HOLD + resolution(&fixture),
            "{left:?}"
        );
        assert!(error.is_retryable());
    }
    assert!(guard.is_held());
    guard.release().await.expect("the release succeeds");
}

/// A holder that asks for its lock again finds it busy: through the same lock, a clone, another
/// lock, and other `Locks` of the same client.
pub async fn a_lock_is_not_reentrant<F: Fixture>(fixture: F) {
    let ((client, locks), key) = (watched_locks(&fixture).await, key(&fixture, "k"));
    let lock = unrenewed(&locks, &key);
    let guard = hold(&lock).await;
    let others = [locks.clone(), beside(&fixture, &client)].map(|locks| unrenewed(&locks, &key));
    for again in [&lock, &lock.clone()].into_iter().chain(&others) {
        let error = again.try_acquire().await.expect_err("taken twice");
        assert_matches!(error, LockError::Busy { .. }, "{error}");
    }
    guard.release().await.expect("the release succeeds");
    drop(hold(&lock).await);
}

/// Sixteen tasks at four clients take three locks in turn. No two holds overlap, and a counter that
/// each holder reads and writes loses no update.
///
/// Outside strict mode, the case ends after forty seconds, checks the holds so far and is reported
/// as skipped.
pub async fn holds_of_many_tasks_do_not_overlap<F: Fixture>(fixture: F) {
    let rounds = affordable(&fixture, scaled(24, 500));
    let history = if is_paused(&fixture) {
        History::in_paused_time()
    } else {
        History::new()
    };
    let counters: Arc<Vec<_>> = Arc::new(
        ["a", "b", "c"]
            .map(|name| (key(&fixture, name), AtomicUsize::new(0)))
            .into(),
    );
    let (start, mut tasks) = (Moment::now(), JoinSet::new());
    for client in 0..4 {
        let locks = locks(&fixture).await.with_retry(eager().wait_forever());
        let locks = locks.with_op_timeout(ANSWER);
        for task in 0..4 {
            let (locks, history) = (locks.clone(), history.clone());
            let counters = Arc::clone(&counters);
            tasks.spawn(async move {
                let mut releases = Vec::new();
                for round in (0..rounds).take_while(|_| !is_enough(start)) {
                    report_progress();
                    let (key, counter) = &counters[(task + round) % counters.len()];
                    let worker = format!("client {client}, task {task}, round {round}");
                    let attempt = history.attempt(key.as_str(), worker);
                    let guard = locks.lock(key.name()).acquire().await;
                    let guard = guard.expect("the lock is free again and again");
                    let hold = attempt.granted(&guard);
                    let seen = counter.load(Ordering::SeqCst);
                    if (client + round) % 3 == 0 {
                        yield_now().await;
                    } else {
                        sleep(MILLISECOND).await;
                    }
                    counter.store(seen + 1, Ordering::SeqCst);
                    hold.released();
                    if round % 4 == 0 {
                        drop(guard);
                    } else {
                        releases.push(guard.release().await);
                    }
                }
                releases
            });
        }
    }
    let releases = tasks.join_all().await;
    // Overlaps come first, because they explain the other failures.
    history.assert_sound();
    let counted: usize = counters
        .iter()
        .map(|(_, counter)| counter.load(Ordering::SeqCst))
        .sum();
    let holds = history.holds().len();
    assert_eq!(counted, holds, "the counter lost updates");
    assert!(
        holds == 16 * rounds || is_enough(start) && holds > 16,
        "{holds} holds"
    );
    for released in releases.into_iter().flatten() {
        released.expect("the release succeeds");
    }
    skip_if_incomplete(holds, 16 * rounds);
}

/// The responses to up to five concurrent clients of one key are linearizable.
///
/// The case searches for an order of the calls that explains all responses. Tests of this crate
/// compare its verdicts with those of stateright's tester.
pub async fn small_histories_are_linearizable<F: Fixture>(fixture: F) {
    let (fixture, mut clients) = (Arc::new(fixture), Vec::new());
    for _ in 0..5 {
        clients.push(Arc::new(fixture.client().await));
    }
    for round in 0..affordable(&*fixture, 24) {
        report_progress();
        let (key, calls) = (key(&*fixture, "k"), Arc::new(Calls::default()));
        let mut tasks = JoinSet::new();
        for (me, client) in clients.iter().enumerate().take(2 + round % 4) {
            let (client, key, calls) = (Arc::clone(client), key.clone(), Arc::clone(&calls));
            let fixture = Arc::clone(&fixture);
            // The calls are the same in every run. Only their order varies.
            let seed = u64::try_from(8 * round + me).expect("a small number");
            let mut random = fastrand::Rng::with_seed(seed);
            tasks.spawn(async move {
                let owner = labelled(&me.to_string());
                for _ in 0..8 {
                    let operation = match random.u8(..6) {
                        0 | 1 => Operation::Acquire,
                        2 | 3 => Operation::Release,
                        4 => Operation::Renew,
                        _ => Operation::Inspect,
                    };
                    calls
                        .record(
                            me,
                            operation,
                            ask(&*fixture, &*client, &key, &owner, operation),
                        )
                        .await;
                    if random.bool() {
                        yield_now().await;
                    }
                }
            });
        }
        tasks.join_all().await;
        assert!(
            calls.are_linearizable(),
            "the responses are not linearizable: {calls:#?}"
        );
    }
}

async fn ask<F: Fixture>(
    fixture: &F,
    client: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
    operation: Operation,
) -> Answer {
    // A label that is not a number never matches a client. (Another case tests that a busy response
    // names the holder.)
    let number = |holder: Holder| match holder.label {
        None => UNNAMED,
        Some(label) => label.parse().unwrap_or(UNNAMED - 1),
    };
    match operation {
        Operation::Acquire => match attempt(client, key, owner, HOLD).await {
            Attempt::Granted(_) => Answer::Granted,
            Attempt::Busy(busy) => Answer::Busy(Some(number(busy.holder))),
        },
        Operation::Renew => {
            Answer::Found(renew(fixture, client, key, owner, HOLD, Renew::AtLeast).await)
        }
        Operation::Release => Answer::Found(release(client, key, owner).await),
        Operation::Inspect => Answer::Held(inspect(client, key).await.map(number)),
    }
}
