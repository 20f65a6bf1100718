//! Several clients on one lock, while requests are lost, delayed and repeated, and stores lose
//! their data. A seed determines the faults.

use std::cell::Cell;
use std::panic::catch_unwind;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use super::*;
use fastrand::Rng;
use lock_core::Moment;
use lock_testkit::{Effect, History, HonestStore, LeakCheck, Op, seed};
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

const SHORT_TTL: Duration = Duration::from_secs(1);
const RUN: Duration = Duration::from_secs(30);

/// The stores, and the connections of each client to them.
struct World {
    stores: Vec<HonestStore>,
    clients: Vec<Vec<Scripted>>,
    /// Whether the clients may send a request twice.
    resends: bool,
    history: History,
    is_over: Cell<bool>,
}

impl World {
    fn new(rng: &mut Rng) -> Self {
        let count = if rng.bool() { 3 } else { 5 };
        let stores: Vec<_> = (0..count).map(|_| HonestStore::new()).collect();
        let resends = rng.bool();
        let connect = |_| {
            let stores = stores.iter().cloned().map(Scripted::around);
            stores
                .map(|store| if resends { store.with_resends() } else { store })
                .collect()
        };
        Self {
            clients: (0..rng.usize(2..6)).map(connect).collect(),
            stores,
            resends,
            history: History::in_paused_time(),
            is_over: Cell::new(false),
        }
    }

    fn lock_of(&self, client: usize) -> DistributedLock {
        let lock = lock_over(&self.clients[client]);
        lock.with_ttl(SHORT_TTL).with_wait(5 * SECOND)
    }

    /// Takes the lock again and again.
    async fn work(&self, client: usize, mut rng: Rng) {
        let lock = self.lock_of(client);
        while !self.is_over.get() {
            sleep(rng.u32(0..200) * MS).await;
            let attempt = self.history.attempt("k", client.to_string());
            // Some acquisitions are cancelled.
            let Ok(Ok(guard)) = timeout(rng.u32(1..10_000) * MS, lock.acquire()).await else {
                continue;
            };
            let (hold, start) = (attempt.granted(&guard), Moment::now());
            let time = rng.u32(0..3000) * MS;
            while start.elapsed() < time && guard.is_held() {
                sleep(rng.u32(1..100) * MS).await;
                if rng.u8(..) < 25 {
                    let ttl = rng.u32(100..2000) * MS;
                    hold.shortening(ttl);
                    let _ = guard.renew_for(ttl).await;
                }
                hold.renewed(&guard);
            }
            if !guard.is_held() {
                hold.lost();
            } else if rng.u8(..) < 25 {
                // As if the process had been killed.
                guard.leave_to_expire();
            } else {
                hold.released();
                let _ = guard.release().await;
            }
        }
    }

    async fn break_things(&self, mut rng: Rng) {
        let start = Moment::now();
        while start.elapsed() < RUN {
            sleep(rng.u32(1..1000) * MS).await;
            self.deliver_late_copies(|| rng.bool()).await;
            let store = rng.usize(..self.stores.len());
            match rng.u8(..10) {
                0..2 => self.lose_data(store),
                // The store restarts with its data.
                2 => self.disturb(store, &Effect::FailBefore(refused())),
                3..6 => self.heal(),
                _ => {
                    let client = rng.usize(..self.clients.len());
                    let op = Op::ALL[rng.usize(..Op::ALL.len())];
                    let effect = effect(&mut rng, op, self.resends);
                    self.clients[client][store].on(op).always(effect);
                }
            }
        }
        self.heal();
        self.is_over.set(true);
    }

    /// Applies the requests that were kept, for each connection until `goes_on` returns false.
    async fn deliver_late_copies(&self, mut goes_on: impl FnMut() -> bool) {
        for connection in self.clients.iter().flatten() {
            while goes_on()
                && let Some(call) = connection.try_next_call()
            {
                call.apply().await;
            }
        }
    }

    fn disturb(&self, store: usize, effect: &Effect) {
        for connections in &self.clients {
            for op in Op::ALL {
                connections[store].on(op).always(effect.clone());
            }
        }
    }

    fn heal(&self) {
        for connection in self.clients.iter().flatten() {
            for op in Op::ALL {
                connection.on(op).clear();
            }
        }
    }

    /// Afterwards the store stays out for the longest ttl: here, its entry has another owner.
    fn lose_data(&self, store: usize) {
        self.stores[store].with_model(|store| store.steal("k", 2 * SHORT_TTL));
    }
}

fn effect(rng: &mut Rng, op: Op, resends: bool) -> Effect {
    let delay = rng.u32(1..1500) * MS;
    match rng.u8(..11) {
        0 => Effect::FailBefore(refused()),
        1 => Effect::LoseReply(cut()),
        2 => Effect::HangBefore,
        3 => Effect::HangAfter,
        4 => Effect::DelayBoth(delay),
        5 => Effect::DelayAfter(delay),
        6 if resends => Effect::Resend,
        // Any client may repeat a request of which a late copy is harmless.
        7 | 8 if resends || op != Op::Renew => Effect::Copy,
        9 => Effect::Ask,
        _ => Effect::DelayBeforeDetached(delay),
    }
}

/// Returns how often the lock was held.
fn run(seed: u64) -> usize {
    let runtime = crate::common::seeded(seed);
    LocalSet::new().block_on(&runtime, async {
        let leaks = LeakCheck::start();
        let mut rng = Rng::with_seed(seed);
        let world = Rc::new(World::new(&mut rng));
        let mut tasks = Vec::new();
        for client in 0..world.clients.len() {
            let (world, rng) = (Rc::clone(&world), rng.fork());
            let work = async move { world.work(client, rng).await };
            tasks.push(tokio::task::spawn_local(work));
        }
        world.break_things(rng).await;
        for task in tasks {
            task.await.unwrap();
        }
        world.history.assert_sound();
        world.deliver_late_copies(|| true).await;

        // Without faults, the lock is soon free, and nothing is left behind.
        sleep(5 * SHORT_TTL).await;
        let guard = world.lock_of(0).try_acquire().await.unwrap();
        guard.release().await.unwrap();
        leaks.assert_none(TTL).await;
        assert!(are_free(&world.clients[0]));
        world.history.holds().len()
    })
}

/// `FENCELOCK_SEED` repeats a run. With `scripts/test --long` there are 5,000 runs.
#[test]
fn there_is_one_holder_whatever_fails() {
    let runs = if std::env::var_os("FENCELOCK_LONG").is_some() {
        5_000
    } else {
        40
    };
    let (first, next) = (seed(), AtomicU64::new(0));
    let some = || {
        let mut holds = 0;
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= runs {
                return holds;
            }
            let seed = first.wrapping_add(number);
            holds += catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("FENCELOCK_SEED={seed}"));
        }
    };
    // So that other tests do not wait for this one.
    let holds: usize = thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(some));
        threads.map(|thread| thread.join().unwrap()).iter().sum()
    });
    assert!(holds as u64 > runs, "{holds} holds");
}
