//! Processes with wrong wall clocks take one lock, while writes are repeated and arrive late.
//!
//! The planted faults are in the store, and take from the backend one thing that it relies on.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use lock_core::{FencingToken, ForceRelease as _, LockGuard, Locks, Moment, RenewalPolicy};
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::sim::{Config, Flaw, MS, SECOND, Sim, USUAL};

const CLIENTS: u64 = 6;

#[derive(Clone, Copy)]
struct World {
    skew: Duration,
    flaw: Option<Flaw>,
    /// `None`: timestamps end no entry.
    margin: Option<Duration>,
    /// How many clients are a new process for each attempt.
    fresh: u64,
    /// Whether the store's clock is set forward by a minute, again and again.
    jumps: bool,
}

const DESIGN: World = World {
    skew: Duration::ZERO,
    flaw: None,
    margin: Some(Duration::from_secs(2)),
    fresh: 4,
    jumps: false,
};

#[derive(Debug, Default)]
struct Log {
    grants: u32,
    overlaps: u32,
    fallen_tokens: u32,
    newest: Option<FencingToken>,
    guards: Vec<Arc<LockGuard>>,
}

impl Log {
    fn add(&mut self, guard: &Arc<LockGuard>, limit: u32) {
        self.guards.retain(|other| other.is_held());
        self.grants += 1;
        self.overlaps += u32::from(self.guards.len() >= limit as usize);
        self.fallen_tokens += u32::from(limit == 1 && guard.fencing_token() <= self.newest);
        self.newest = guard.fencing_token();
        self.guards.push(Arc::clone(guard));
    }
}

impl World {
    /// Runs an exclusive lock with the even seeds, and a semaphore with the odd ones.
    fn run(self) -> Log {
        let log = Arc::new(Mutex::new(Log::default()));
        let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
        for seed in 0..if is_long { 40 } else { 2 } {
            let mut runtime = Builder::new_current_thread();
            let runtime = runtime.enable_all().start_paused(true).build().unwrap();
            runtime.block_on(async {
                let mut config = Config {
                    repeated: 0.1,
                    late: 0.05,
                    ..USUAL
                };
                (config.skew, config.flaw) = (self.skew, self.flaw);
                let (sim, mut clients) = (Sim::new(config, seed), JoinSet::new());
                // The pauses of the backend and of lock-core.
                fastrand::seed(seed);
                for client in 0..CLIENTS {
                    clients.spawn(self.client(sim.clone(), seed, client, Arc::clone(&log)));
                }
                clients.join_all().await;
                let mut log = log.lock().unwrap();
                (log.guards, log.newest) = (Vec::new(), None);
            });
        }
        let log = std::mem::take(&mut *log.lock().unwrap());
        println!("{log:?}");
        assert!(log.grants > 50, "{log:?}");
        log
    }

    fn process(self, sim: &Sim, rng: &mut Rng) -> Locks {
        let backend = sim.backend(rng.choice([0, 0, -3600, 3600, -5, 5]).unwrap());
        Locks::new(match self.margin {
            Some(margin) => backend.with_margin(margin),
            None => backend.without_stamps(),
        })
    }

    async fn client(self, sim: Sim, seed: u64, number: u64, log: Arc<Mutex<Log>>) {
        let (mut rng, start) = (Rng::with_seed(seed * CLIENTS + number), Moment::now());
        let (mut locks, limit) = (self.process(&sim, &mut rng), 1 + seed as u32 % 2 * 2);
        while start.elapsed() < 200 * SECOND {
            sleep(MS * rng.u32(..1500)).await;
            if number < self.fresh {
                locks = self.process(&sim, &mut rng);
            }
            if self.jumps && number == 0 && start.elapsed() > 10 * SECOND && rng.u8(..5) == 0 {
                sim.state().jump += 60 * SECOND;
            }
            let (dies, ttl) = (rng.bool(), MS * rng.u32(3000..8000));
            let mut lock = locks.lock("k").permits(limit).with_ttl(ttl);
            if dies {
                lock = lock.with_renewal(RenewalPolicy::never());
            }
            let Ok(guard) = lock.try_acquire().await.map(Arc::new) else {
                continue;
            };
            log.lock().unwrap().add(&guard, limit);
            if dies {
                // Its guard stays in the log until its deadline, and is never released.
                std::mem::forget(guard);
                continue;
            }
            sleep(MS * rng.u32(..12_000)).await;
            let is_other = |other: &Arc<LockGuard>| !Arc::ptr_eq(other, &guard);
            log.lock().unwrap().guards.retain(is_other);
            let _ = Arc::into_inner(guard).unwrap().release().await;
        }
    }

    fn assert_sound(self) {
        let log = self.run();
        assert_eq!((log.overlaps, log.fallen_tokens), (0, 0), "{log:?}");
    }

    fn assert_overlaps(self) {
        let log = self.run();
        assert!(log.overlaps > 0, "{log:?}");
    }
}

fn world(change: impl FnOnce(&mut World)) -> World {
    let mut world = DESIGN;
    change(&mut world);
    world
}

#[test]
fn wrong_wall_clocks_give_no_second_holder() {
    DESIGN.assert_sound();
    world(|it| it.margin = Some(Duration::ZERO)).assert_sound();
}

#[test]
fn servers_may_differ_by_the_margin_and_no_more() {
    world(|it| it.skew = 2 * SECOND).assert_sound();
    world(|it| it.skew = 5 * SECOND).assert_overlaps();
}

#[test]
fn a_store_clock_that_jumps_misleads_only_new_processes_that_use_stamps() {
    world(|it| (it.jumps, it.fresh) = (true, 0)).assert_sound();
    world(|it| (it.jumps, it.margin) = (true, None)).assert_sound();
    world(|it| it.jumps = true).assert_overlaps();
}

#[test]
fn the_wall_clock_in_place_of_the_store_clock_is_found() {
    world(|it| it.flaw = Some(Flaw::ClientClock)).assert_overlaps();
}

#[test]
fn renewals_without_write_ids_are_found() {
    world(|it| it.flaw = Some(Flaw::DropsWriteIds)).assert_overlaps();
}

#[test]
fn a_stamp_that_is_not_rounded_up_is_found() {
    world(|it| (it.flaw, it.margin) = (Some(Flaw::HidesResolution), Some(Duration::ZERO)))
        .assert_overlaps();
}

#[tokio::test(start_paused = true)]
async fn a_store_clock_that_is_set_back_gives_no_second_holder() {
    let sim = Sim::new(USUAL, 1);
    sim.state().jump = 40 * SECOND;
    let earlier = sim.process();
    let _other = earlier.lock("other").try_acquire().await.unwrap();
    sleep(SECOND).await;
    sim.state().jump = Duration::ZERO;
    let _held = sim.process().lock("k").try_acquire().await.unwrap();
    assert!(earlier.lock("k").try_acquire().await.unwrap_err().is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_store_clock_that_is_set_back_hides_no_lock_from_a_list() {
    let sim = Sim::new(USUAL, 1);
    sim.state().jump = 3600 * SECOND;
    let earlier = sim.backend(0);
    earlier.sample_clock().await.unwrap();
    sim.state().jump = Duration::ZERO;
    let _held = sim.process().lock("k").try_acquire().await.unwrap();
    assert_eq!(earlier.list("", 9).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn tokens_grow_after_the_store_returns_with_older_records() {
    for idle in [None, Some(10 * SECOND), Some(1000 * SECOND)] {
        let sim = Sim::new(USUAL, 1);
        let token = async |locks: &Locks, name| {
            let guard = locks.lock(name).try_acquire().await.unwrap();
            let token = guard.fencing_token();
            guard.release().await.unwrap();
            token
        };
        token(&sim.process(), "k").await;
        let (backup, next) = (sim.state().records.clone(), sim.process());
        if let Some(idle) = idle {
            token(&next, "other").await;
            sleep(idle).await;
        }
        let (busy, mut last) = (sim.process(), None);
        for name in ["new", "k", "k"] {
            last = token(&busy, name).await;
        }
        sleep(2 * SECOND).await;
        sim.state().records = backup;
        assert!(token(&next, "k").await > last, "{idle:?}");
    }
}
