//! A simulation of a store whose capacity is the limit, with held locks and waiters on it. All
//! settings but the ttl and the wait are the defaults. `--nocapture` prints the figures.
#![allow(
    clippy::disallowed_methods,
    reason = "the simulation has only tokio's clock"
)]

mod store;

use std::sync::Arc;
use std::time::Duration;

use lock_core::Locks;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use self::store::{Fault, Model, Renews, Store};
use crate::common::{HOUR, MS, SECOND, TTL, seeded};

const RUN: Duration = Duration::from_secs(100);

/// The work of one process.
#[derive(Debug, Clone, Copy)]
struct Load {
    ttl: Duration,
    /// Locks that are held before the store slows down.
    held: usize,
    /// Callers that wait for a lock that stays busy. They come within `ramp`.
    waiters: usize,
    ramp: Duration,
    /// Callers that want a free lock. They come at once, after `takers_at`.
    takers: usize,
    takers_at: Duration,
    /// The time within which each of them must have its lock.
    won_within: Duration,
}

const IDLE: Load = Load {
    ttl: TTL,
    held: 0,
    waiters: 0,
    ramp: Duration::ZERO,
    takers: 0,
    takers_at: Duration::ZERO,
    won_within: SECOND,
};

const fn held(held: usize, ttl_seconds: u64) -> Load {
    let ttl = Duration::from_secs(ttl_seconds);
    Load { ttl, held, ..IDLE }
}

impl Load {
    const fn and_waiters(self, waiters: usize) -> Self {
        Self { waiters, ..self }
    }

    const fn and_takers(mut self, takers: usize, won_within_seconds: u64) -> Self {
        (self.takers, self.won_within) = (takers, Duration::from_secs(won_within_seconds));
        self
    }
}

/// One request at a time, as the commits of one PostgreSQL session.
fn serial(millis: u32) -> Model {
    Model {
        at_once: 1,
        service_time: millis * MS,
        renews: Renews::Batch,
        serves_dropped: true,
        steps: 1,
        fault: Fault::None,
    }
}

/// 32 connections and a request for each renewal, as on Kubernetes.
fn pool(millis: u32) -> Model {
    Model {
        at_once: 32,
        renews: Renews::Each,
        serves_dropped: false,
        steps: 2,
        ..serial(millis)
    }
}

/// A store with room for any load, which may be distant.
fn unlimited(millis: u32) -> Model {
    Model {
        at_once: 1 << 20,
        ..serial(millis)
    }
}

fn with_fault(fault: Fault) -> Model {
    Model {
        fault,
        ..unlimited(10)
    }
}

/// Returns the number of lost locks, and the time until the last taker had its lock.
async fn simulate(model: Model, load: Load) -> (usize, Duration) {
    let trouble_begins = Instant::now() + load.ttl + fastrand::u32(..10_000) * MS;
    let store = Arc::new(Store::new(model, trouble_begins));
    let locks = Locks::from_arc(store).with_ttl(load.ttl).with_wait(HOUR);
    let mut guards = Vec::new();
    for index in 0..load.held {
        guards.push(locks.lock(("own", index)).acquire().await.unwrap());
    }
    sleep_until(trouble_begins).await;
    let caller = |name: &str, index: usize, after: Duration| {
        let lock = locks.lock((name, index));
        async move {
            sleep(after).await;
            let start = Instant::now();
            (lock.acquire().await.unwrap(), start.elapsed())
        }
    };
    let waiters =
        (0..load.waiters).map(|it| caller("busy", it, load.ramp.mul_f64(fastrand::f64())));
    let _waiters: JoinSet<_> = waiters.collect();
    let takers = (0..load.takers).map(|it| caller("free", it, load.takers_at));
    let mut takers: JoinSet<_> = takers.collect();
    sleep(RUN).await;
    let mut longest = Duration::ZERO;
    while let Some(taken) = takers.try_join_next() {
        let (guard, took) = taken.unwrap();
        guards.push(guard);
        longest = longest.max(took);
    }
    let lost = guards.iter().filter(|it| !it.is_held()).count();
    (lost, if takers.is_empty() { longest } else { HOUR })
}

/// Checks that no lock is lost in any row, and that all takers have their lock in time.
fn assert_carries(rows: &[(Model, Load)]) {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    let mut misses = Vec::new();
    for &(model, load) in rows {
        for seed in 0..if is_long { 5 } else { 1 } {
            let (lost, longest) = seeded(seed).block_on(simulate(model, load));
            let row =
                format!("{lost} lost, won in {longest:.1?}: {model:?}, {load:?}, seed {seed}");
            println!("{row}");
            if lost > 0 || longest > load.won_within {
                misses.push(row);
            }
        }
    }
    assert!(misses.is_empty(), "{misses:#?}");
}

#[test]
fn a_store_that_commits_one_call_at_a_time_keeps_any_number_of_locks() {
    assert_carries(&[
        (serial(100), held(5_000, 30)),
        (serial(1_000), held(32, 30)),
        (serial(3_900), held(300, 30)),
        (serial(8_000), held(300, 30)),
        (serial(1_100), held(30, 5)),
    ]);
}

#[test]
fn a_pool_keeps_the_locks_that_it_can_renew_in_an_interval() {
    assert_carries(&[(pool(1_300), held(200, 30)), (pool(3_900), held(64, 30))]);
}

#[test]
fn a_distant_store_with_room_keeps_all_locks() {
    let renews = |renews, model| Model { renews, ..model };
    assert_carries(&[
        (unlimited(8_000), held(1_000, 30)),
        (renews(Renews::Each, unlimited(7_000)), held(1_000, 30)),
        (renews(Renews::Each, unlimited(1_100)), held(30, 5)),
        (renews(Renews::Loop, unlimited(1_000)), held(50, 30)),
    ]);
}

#[test]
fn waiters_cost_no_held_lock_on_a_serial_store() {
    let (crowd, ramp) = (held(100, 10).and_waiters(1_000), 20 * SECOND);
    let forgets_dropped = Model {
        serves_dropped: false,
        ..serial(10)
    };
    assert_carries(&[
        (serial(10), held(100, 10).and_waiters(300)),
        (serial(10), Load { ramp, ..crowd }),
        (forgets_dropped, crowd),
        (serial(10), held(100, 30).and_waiters(1_000)),
    ]);
}

#[test]
fn waiters_cost_no_held_lock_on_a_pool() {
    assert_carries(&[(pool(300), held(200, 15).and_waiters(1_000))]);
}

#[test]
fn a_burst_of_attempts_on_a_full_store_is_served_at_its_pace() {
    assert_carries(&[
        (serial(100), held(100, 30).and_takers(60, 60)),
        (pool(300), held(0, 15).and_takers(400, 30)),
        (pool(1_300), held(50, 30).and_takers(100, 60)),
    ]);
}

#[test]
fn a_store_with_room_grants_a_burst_within_the_default_wait() {
    let later = Load {
        takers_at: 20 * SECOND,
        ..held(100, 30).and_waiters(200).and_takers(200, 2)
    };
    assert_carries(&[
        (unlimited(10), held(1_000, 30).and_takers(1_000, 1)),
        (unlimited(1_500), later),
        (unlimited(3_900), held(100, 30).and_takers(200, 20)),
        (unlimited(3_900), held(100, 30).and_takers(1_000, 30)),
    ]);
}

#[test]
fn silence_costs_no_lock_and_delays_no_other_shard() {
    let beside_waiters = Load {
        takers_at: 20 * SECOND,
        ..IDLE.and_waiters(300).and_takers(300, 1)
    };
    let in_a_loop = Model {
        renews: Renews::Loop,
        ..with_fault(Fault::SilentConnection)
    };
    assert_carries(&[
        (with_fault(Fault::Outage(17)), held(300, 30)),
        (with_fault(Fault::Outage(60)), IDLE.and_takers(300, 70)),
        (with_fault(Fault::SilentShard), beside_waiters),
        (with_fault(Fault::SilentConnection), held(30, 3)),
        (with_fault(Fault::SilentConnection), held(30, 30)),
        (in_a_loop, held(30, 3)),
    ]);
}

/// A request that times out costs its connection on a store such as Kubernetes.
#[test]
#[cfg(feature = "calendar")]
fn two_hundred_jobs_that_begin_together_run_at_the_pace_of_a_pool() {
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use lock_core::{BackendCall, LockError, Observed, Per};

    static RUNS: AtomicU32 = AtomicU32::new(0);
    static TIMEOUTS: AtomicU32 = AtomicU32::new(0);
    seeded(0).block_on(async {
        let count = |call: &BackendCall<'_>| {
            TIMEOUTS.fetch_add((call.outcome == "dropped").into(), Relaxed);
        };
        let locks = Locks::new(Observed::new(Store::new(pool(300), Instant::now()), count));
        let held = locks
            .all((0..10).map(|it| ("own", it)))
            .acquire()
            .await
            .unwrap();
        for index in 0..200 {
            let job = locks.lock(("job", index)).once_per(Per::Month);
            job.spawn(async |_| Ok::<_, LockError>(RUNS.fetch_add(1, Relaxed)));
        }
        sleep(150 * SECOND).await;
        assert_eq!((RUNS.load(Relaxed), TIMEOUTS.load(Relaxed)), (200, 0));
        assert!(held.is_held());
    });
}
