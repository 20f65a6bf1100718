//! Readers and semaphores keep flowing through the queue, also far from the store. In virtual time.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::UNLIMITED;
use lock_core::{DistributedLock, Locks};
use lock_memory::{MemoryBackend, lock_core};
use lock_testkit::{Faulty, Op, seed};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// The lock "k" in a new process, `each_way` from the store.
fn distant(store: &MemoryBackend, each_way: Duration) -> DistributedLock {
    let client = Faulty::around(store.client()).with_latency(each_way);
    Locks::new(client).lock("k").with_wait(HOUR)
}

/// Tasks that hold a lock again and again.
struct Users {
    grants: Arc<AtomicU32>,
    _tasks: JoinSet<()>,
}

impl Users {
    /// Spreads `count` tasks over the `processes`. They start at different times.
    fn start(processes: &[DistributedLock], count: u32, hold: Duration) -> Self {
        let (grants, mut tasks) = (Arc::new(AtomicU32::new(0)), JoinSet::new());
        for (n, lock) in (0..count).zip(processes.iter().cycle()) {
            let (lock, grants) = (lock.clone(), Arc::clone(&grants));
            tasks.spawn(async move {
                sleep(hold * n / count).await;
                loop {
                    let guard = lock.acquire().await.unwrap();
                    grants.fetch_add(1, Ordering::Relaxed);
                    sleep(hold).await;
                    guard.release().await.unwrap();
                }
            });
        }
        Self {
            grants,
            _tasks: tasks,
        }
    }

    async fn grants_within(&self, time: Duration) -> u32 {
        let before = self.grants.load(Ordering::Relaxed);
        sleep(time).await;
        self.grants.load(Ordering::Relaxed) - before
    }
}

/// Holds `lock` for a moment, and records `name` meanwhile.
async fn take_turn<T>(lock: DistributedLock, name: T, served: Arc<Mutex<Vec<T>>>) {
    let guard = lock.acquire().await.unwrap();
    served.lock().unwrap().push(name);
    sleep(10 * MS).await;
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn readers_are_back_at_their_rate_after_a_writer() {
    for processes in [1, 4, 64] {
        let store = MemoryBackend::new();
        let locks = (0..processes).map(|_| distant(&store, 5 * MS).shared());
        let readers = Users::start(&locks.collect::<Vec<_>>(), 64, 20 * MS);
        sleep(SECOND).await;
        let before = readers.grants_within(SECOND).await;
        assert!(before > 1400, "{processes} processes: {before}");
        let writer = distant(&store, 5 * MS).acquire().await.unwrap();
        sleep(100 * MS).await;
        writer.release().await.unwrap();
        let after = readers.grants_within(SECOND).await;
        assert!(after * 10 >= before * 9, "{processes}: {before}, {after}");
        assert!(distant(&store, MS).shared().try_acquire().await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_with_a_queue_keeps_its_places_in_use() {
    for (processes, users) in [(1, 60), (6, 60), (60, 60), (3, 600)] {
        let store = MemoryBackend::new();
        let locks = (0..processes).map(|_| distant(&store, 5 * MS).permits(50));
        let users = Users::start(&locks.collect::<Vec<_>>(), users, 200 * MS);
        sleep(SECOND).await;
        // Five grants a second keep one place in use.
        let in_use = users.grants_within(10 * SECOND).await / 50;
        assert!((45..=50).contains(&in_use), "{processes}: {in_use}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_waiters_of_a_process_cost_requests_by_their_grants() {
    const TASKS: usize = 2000;
    for at_most in [2, 50, UNLIMITED] {
        let store = MemoryBackend::new();
        let writer = distant(&store, MS).acquire().await.unwrap();
        let client = Faulty::around(store.client()).with_latency(MS);
        let lock = Locks::new(client.clone()).lock("k").permits(at_most);
        let (mut tasks, served) = (JoinSet::new(), Arc::default());
        for n in 0..TASKS {
            tasks.spawn(take_turn(
                lock.clone().with_wait(HOUR),
                n,
                Arc::clone(&served),
            ));
        }
        sleep(5 * SECOND).await;
        let requests = || -> usize {
            let ops = [Op::Acquire, Op::Release, Op::Leave];
            ops.iter().map(|op| client.calls_of(*op).len()).sum()
        };
        let while_busy = requests();
        assert!(while_busy < 300, "{at_most}: {while_busy}");
        writer.release().await.unwrap();
        tasks.join_all().await;
        let for_grants = requests() - while_busy;
        assert!(for_grants <= 4 * TASKS, "{at_most}: {for_grants}");
    }
}

#[tokio::test(start_paused = true)]
async fn readers_and_writers_of_one_process_are_served_in_order() {
    for kinds in ["wwr", "wrw", "rwr", "wrrwwrw", "rrwsswr"] {
        for is_held_elsewhere in [false, true] {
            let store = MemoryBackend::new();
            if is_held_elsewhere {
                store.steal("k", "other", SECOND).unwrap();
            }
            let lock = distant(&store, MS);
            let (mut tasks, served) = (JoinSet::new(), Arc::default());
            for kind in kinds.chars() {
                let lock = match kind {
                    'r' => lock.clone().shared(),
                    's' => lock.clone().permits(2),
                    _ => lock.clone(),
                };
                tasks.spawn(take_turn(lock, kind, Arc::clone(&served)));
            }
            tasks.join_all().await;
            assert_eq!(String::from_iter(&*served.lock().unwrap()), kinds);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_waiter_is_served_in_its_turn() {
    for each_way in [400 * MS, 950 * MS, 4 * SECOND] {
        // The release comes at different times between two attempts of the waiter.
        for extra in (0..10).map(|n| each_way * n / 3) {
            let store = MemoryBackend::new();
            let holder = distant(&store, MS).acquire().await.unwrap();
            let far = distant(&store, each_way).with_ttl(60 * SECOND);
            let far = far.with_op_timeout(2 * each_way + 100 * MS);
            let (mut tasks, served) = (JoinSet::new(), Arc::default());
            tasks.spawn(take_turn(far, "far", Arc::clone(&served)));
            sleep(6 * each_way).await;
            tasks.spawn(take_turn(distant(&store, MS), "near", Arc::clone(&served)));
            sleep(100 * MS + extra).await;
            holder.release().await.unwrap();
            tasks.join_all().await;
            assert_eq!(*served.lock().unwrap(), ["far", "near"], "{each_way:?}");
        }
    }
}

/// Most of them wait in their process at first.
#[tokio::test(start_paused = true)]
async fn readers_of_a_free_lock_do_not_time_out() {
    let lock = distant(&MemoryBackend::new(), 100 * MS).shared();
    let mut tasks = JoinSet::new();
    for _ in 0..1000 {
        let lock = lock.clone().with_wait(50 * MS);
        tasks.spawn(async move { lock.acquire().await });
    }
    assert!(tasks.join_all().await.iter().all(Result::is_ok));
}

/// Their futures exist, as in a branch of `select!` whose task does something else.
#[tokio::test(start_paused = true)]
async fn readers_that_are_not_polled_delay_a_writer_of_their_process_by_seconds() {
    for count in [1, 100] {
        let store = MemoryBackend::new();
        store.steal("k", "other", SECOND).unwrap();
        let writer = distant(&store, MS);
        let reader = writer.clone().shared();
        let mut readers: Vec<_> = (0..count).map(|_| Box::pin(reader.acquire())).collect();
        for reader in &mut readers {
            assert!(timeout(5 * MS, reader).await.is_err());
        }
        let guard = writer.with_wait(10 * SECOND).acquire().await.unwrap();
        guard.release().await.unwrap();
        for reader in readers {
            reader.await.unwrap().release().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_of_all_kinds_that_are_cancelled_at_random_stall_no_other() {
    let mut random = fastrand::Rng::with_seed(seed());
    for _ in 0..20 {
        let store = MemoryBackend::new();
        let processes = [1, 1, 3].map(|delay| distant(&store, delay * MS));
        let (mut tasks, served) = (JoinSet::new(), Arc::default());
        for _ in 0..200 {
            let at_most = random.choice([1, 3, 40, UNLIMITED, UNLIMITED]).unwrap();
            let lock = random.choice(&processes).unwrap().clone().permits(at_most);
            let turn = take_turn(lock, (), Arc::clone(&served));
            let (start, cancel) = (random.u32(..100) * MS, random.u32(..300) * MS);
            let is_cancelled = random.bool();
            tasks.spawn(async move {
                sleep(start).await;
                // Less than the time after which a place that was left behind counts as dead.
                let limit = if is_cancelled { cancel } else { 2900 * MS };
                timeout(limit, turn).await.is_ok() || is_cancelled
            });
        }
        assert!(tasks.join_all().await.into_iter().all(|is_fine| is_fine));
        sleep(100 * MS).await;
        assert!(processes[0].try_acquire().await.is_ok());
    }
}
