//! Many locks at the same time, and many one after the other in all ways: none is lost, and nothing
//! is left behind.

use std::time::Duration;

use fastrand::Rng;
use lock_core::{
    Attempt, BackendError, LockBackend as _, LockError, LockGuard, LockKey, Locks, Moment,
    RenewalPolicy,
};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{
    BOUND, HOLD, LEASE, MILLISECOND, OP, SECOND, affordable, assert_outlives, attempt, comes_free,
    cut_connections, eager, eventually, extra_latency, hold, is_free, is_paused, key, locks, owner,
    release, scaled, unrenewed, watched_locks, with_all,
};
use crate::cases::child_processes;
use crate::cases::steps::loss_of;
use crate::checks::history::History;
use crate::checks::leak::{LeakCheck, resident};
use crate::doubles::faulty::{Effect, Faulty, Op};
use crate::fixture::Fixture;
use crate::seed::seed;

/// One client holds and renews 256 locks at the same time, without a task for each.
///
/// With `FENCELOCK_LONG` there are ten thousand, for three ttls. Run the case alone then: all cases
/// of a process share the thread that renews locks.
pub async fn many_locks_are_held_at_once<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    // In real time, each lock is renewed once, and a slow store may take long for so many.
    let (ttl, often, long) = if is_paused(&fixture) {
        (LEASE, 6, 3 * LEASE)
    } else {
        scaled((6 * LEASE, 24, 3 * SECOND), (3 * LEASE, 6, 9 * LEASE))
    };
    let renewal = RenewalPolicy::per_ttl(often);
    let first = key(&fixture, "first");
    // Each batch of renewals has a task, and at a high latency more batches are in flight.
    let limit = 50 + extra_latency(&oracle, &first).await.as_millis() as usize / 5;
    drop(hold(&unrenewed(&locks, &first)).await);
    let leaks = LeakCheck::start();
    let names: Vec<_> = (0..affordable(&fixture, scaled(256, 10_000)))
        .map(|_| key(&fixture, "k"))
        .collect();
    let guards = with_all(&names, |key| {
        let lock = locks.lock(key.name()).with_ttl(ttl).with_renewal(renewal);
        let lock = lock.with_op_timeout(ttl / 3);
        async move { hold(&lock).await }
    })
    .await;
    let start = Moment::now();
    // Without a renewal, this sum stays below the ttl.
    let is_renewed = |guard: &LockGuard| guard.remaining() + start.elapsed() >= ttl;
    let mut most = 0;
    while start.elapsed() < long || !guards.iter().all(is_renewed) {
        for guard in &guards {
            assert!(guard.is_held(), "one of many is lost: {:?}", guard.check());
        }
        most = leaks.extra().max(most);
        sleep(100 * MILLISECOND).await;
    }
    assert!(most < limit, "{most} tasks for {} locks", guards.len());
    for guard in guards.iter().step_by(guards.len() / 40) {
        assert_outlives(&fixture, &oracle, guard).await;
    }
    for released in with_all(guards, LockGuard::release).await {
        assert_eq!(loss_of(released), None, "one of many was lost");
    }
    for key in names.iter().step_by(names.len() / 40) {
        assert!(is_free(&oracle, key).await, "{key} is still held");
    }
    leaks.assert_none(BOUND).await;
}

/// Twelve tasks take locks in all ways while calls fail, arrive late or get no response. No two
/// holds overlap, and afterwards no entry, subscription or task is left, and memory does not keep
/// growing.
///
/// This takes two seconds, or five minutes with `FENCELOCK_LONG`. Memory is measured on Linux; as a
/// test, the case runs in a process of its own for that. All choices are random and are derived
/// from a seed, which is printed. With `FENCELOCK_SEED` set to it, each task makes the same choices
/// again, but the result also depends on timing.
pub async fn random_faults_give_no_overlap_and_leave_nothing_behind<F: Fixture>(fixture: F) {
    soak(fixture, async |_| {}).await;
}

/// Like [`random_faults_give_no_overlap_and_leave_nothing_behind`], while connections are cut all
/// the time.
pub async fn cut_connections_give_no_overlap_and_leave_nothing_behind<F: Fixture>(fixture: F) {
    soak(fixture, async |fixture| cut_connections(fixture).await).await;
}

async fn soak<F: Fixture>(fixture: F, disturb: impl AsyncFn(&F)) {
    /// The number of parts. In more than half of them, memory must not grow.
    const LAPS: usize = 5;
    const GROWTH: usize = 4 << 20;
    if child_processes::run_in_own_process().await {
        return;
    }
    let keys: [LockKey; 3] = ["a", "b", "c"].map(|name| key(&fixture, name));
    let long = if is_paused(&fixture) {
        3 * SECOND
    } else {
        scaled(400 * MILLISECOND, 60 * SECOND)
    };
    let mut clients = Vec::new();
    for _ in 0..3 {
        clients.push(watched_locks(&fixture).await);
    }
    // A client may keep the tasks that it starts with its first calls and its first wait.
    let first = hold(&unrenewed(&clients[0].1, &keys[0])).await;
    for (_, locks) in &clients[1..] {
        let wait = locks.lock(keys[0].name()).with_wait(50 * MILLISECOND);
        wait.acquire().await.expect_err("the lock is held");
    }
    drop(first);
    // Create this client now, so that its tasks do not count as leaks.
    let (oracle, owner) = (fixture.client().await, owner());
    // A waiter that has gone may be first in the store's queue for a moment.
    let take = async |key: &LockKey| {
        let is_granted = async || {
            let answer = attempt(&oracle, key, &owner, HOLD).await;
            matches!(answer, Attempt::Granted(_))
        };
        eventually("the lock can be taken", is_granted).await;
    };
    take(&keys[0]).await;
    release(&oracle, &keys[0], &owner).await;
    let leaks = LeakCheck::start();
    let mut rng = Rng::with_seed(seed());
    let (mut grown, mut holds) = (Vec::new(), 0);
    // A busy machine may need more laps.
    while grown.len() < LAPS || holds < 10 {
        let before = resident();
        let history = if is_paused(&fixture) {
            History::in_paused_time()
        } else {
            History::new()
        };
        let mut workers = JoinSet::new();
        for worker in 0..12 {
            let (client, locks) = &clients[worker % 3];
            let worker = Worker {
                keys: keys.clone(),
                client: client.clone(),
                locks: locks.clone(),
                history: history.clone(),
                name: worker.to_string(),
                rng: rng.fork(),
            };
            workers.spawn(worker.work(long));
        }
        let start = Moment::now();
        while start.elapsed() < long {
            sleep(100 * MILLISECOND).await;
            disturb(&fixture).await;
        }
        let ended = timeout(6 * BOUND, workers.join_all()).await;
        assert!(ended.is_ok(), "not all workers end");
        history.assert_sound();
        holds += history.holds().len();
        for (client, locks) in &mut clients {
            client.forget_calls();
            // At a high latency, few attempts end within the default timeout of this ttl.
            if grown.len() >= LAPS {
                *locks = locks.clone().with_op_timeout(OP);
            }
        }
        drop(history);
        grown.push(resident().saturating_sub(before));
    }
    let connected = async || oracle.inspect(&keys[0]).await.is_ok();
    eventually("the observing client is connected again", connected).await;
    for key in &keys {
        comes_free(&oracle, key).await;
        take(key).await;
    }
    let gone = async || {
        clients
            .iter()
            .all(|(client, _)| client.subscriptions() == 0)
    };
    eventually("the subscriptions are gone", gone).await;
    leaks.assert_none(2 * BOUND).await;
    grown.sort_unstable();
    let usual = grown[grown.len() / 2];
    assert!(usual < GROWTH, "memory keeps growing: {grown:?}");
}

/// One of the tasks of a soak.
struct Worker<B> {
    keys: [LockKey; 3],
    client: Faulty<B>,
    locks: Locks,
    history: History,
    name: String,
    rng: Rng,
}

impl<B> Worker<B> {
    /// Takes one random lock after the other, holds it for a moment, and releases or loses it in a
    /// random way.
    async fn work(mut self, long: Duration) {
        let start = Moment::now();
        while start.elapsed() < long {
            // A fork, so that a round does not depend on the number of choices in earlier rounds.
            let rng = &mut self.rng.fork();
            self.inject_fault(rng);
            let key = rng.choice(&self.keys).expect("there are keys");
            let lock = self.locks.lock(key.name()).with_retry(eager());
            let lock = lock
                .with_ttl(2 * SECOND)
                .with_wait(MILLISECOND * rng.u32(..500));
            let patience = match rng.u8(..4) {
                0 => MILLISECOND * rng.u32(..30),
                _ => 6 * BOUND,
            };
            let attempt = self.history.attempt(key.as_str(), &self.name);
            let guard = match timeout(patience, lock.acquire()).await {
                Ok(Ok(guard)) => guard,
                Ok(Err(error)) => {
                    assert!(error.is_retryable(), "{error}");
                    continue;
                }
                Err(_) => continue,
            };
            let hold = attempt.granted(&guard);
            sleep(match rng.u8(..40) {
                // Long enough for a renewal.
                0 => SECOND,
                _ => MILLISECOND * rng.u32(..10),
            })
            .await;
            hold.renewed(&guard);
            if guard.is_held() {
                hold.released();
            } else {
                hold.lost();
            }
            match rng.u8(..20) {
                0 => guard.leave_to_expire(),
                1..8 => drop(guard),
                _ => match guard.release().await {
                    Ok(_) | Err(LockError::Lost { .. }) => {}
                    Err(error) => assert!(error.is_retryable(), "{error}"),
                },
            }
        }
    }

    /// Injects a random fault into the next call of a random kind.
    fn inject_fault(&self, rng: &mut Rng) {
        let effect = match rng.u8(..40) {
            0 => Effect::FailBefore(BackendError::transient("part of the case")),
            1 => Effect::LoseReply(BackendError::unknown("part of the case")),
            2 => Effect::HangBefore,
            3 => Effect::HangAfter,
            4..8 => Effect::DelayBoth(MILLISECOND * rng.u32(..20)),
            _ => return,
        };
        let ops = [Op::Acquire, Op::Renew, Op::Release, Op::Subscribe];
        let op = rng.choice(ops).expect("there are calls");
        self.client.on(op).next(effect);
    }
}
