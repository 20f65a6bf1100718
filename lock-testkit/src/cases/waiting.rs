//! Waiters are woken and served, or told that their wait is over. Tests
//! [`Wakeups`](lock_core::Wakeups) and [`Wakeup`].

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, BackendError, DistributedLock, LockBackend, LockError, LockKey,
    LockOptions, Moment, Ownership, RetryPolicy, Wakeup,
};
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::{
    ANSWER, BOUND, EARLY, HOLD, MILLISECOND, OP, SHORT, affordable, answered, assert_lasts, beside,
    distant_locks, eager, eventually, extra_latency, is_free, is_out_of_time, is_paused, key,
    labelled, locks, owner, refused, release, scaled, take, unrenewed, watched_locks, with_all,
    work_of_a_turn,
};
use crate::checks::sweep::drive;
use crate::doubles::faulty::{Effect, Op};
use crate::fixture::Fixture;
use crate::gap::Gap;
use crate::stall;

/// Options of a waiter that relies on the store's wake-ups, and polls if there are none.
pub(super) fn patient() -> LockOptions {
    LockOptions::default()
        .with_ttl(HOLD)
        .with_op_timeout(ANSWER)
        .with_retry(eager())
        .with_recheck(10 * BOUND)
}

/// Each release wakes all subscribers of the key, at all clients.
pub async fn a_release_wakes_all_subscribers<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    let key = key(&fixture, "k");
    let mut all = [
        subscribe(&a, &key).await,
        subscribe(&b, &key).await,
        subscribe(&b, &key).await,
    ];
    for _ in 0..3 {
        take_and_release(&fixture, &a, &key).await;
        for wakeup in &mut all {
            woken(wakeup).await;
        }
    }
}

/// A release between subscribing and waiting is not missed.
pub async fn a_release_between_subscribing_and_waiting_is_not_missed<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    let key = key(&fixture, "k");
    let mut wakeup = subscribe(&b, &key).await;
    take_and_release(&fixture, &a, &key).await;
    // The wake-up arrives before the wait begins.
    sleep(100 * MILLISECOND).await;
    woken(&mut wakeup).await;
}

/// Dropping `notified` at any await point loses no wake-up.
pub async fn an_unfinished_wait_can_be_dropped<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    for release_first in [true, false] {
        for cut in 0.. {
            let key = key(&fixture, "k");
            let mut wakeup = subscribe(&b, &key).await;
            if release_first {
                take_and_release(&fixture, &a, &key).await;
            }
            let wait = drive(wakeup.notified(), 1 + cut / 2, cut % 2 == 1);
            let is_over = if release_first {
                wait.await
            } else {
                tokio::join!(wait, take_and_release(&fixture, &a, &key)).0
            };
            if is_over {
                break;
            }
            woken(&mut wakeup).await;
        }
    }
}

/// After other subscriptions were dropped, the last one is still woken, and a new one works too.
pub async fn dropping_one_subscription_leaves_the_others<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    let key = key(&fixture, "k");
    let (first, mut second) = (subscribe(&b, &key).await, subscribe(&b, &key).await);
    drop(first);
    take_and_release(&fixture, &a, &key).await;
    woken(&mut second).await;
    drop(second);
    let mut third = subscribe(&b, &key).await;
    take_and_release(&fixture, &a, &key).await;
    woken(&mut third).await;
}

/// A waiter at another client gets the lock when the holder releases it or drops its guard.
pub async fn a_waiter_is_served_after_a_release<F: Fixture>(fixture: F) {
    let (a, b) = (locks(&fixture).await, locks(&fixture).await);
    for drops in [false, true] {
        let key = key(&fixture, "k");
        let guard = a.lock(key.name()).with_options(patient()).acquire().await;
        let guard = guard.expect("the lock is free");
        let waiter = b.lock(key.name()).with_options(patient());
        let waiter = Handle::current().spawn(async move { waiter.acquire().await });
        sleep(50 * MILLISECOND).await;
        assert!(!waiter.is_finished(), "the lock is held");
        if drops {
            drop(guard);
        } else {
            guard.release().await.expect("a release gets a response");
        }
        let next = timeout(BOUND, waiter).await;
        let next = next
            .expect("the waiter is served")
            .expect("the task did not panic");
        assert!(next.expect("the lock is free").is_held());
    }
}

/// A hundred waiters at four clients all get the lock, one after the other. With `FENCELOCK_LONG`
/// there are a thousand.
pub async fn a_hundred_waiters_are_all_served<F: Fixture>(fixture: F) {
    let (key, holder) = (key(&fixture, "k"), fixture.client().await);
    let (me, of_each) = (owner(), affordable(&fixture, scaled(25, 250)));
    // A turn takes up to four requests.
    let turns = u32::try_from(4 * of_each).expect("a small count");
    let wait = 12 * BOUND + turns * 4 * extra_latency(&holder, &key).await;
    take(&fixture, &holder, &key, &me, HOLD).await;
    let mut waiters = JoinSet::new();
    for _ in 0..4 {
        let lock = locks(&fixture).await.lock(key.name());
        let lock = lock.with_options(patient()).with_wait(wait);
        for _ in 0..of_each {
            let lock = lock.clone();
            waiters.spawn(async move {
                let guard = lock.acquire().await.expect("every waiter is served");
                sleep(MILLISECOND).await;
                guard.release().await.expect("a release gets a response");
            });
        }
    }
    sleep(50 * MILLISECOND).await;
    assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
    // Each must be served before the ttl of a holder expires. Then all waiters would try again
    // without a wake-up.
    let mut served = 0;
    let next = async |waiters: &mut JoinSet<()>| timeout(BOUND, waiters.join_next()).await;
    while let Some(waiter) = next(&mut waiters).await.expect("all waiters are served") {
        waiter.expect("the task did not panic");
        served += 1;
    }
    assert_eq!(served, 4 * of_each);
}

/// Waiters that time out or are dropped do not get the lock, and do not delay the others.
pub async fn waiters_that_give_up_do_not_delay_the_others<F: Fixture>(fixture: F) {
    let (key, holder) = (key(&fixture, "k"), fixture.client().await);
    let me = owner();
    take(&fixture, &holder, &key, &me, HOLD).await;
    let (mut go, mut stay) = (JoinSet::new(), JoinSet::new());
    for _ in 0..2 {
        let lock = locks(&fixture).await.lock(key.name());
        let lock = lock.with_options(patient());
        for waiter in 0..12 {
            let lock = lock.clone();
            match waiter % 4 {
                0 => {
                    _ = go.spawn(async move {
                        let error = lock.with_wait(30 * MILLISECOND).acquire().await;
                        assert!(error.expect_err("the lock is held").is_busy());
                    })
                }
                1 => {
                    _ = go.spawn(async move {
                        let dropped = timeout(30 * MILLISECOND, lock.acquire()).await;
                        assert!(dropped.is_err(), "the lock is held");
                    })
                }
                _ => {
                    _ = stay.spawn(async move {
                        let guard = lock.acquire().await.expect("a waiter that stays is served");
                        guard.release().await.expect("a release gets a response");
                    })
                }
            }
        }
    }
    go.join_all().await;
    assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
    let served = timeout(BOUND, stay.join_all()).await;
    assert_eq!(served.expect("a waiter that stays is served").len(), 12);
}

/// A thousand waiters time out after their wait, not before, and their errors name the holder. The
/// holder's entry does not change.
pub async fn a_wait_that_times_out_names_the_holder<F: Fixture>(fixture: F) {
    // By then, the store must have named the holder to one waiter of each client. This waiter tells
    // the others.
    let wait = 4 * OP;
    let (key, holder) = (key(&fixture, "k"), fixture.client().await);
    let (me, asked) = (labelled("me"), Moment::now());
    take(&fixture, &holder, &key, &me, HOLD).await;
    let mut waiters = JoinSet::new();
    for _ in 0..4 {
        let lock = locks(&fixture).await.lock(key.name()).with_wait(wait);
        let lock = lock.with_op_timeout(ANSWER);
        for _ in 0..250 {
            let lock = lock.clone();
            waiters.spawn(async move {
                let start = Moment::now();
                let error = lock.acquire().await.expect_err("the lock is held");
                let LockError::TimedOut { waited, holder, .. } = &error else {
                    panic!("expected a timeout, got: {error}");
                };
                assert_eq!(holder.label.as_deref(), Some("me"));
                let took = start.elapsed();
                let in_time = wait - EARLY..wait + BOUND;
                assert!(in_time.contains(&took), "{wait:?} took {took:?}");
                assert!(
                    in_time.contains(waited),
                    "{took:?}, but {waited:?} was reported"
                );
            });
        }
    }
    waiters.join_all().await;
    assert_lasts(&fixture, &holder, &key, HOLD, asked).await;
    assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
}

/// A wait of zero is a single attempt, without a subscription and without a delay.
#[allow(
    clippy::disallowed_methods,
    reason = "whether virtual time went on, which the suspended machine's clock does not say"
)]
pub async fn a_wait_of_zero_is_one_attempt<F: Fixture>(fixture: F) {
    let (client, locks) = watched_locks(&fixture).await;
    let (oracle, key) = (fixture.client().await, key(&fixture, "k"));
    let start = Instant::now();
    take(&fixture, &oracle, &key, &owner(), HOLD).await;
    let usual = start.elapsed();
    let lock = unrenewed(&locks, &key).with_wait(Duration::ZERO);
    let start = Instant::now();
    let error = lock.acquire().await.expect_err("a held lock was granted");
    let took = start.elapsed();
    assert_matches!(error, LockError::TimedOut { .. }, "{error}");
    let is_at_once = if is_paused(&fixture) {
        took <= usual
    } else {
        took < BOUND
    };
    assert!(is_at_once, "a wait of zero took {took:?}");
    let mut calls = client.calls();
    // With a queue in the store, the waiter leaves the queue in the background.
    calls.retain(|call| call.op != Op::Leave);
    assert_eq!(calls.len(), 1, "{calls:?}");
    assert_eq!(calls[0].op, Op::Acquire);
}

/// `acquire` and `with` make as many attempts as the retry policy says, with its delays between
/// them. Then the lock is busy.
pub async fn attempts_follow_the_retry_policy<F: Fixture>(fixture: F) {
    let ((client, locks), key) = (watched_locks(&fixture).await, key(&fixture, "k"));
    let (holder, me) = (fixture.client().await, owner());
    take(&fixture, &holder, &key, &me, HOLD).await;
    let delay = 50 * MILLISECOND;
    for (retries, with) in [(3, false), (3, true), (0, false)] {
        let (start, before) = (Moment::now(), client.calls_of(Op::Acquire).len());
        let retry = RetryPolicy::every(delay).max_retries(retries);
        // A client that retries forever makes too many attempts long before the lock comes free.
        let retry = retry.give_up_after(BOUND);
        let lock = locks.lock(key.name()).with_retry(retry);
        let lock = lock.with_op_timeout(ANSWER);
        let error = if with {
            lock.with(async |_| Ok::<_, LockError>(())).await.err()
        } else {
            lock.acquire().await.err()
        };
        let error = error.expect("the lock is held");
        assert!(error.is_busy(), "{error}");
        let took = start.elapsed() + EARLY;
        assert!(took >= delay * retries, "{retries} retries in {took:?}");
        let attempts = client.calls_of(Op::Acquire).len() - before;
        // One more attempt follows the subscription, because the lock may have been released
        // before. A store may also send extra wake-ups.
        let least = usize::try_from(retries).expect("a small number") + 1;
        assert!(
            (least..=least + 4).contains(&attempts),
            "{attempts} attempts"
        );
    }
    assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
}

/// If the holder has died, its waiters get the lock when its ttl expires, and not before.
pub async fn a_waiter_is_served_when_the_holder_has_died<F: Fixture>(fixture: F) {
    let (key, holder) = (key(&fixture, "k"), fixture.client().await);
    let asked = Moment::now();
    take(&fixture, &holder, &key, &owner(), SHORT).await;
    let mut waiters = JoinSet::new();
    for _ in 0..3 {
        let lock = locks(&fixture).await.lock(key.name()).with_retry(eager());
        let lock = lock.with_op_timeout(ANSWER);
        waiters.spawn(async move {
            let guard = lock.acquire().await.expect("the lock becomes free");
            let since = asked.elapsed();
            assert!(since >= SHORT, "granted after {since:?} of {SHORT:?}");
            guard.release().await.expect("a release gets a response");
        });
    }
    let served = timeout(BOUND, waiters.join_all()).await;
    assert_eq!(served.expect("all waiters are served").len(), 3);
}

/// A waiter gets the lock although its wake-ups are lost, or it cannot subscribe.
pub async fn a_waiter_is_served_although_wakeups_are_lost<F: Fixture>(fixture: F) {
    let error = BackendError::transient("part of the case");
    for effect in [
        Effect::Honest,
        Effect::FailBefore(error),
        Effect::HangBefore,
    ] {
        let ((client, locks), key) = (watched_locks(&fixture).await, key(&fixture, "k"));
        let (holder, me) = (fixture.client().await, owner());
        take(&fixture, &holder, &key, &me, HOLD).await;
        client.lose_wakeups(true);
        client.on(Op::Subscribe).always(effect);
        let options = LockOptions::default().with_recheck(OP / 5);
        let lock = locks.lock(key.name()).with_options(options);
        // Only a subscription that hangs needs a short timeout.
        let op_timeout = holder.wakeups().map_or(ANSWER, |_| OP);
        let lock = lock.with_op_timeout(op_timeout).with_retry(eager());
        let waiter = Handle::current().spawn(async move { lock.acquire().await });
        sleep(50 * MILLISECOND).await;
        assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
        let next = timeout(BOUND, waiter).await;
        let next = next
            .expect("the waiter is served")
            .expect("the task did not panic");
        assert!(next.expect("the lock is free").is_held());
    }
}

/// A waiter gets the lock although another client takes it again right after each release. The
/// store decides how soon.
pub async fn a_waiter_is_served_beside_a_greedy_one<F: Fixture>(fixture: F) {
    let key = key(&fixture, "k");
    let client = fixture.client().await;
    // The other client checks for waiters every 32 round trips. One check can come too early.
    let two_checks = 2 * 32 * extra_latency(&client, &key).await;
    let limit = BOUND + two_checks.min(BOUND);
    // If the lock were free half of the time, a distant waiter of a record store could read "free"
    // and lose its write again and again. Without a busy response, it would not claim a turn.
    let work = work_of_a_turn(&client, &key).await;
    // The other client's next attempt takes time to arrive, like that of any client. A polling
    // waiter can come in between.
    let (other_client, _) = distant_locks(&fixture).await;
    let polite = locks(&fixture).await.lock(key.name());
    let polite = polite.with_options(patient());
    for _ in 0..3 {
        // New `Locks` check for waiters after their second turn. At high latency, each later check
        // takes up to ten seconds, which leaves nothing of the limit.
        let greedy = beside(&fixture, &other_client).lock(key.name());
        let is_over = Arc::new(AtomicBool::new(false));
        let greed = start_greedy_holder(greedy, work, Arc::clone(&is_over)).await;
        let guard = timeout(limit, polite.acquire()).await;
        let guard = guard.expect("the waiter is served in the end");
        is_over.store(true, Ordering::SeqCst);
        drop(guard.expect("the lock becomes free"));
        greed.await.expect("the task did not panic");
    }
}

/// Acquires `lock`, and starts a task that takes it again right after each release.
async fn start_greedy_holder(
    lock: DistributedLock,
    work: Duration,
    is_over: Arc<AtomicBool>,
) -> JoinHandle<()> {
    let lock = lock.with_options(patient());
    let mut guard = lock.acquire().await.expect("the lock is free");
    Handle::current().spawn(async move {
        loop {
            sleep(work).await;
            guard.release().await.expect("a release gets a response");
            if is_over.load(Ordering::SeqCst) {
                break;
            }
            guard = lock.acquire().await.expect("the lock becomes free");
        }
    })
}

/// Waiters of several clients get the lock in the order of their first attempts. Waiters that are
/// gone do not delay the others.
pub async fn waiters_are_served_in_the_order_they_came<F: Fixture>(fixture: F) {
    const WAITERS: usize = 6;
    let holder = fixture.client().await;
    assert_order(&fixture, &[1, 2, 4, 5], async |key, served| {
        let (me, mut waiters) = (owner(), Vec::new());
        take(&fixture, &holder, &key, &me, HOLD).await;
        for place in 0..WAITERS {
            waiters.push(start_waiter(&fixture, &key, 1, place, &served).await);
        }
        // The first waiter, and one in the middle.
        for gone in [0, 3] {
            waiters[gone].abort();
        }
        let late = locks(&fixture).await.lock(key.name());
        sleep(50 * MILLISECOND).await;
        assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
        // On a busy machine, the attempt may arrive after all waiters were served.
        if let Ok(_guard) = late.try_acquire().await {
            record(&served, WAITERS);
        }
        for (place, waiter) in waiters.into_iter().enumerate() {
            let ended = timeout(BOUND, waiter).await;
            let ended = ended.unwrap_or_else(|_| panic!("{place} is not served"));
            assert_eq!(ended.is_ok(), ![0, 3].contains(&place));
        }
    })
    .await;
}

/// Dead waiters in the store's queue delay the live ones by a minute in total, however many there
/// are. The live ones are served in FIFO order.
///
/// A hundred waiters die; a thousand with `FENCELOCK_LONG`.
pub async fn dead_waiters_delay_the_queue_by_at_most_a_minute<F: Fixture>(fixture: F) {
    let holder = fixture.client().await;
    // This client keeps its connections and becomes silent.
    let frozen = fixture.client().await;
    assert_order(&fixture, &[0, 1], async |key, served| {
        let (me, mut dead, mut living) = (owner(), Vec::new(), JoinSet::new());
        take(&fixture, &holder, &key, &me, 10 * HOLD).await;
        for place in 0..2 {
            let start = Moment::now();
            let die = async |_| {
                let busy = refused(&frozen, &key, &owner()).await;
                let place = busy.place.as_ref();
                let subscribed = frozen.wakeups()?.subscribe(&key, place).await;
                // A waiter may enter the queue only with its second attempt.
                let me = owner();
                let again = AcquireRequest::new(&key, &me, HOLD).with_place(place);
                let again = answered(&frozen, again).await;
                assert_matches!(again, Attempt::Busy(_), "the lock is held");
                // Behind a pooler, a store can have a queue but no wake-ups.
                let has_wakeups = !fixture.constants().has_gap(&Gap::Wakeups);
                has_wakeups.then(|| subscribed.expect("a subscription is confirmed"))
            };
            // All of them must be queued while the lock is still held.
            let all = (0..scaled(50, 500)).take_while(|_| !is_out_of_time(start, HOLD / 4));
            dead.extend(with_all(all, die).await);
            living.spawn(start_waiter(&fixture, &key, 1, place, &served).await);
        }
        assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
        let ended = timeout(6 * BOUND, living.join_all()).await;
        for waiter in ended.expect("dead waiters delay the live ones") {
            waiter.expect("the task did not panic");
        }
    })
    .await;
}

/// Runs `round` with a new lock and a list of the waiters that were served. It must begin with
/// `expected`.
///
/// A store may skip a waiter that does not come when it is woken, and a busy machine can cause
/// that. So another order is inconclusive after a stall. Outside strict mode, the case is then
/// skipped, unless four more rounds are out of order too.
pub(super) async fn assert_order<F: Fixture>(
    fixture: &F,
    expected: &[usize],
    mut round: impl AsyncFnMut(LockKey, Arc<Mutex<Vec<usize>>>),
) {
    /// Well below the time that a store gives a waiter.
    const QUICK: Duration = Duration::from_millis(30);
    let observer = fixture.client().await;
    for left in (0..5).rev() {
        let (key, served) = (key(fixture, "k"), Arc::<Mutex<Vec<usize>>>::default());
        let round = Box::pin(round(key.clone(), Arc::clone(&served)));
        let ((), stall) = stall::measure_with(round, || is_free(&observer, &key)).await;
        let served = served.lock().expect("the task did not panic");
        if served.starts_with(expected) {
            return;
        }
        let failure = format!("the waiters are not served in order: {served:?}");
        assert!(!is_paused(fixture) && left > 0, "{failure}");
        stall::fail_unless_stalled(stall, QUICK, failure);
    }
}

/// Records that `place` is served. Its caller has the lock.
pub(super) fn record(served: &Mutex<Vec<usize>>, place: usize) {
    let mut served = served.lock().expect("the task did not panic");
    served.push(place);
}

/// Starts a waiter for `key` with its own client, and returns when it is queued. The waiter accepts
/// `at_most` holders, and records when it is served.
pub(super) async fn start_waiter<F: Fixture>(
    fixture: &F,
    key: &LockKey,
    at_most: u32,
    place: usize,
    served: &Arc<Mutex<Vec<usize>>>,
) -> JoinHandle<()> {
    let (client, locks) = watched_locks(fixture).await;
    let (lock, served) = (locks.lock(key.name()), Arc::clone(served));
    let retry = RetryPolicy::every(20 * MILLISECOND).give_up_after(12 * BOUND);
    let lock = lock.with_retry(retry).permits(at_most);
    let lock = lock.with_op_timeout(ANSWER);
    let waiter = Handle::current().spawn(async move {
        let guard = lock.acquire().await.expect("every waiter is served");
        record(&served, place);
        sleep(5 * MILLISECOND).await;
        guard.release().await.expect("a release gets a response");
    });
    // It is queued when its second attempt has got a response. A third one follows only after that,
    // or it is served.
    let waits = async || {
        client.wake(key.as_str());
        client.calls_of(Op::Acquire).len() > 2 || waiter.is_finished()
    };
    eventually("the waiter is queued", waits).await;
    waiter
}

pub(crate) async fn subscribe(client: &impl LockBackend, key: &LockKey) -> Box<dyn Wakeup> {
    let wakeups = client
        .wakeups()
        .expect("a store that declares wake-ups has them");
    let subscribed = timeout(BOUND, wakeups.subscribe(key, None)).await;
    subscribed
        .unwrap_or_else(|_| panic!("not subscribed within {BOUND:?}"))
        .expect("a subscription is confirmed")
}

pub(crate) async fn woken(wakeup: &mut Box<dyn Wakeup>) {
    let woken = timeout(BOUND, wakeup.notified()).await;
    assert!(woken.is_ok(), "not woken within {BOUND:?}: {wakeup:?}");
}

pub(crate) async fn take_and_release<F: Fixture>(
    fixture: &F,
    client: &impl LockBackend,
    key: &LockKey,
) {
    let owner = owner();
    take(fixture, client, key, &owner, HOLD).await;
    assert_eq!(release(client, key, &owner).await, Ownership::Held);
}
