//! Capabilities, repeated and dropped calls, inspection, shutdown, and the tasks that are left
//! behind.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, LockBackend, LockError, Locks, LossReason, MAX_LABEL_BYTES, Moment,
    Ownership, Renew, RenewRequest,
};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{
    ANSWER, BOUND, HOLD, MILLISECOND, SECOND, SHORT, Stopwatch, TERM, affordable, assert_lasts,
    attempt, comes_free, eventually, evict, hold, hook, is_enough, is_free, is_paused, key,
    labelled, locks, loss, owner, refused, release, remaining, renew, renewed, report_progress,
    resolution, skip_if_incomplete, sweep, take, take_and_let_end, unrenewed, with_all,
};
use crate::checks::leak::LeakCheck;
use crate::fixture::Fixture;
use crate::gap::{Declaration, Gap};

/// A copy of a granted attempt gets the same grant, and does not shorten an entry that was extended
/// since.
///
/// A copy asks for as many fencing tokens as the first, perhaps for none, so a store need not
/// remember how many it gave. A copy that arrives after the entry expired is a new attempt.
pub async fn a_repeated_attempt_answers_the_same_grant_and_touches_nothing<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let owner = owner();
    let asked = Moment::now();
    let request = |ttl| AcquireRequest::new(&key, &owner, ttl).with_tokens(5);
    let grant = a.try_acquire(request(HOLD)).await;
    let grant = grant.expect("an attempt gets a response");
    assert_matches!(grant, Attempt::Granted(_));
    let copy = b.try_acquire(request(HOLD * 4 / 5)).await;
    assert_eq!(copy.expect("an attempt gets a response"), grant);
    assert_lasts(&fixture, &a, &key, HOLD, asked).await;
    assert_eq!(
        renew(&fixture, &a, &key, &owner, HOLD, Renew::Exactly).await,
        Ownership::Held
    );
    sleep(50 * MILLISECOND).await;
    let before = remaining(&a, &key).await;
    let copy = b.try_acquire(request(2 * HOLD)).await;
    assert_eq!(copy.expect("an attempt gets a response"), grant);
    assert!(
        remaining(&a, &key).await <= before,
        "a copy of the request extended the entry"
    );
    assert_eq!(release(&a, &key, &owner).await, Ownership::Held);

    let ended = take_and_let_end(&fixture, &a, &key, &owner).await;
    let asked = Moment::now();
    let grant = take(&fixture, &b, &key, &owner, HOLD).await;
    assert_lasts(&fixture, &b, &key, HOLD, asked).await;
    if let (Some(ended), Some(new)) = (ended.fencing, grant.fencing) {
        assert!(new.first() > ended.last(), "{new:?} after {ended:?}");
    }
    assert_eq!(release(&a, &key, &owner).await, Ownership::Held);

    let other = super::owner();
    for client in [&a, &b, &a] {
        let request = AcquireRequest::new(&key, &other, HOLD).without_tokens();
        let granted = client.try_acquire(request.without_waiting()).await;
        assert_matches!(granted, Ok(Attempt::Granted(_)));
    }
    assert_eq!(release(&a, &key, &other).await, Ownership::Held);
}

/// A busy response has the holder's label, however long, the remaining time, and an upper bound of
/// the fencing token.
pub async fn a_busy_answer_names_the_holder<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    let longest = "x".repeat(MAX_LABEL_BYTES);
    let labels = [
        None,
        Some("web-1"),
        Some("a:b 🔒 \"x\""),
        Some(longest.as_str()),
    ];
    for label in labels {
        let (key, asked) = (key(&fixture, "k"), Moment::now());
        let holder = label.map_or_else(owner, labelled);
        let grant = take(&fixture, &a, &key, &holder, HOLD).await;
        let granted = Moment::now();
        // Wait, so that the remaining time differs from the ttl.
        sleep(50 * MILLISECOND + 2 * resolution(&fixture)).await;
        // A client that estimates the store's clock adds its allowance for drift to the rounding.
        let most = (HOLD + resolution(&fixture) * 5 / 4).saturating_sub(granted.elapsed());
        let busy = refused(&b, &key, &owner()).await;
        assert_eq!(busy.holder.label.as_deref(), label);
        let left = busy.holder.remaining.expect("an entry has an expiry");
        let least = HOLD.saturating_sub(asked.elapsed() + resolution(&fixture));
        assert!(
            least <= left && left <= most,
            "busy reported {left:?}, but {least:?} to {most:?} remain"
        );
        if let (Some(told), Some(given)) = (busy.holder.fencing, grant.fencing) {
            assert!(
                told >= given.first(),
                "the holder's token is {given:?}, but {told} was reported"
            );
        }
        assert_eq!(release(&b, &key, &holder).await, Ownership::Held);
    }
}

/// An inspection returns the same holder as a busy response, or nothing for a free key, and changes
/// nothing.
pub async fn an_inspection_returns_the_holder_and_changes_nothing<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = labelled("me");
    assert!(is_free(&b, &key).await);
    let asked = Moment::now();
    take(&fixture, &a, &key, &holder, HOLD).await;
    for _ in 0..3 {
        let found = b
            .inspect(&key)
            .await
            .expect("an inspection gets a response")
            .expect("the lock is held");
        assert_eq!(found.label.as_deref(), Some("me"));
    }
    assert_lasts(&fixture, &b, &key, HOLD, asked).await;
    assert_eq!(release(&a, &key, &holder).await, Ownership::Held);
    assert!(is_free(&b, &key).await);
}

/// Capabilities are the same for every client and every time, and there are wake-ups exactly if
/// they are declared.
pub async fn capabilities_never_change_and_match_the_behaviour<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let owner = owner();
    let declared = a.capabilities();
    let grant = take(&fixture, &a, &key, &owner, HOLD).await;
    assert_eq!(grant.fencing.is_some(), declared.fencing, "fencing");
    assert_eq!((a.capabilities(), b.capabilities()), (declared, declared));
    assert_eq!(a.wakeups().is_some(), declared.wakeups, "wake-ups");
}

/// Every declared gap is a real one, and every missing capability is declared.
pub async fn declared_gaps_match_what_the_store_lacks<F: Fixture>(fixture: F) {
    let declared = fixture.client().await.capabilities();
    for gap in Gap::ALL {
        let is_gap = fixture.constants().has_gap(gap);
        let is_there = match gap.declaration_in(&declared) {
            Declaration::Supported => true,
            Declaration::Unsupported => false,
            Declaration::UpToTheFixture if is_gap => {
                hook(&fixture, *gap, &key(&fixture, "k")).await
            }
            // The cases that use the hook check it.
            Declaration::UpToTheFixture => continue,
        };
        assert!(is_there || is_gap, "missing {gap}: {}", gap.advice());
        assert!(
            !(is_there && is_gap),
            "`Gap::{gap:?}` is declared in `Fixture::GAPS`, but nothing is missing: remove it"
        );
    }
}

/// Sixteen clients make their first call at the same time, and each is granted its key. A store may
/// have to create something first, such as a table.
///
/// This shows something only if the fixture starts a new store for the case.
pub async fn first_calls_of_many_clients_are_answered<F: Fixture>(fixture: F) {
    let mut clients = Vec::new();
    for _ in 0..16 {
        clients.push((fixture.client().await, key(&fixture, "k")));
    }
    let mut calls = JoinSet::new();
    for (client, key) in clients {
        calls.spawn(async move { attempt(&client, &key, &owner(), HOLD).await });
    }
    for answer in calls.join_all().await {
        assert_matches!(answer, Attempt::Granted(_));
    }
}

/// After a call is dropped at any await point, the client and the key are still usable.
pub async fn a_dropped_call_leaves_the_store_usable<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let me = owner();
    // A dropped attempt may be applied after the release. Its entry then expires with its ttl.
    let free_again = async |_: usize| {
        eventually("the key is usable again", async || {
            release(&a, &key, &me).await;
            let next = owner();
            let is_granted = matches!(attempt(&b, &key, &next, HOLD).await, Attempt::Granted(_));
            release(&b, &key, &next).await;
            is_granted
        })
        .await;
    };
    let request = AcquireRequest::new(&key, &me, SHORT);
    sweep(&fixture, |_| a.try_acquire(request), free_again).await;
    let renewals = [RenewRequest::new(&key, &me, SHORT, Renew::AtLeast)];
    sweep(&fixture, |_| a.renew(&renewals), free_again).await;
    sweep(&fixture, |_| a.release(&key, &me), free_again).await;
    sweep(&fixture, |_| a.inspect(&key), free_again).await;
    if let Some(wakeups) = a.wakeups() {
        sweep(&fixture, |_| wakeups.subscribe(&key, None), free_again).await;
    }
}

/// `status` returns the holder and the remaining time, or nothing for a free lock, and changes
/// nothing.
pub async fn a_status_tells_who_holds_the_lock<F: Fixture>(fixture: F) {
    let a = locks(&fixture).await.with_label("a");
    let b = locks(&fixture).await.with_op_timeout(ANSWER);
    let key = key(&fixture, "k");
    let status = async || {
        let status = b.lock(key.name()).status().await;
        status.expect("a status request gets a response")
    };
    assert_eq!(status().await, None);
    let guard = hold(&unrenewed(&a, &key)).await;
    for _ in 0..2 {
        let holder = status().await.expect("the lock is held");
        let left = holder.remaining.expect("an entry has an expiry");
        assert_eq!(holder.label.as_deref(), Some("a"));
        assert!(
            !left.is_zero() && left <= HOLD + resolution(&fixture),
            "{left:?}"
        );
    }
    guard.release().await.expect("the release succeeds");
    assert_eq!(status().await, None);
}

/// A shutdown releases all held locks and tells their holders, ends all waits, and rejects later
/// calls.
pub async fn a_shutdown_releases_held_locks_and_refuses_later_calls<F: Fixture>(fixture: F) {
    let (locks, oracle, next) = (locks(&fixture).await, fixture.client().await, owner());
    let keys: Vec<_> = (0..4).map(|_| key(&fixture, "k")).collect();
    let (free, held) = keys.split_first().expect("four keys");
    let taken = key(&fixture, "taken");
    take(&fixture, &oracle, &taken, &next, HOLD).await;
    let waiter = unrenewed(&locks, &taken);
    let waiter = Handle::current().spawn(async move { waiter.acquire().await });
    let mut guards = Vec::new();
    for key in held {
        guards.push(hold(&renewed(&fixture, &locks, key)).await);
    }
    // A shutdown gives up after five seconds, which a busy machine may need several times.
    let is_over = async || {
        let (asked, is_over) = (Moment::now(), locks.shutdown().await);
        assert!(is_over || asked.elapsed() > 4 * SECOND, "it gave up early");
        is_over
    };
    eventually("all releases get a response", is_over).await;
    assert!(locks.clone().shutdown().await, "a second shutdown");
    for (key, guard) in held.iter().zip(guards) {
        assert!(is_free(&oracle, key).await, "{key} is still held");
        assert_eq!(loss(&guard).await, LossReason::ShutDown);
        assert!(!guard.is_held());
        take(&fixture, &oracle, key, &next, HOLD).await;
        drop(guard);
    }
    let waited = timeout(BOUND, waiter)
        .await
        .expect("the shutdown ends the wait");
    for answer in [
        waited.expect("the task did not panic"),
        locks.lock(free.name()).try_acquire().await,
        locks.lock(free.name()).acquire().await,
    ] {
        let error = answer.expect_err("granted after the shutdown");
        assert_matches!(error, LockError::Closed { .. }, "{error}");
        assert!(!error.is_retryable());
    }
    assert!(is_free(&oracle, free).await);
    // The next holders keep their locks, also when the old guards are dropped late.
    sleep(100 * MILLISECOND).await;
    for key in held.iter().chain([&taken]) {
        assert_eq!(release(&oracle, key, &next).await, Ownership::Held);
    }
}

/// Taking, renewing, releasing and dropping a lock two hundred times leaves no task behind.
pub async fn two_hundred_holds_leave_no_task_behind<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    let repeat_holds = async |times: usize| {
        let (start, mut done) = (Moment::now(), 0);
        for life in (0..times).take_while(|_| !is_enough(start)) {
            report_progress();
            let key = key(&fixture, "k");
            let guard = hold(&renewed(&fixture, &locks, &key)).await;
            match life % 3 {
                0 => drop(guard),
                1 => {
                    let other = unrenewed(&locks, &key).with_wait(MILLISECOND);
                    other.acquire().await.expect_err("the lock is held");
                    guard.leave_to_expire();
                }
                _ => {
                    guard.release().await.expect("a release gets a response");
                    assert!(is_free(&oracle, &key).await);
                }
            }
            done += 1;
        }
        done
    };
    // A client may keep the tasks that it starts with its first calls and its first wait.
    repeat_holds(4).await;
    let key = key(&fixture, "k");
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    let other = unrenewed(&locks, &key).with_wait(SHORT);
    other.acquire().await.expect_err("the lock is held");
    drop(guard);
    eventually("the lock is released", async || {
        is_free(&oracle, &key).await
    })
    .await;
    let leaks = LeakCheck::start();
    let planned = affordable(&fixture, 200);
    let done = repeat_holds(planned).await;
    leaks.assert_none(BOUND).await;
    skip_if_incomplete(done, planned);
}

/// Losing a lock two hundred times leaves no task behind.
pub async fn losses_leave_no_task_behind<F: Fixture>(fixture: F) {
    let locks = locks(&fixture).await;
    let repeat_holds = async |times: usize| {
        with_all(0..times, async |_| {
            let key = key(&fixture, "k");
            let guard = hold(&renewed(&fixture, &locks, &key)).await;
            evict(&fixture, &key).await;
            // A renewal notices the loss.
            loss(&guard).await;
        })
        .await;
    };
    // A client may keep the tasks that it starts with its first calls.
    repeat_holds(2).await;
    let leaks = LeakCheck::start();
    repeat_holds(affordable(&fixture, 200)).await;
    leaks.assert_none(BOUND).await;
}

/// After a runtime with fifty held locks and fifty waiters is shut down in the background, nothing
/// panics or hangs, and each lock becomes free after its guard is gone, at the latest with its ttl.
/// If the locks are renewed on that runtime, the guards report the loss.
pub async fn a_runtime_that_is_shut_down_leaves_no_lock_behind<F: Fixture>(fixture: F) {
    let (fixture, ttl) = (Arc::new(fixture), TERM);
    let keys: Vec<_> = (0..50).map(|_| key(&*fixture, "k")).collect();
    let (at, of) = (Arc::clone(&fixture), keys.clone());
    let life = async move {
        let locks = locks(&*at).await.with_ttl(ttl);
        let guards = with_all(&of, |key| {
            let lock = locks.lock(key.name());
            async move { hold(&lock).await }
        })
        .await;
        for key in &of {
            let waiter = locks.lock(key.name());
            Handle::current().spawn(async move { waiter.acquire().await.map(drop) });
        }
        sleep(100 * MILLISECOND).await;
        (locks, guards)
    };
    let paused = is_paused(&*fixture);
    let thread = Handle::current().spawn_blocking(move || {
        let mut runtime = if paused {
            Builder::new_current_thread()
        } else {
            Builder::new_multi_thread()
        };
        runtime.worker_threads(2).enable_all().start_paused(paused);
        let runtime = runtime.build().expect("a runtime can be started");
        let held = runtime.block_on(life);
        runtime.shutdown_background();
        held
    });
    let (locks, guards) = thread.await.expect("the task did not panic");
    let oracle = fixture.client().await;
    if paused || !oracle.capabilities().any_runtime {
        for guard in &guards {
            loss(guard).await;
            assert!(!guard.is_held());
        }
    }
    // Drop the guards one by one, and the locks before the last guard.
    let mut guards = guards.into_iter();
    let last = guards.next_back();
    // These entries expire with their ttl, even if the library's thread releases the others.
    for guard in guards.by_ref().take(25) {
        guard.leave_to_expire();
    }
    guards.for_each(drop);
    drop((locks, last));
    with_all(&keys, async |key| {
        comes_free(&oracle, key).await;
        take(&*fixture, &oracle, key, &owner(), HOLD).await;
    })
    .await;
}

/// Everything works on a runtime with one thread, and with a backend behind `dyn LockBackend`.
/// Other tasks on that thread keep running.
pub async fn locks_work_on_a_runtime_with_one_thread<F: Fixture>(fixture: F) {
    let paused = is_paused(&fixture);
    let life = async move {
        let client = async || {
            let backend: Arc<dyn LockBackend> = Arc::new(fixture.client().await);
            Locks::from_arc(backend).with_prefix(fixture.prefix())
        };
        let (locks, others) = (client().await, client().await);
        let key = key(&fixture, "k");
        // Another task measures how long the thread is blocked.
        let is_over = Arc::new(AtomicBool::new(false));
        let other = {
            let (is_over, mut last) = (Arc::clone(&is_over), Stopwatch::start());
            Handle::current().spawn(async move {
                let mut longest = Duration::ZERO;
                loop {
                    sleep(10 * MILLISECOND).await;
                    longest = last.elapsed().max(longest);
                    last = Stopwatch::start();
                    if is_over.load(Ordering::SeqCst) {
                        return longest;
                    }
                }
            })
        };
        let guard = hold(&renewed(&fixture, &locks, &key).with_ttl(HOLD)).await;
        let busy = unrenewed(&others, &key).with_wait(SHORT).acquire().await;
        assert_matches!(busy, Err(LockError::TimedOut { .. }));
        assert!(guard.is_held());
        let lock = unrenewed(&others, &key);
        let (next, released) = tokio::join!(lock.acquire(), guard.release());
        released.expect("the release succeeds");
        drop(next.expect("the lock was released"));
        assert!(locks.shutdown().await && others.shutdown().await);
        is_over.store(true, Ordering::SeqCst);
        let longest = other.await.expect("the task did not panic");
        assert!(
            longest < BOUND,
            "the only thread was blocked for {longest:?}"
        );
    };
    let thread = Handle::current().spawn_blocking(move || {
        let mut runtime = Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(paused).build();
        runtime.expect("a runtime can be started").block_on(life);
    });
    thread.await.expect("the task did not panic");
}
