//! The example `shards`, with workers that join, stop and are cut off from the store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fencelock::{Locks, MemoryBackend};
use lock_testkit::{Faulty, Op};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::SECOND;

#[path = "../../../examples/shards.rs"]
mod example;

const MESSAGE: Duration = Duration::from_millis(300);

/// The worker of each shard that is being consumed.
type Consumers = Arc<Mutex<BTreeMap<usize, usize>>>;

/// The work on one shard. A second worker on that shard poisons the mutex, which fails the test.
struct Consumer(Consumers, usize);

impl Consumer {
    fn start(consumers: Consumers, shard: usize, worker: usize) -> Self {
        let mut workers = consumers.lock().unwrap();
        assert_eq!(workers.insert(shard, worker), None, "shard {shard}");
        drop(workers);
        Self(consumers, shard)
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        if let Ok(mut workers) = self.0.lock() {
            workers.remove(&self.1);
        }
    }
}

struct Cluster {
    store: MemoryBackend,
    consumers: Consumers,
    /// The messages that were begun, and have not finished.
    unfinished: Arc<AtomicUsize>,
    workers: Vec<(MemoryBackend, JoinHandle<()>)>,
}

impl Cluster {
    /// Adds the workers one at a time, so that each finds all shards taken.
    async fn with_workers(workers: usize) -> Self {
        let mut cluster = Self {
            store: crate::store(),
            consumers: Consumers::default(),
            unfinished: Arc::default(),
            workers: Vec::new(),
        };
        for workers in 1..=workers {
            cluster.add_worker();
            sleep(SECOND * 8).await;
            cluster.assert_balanced(workers);
        }
        cluster
    }

    fn add_worker(&mut self) {
        let (client, worker) = (self.store.client(), self.workers.len());
        let (locks, consumers) = (Locks::new(client.clone()), Arc::clone(&self.consumers));
        let unfinished = Arc::clone(&self.unfinished);
        let consume = move |shard| {
            let unfinished = Arc::clone(&unfinished);
            unfinished.fetch_add(1, SeqCst);
            let consumers = Arc::clone(&consumers);
            async move {
                let _consumer = Consumer::start(consumers, shard, worker);
                sleep(MESSAGE).await;
                unfinished.fetch_sub(1, SeqCst);
            }
        };
        let task = Handle::current().spawn(async move { example::work(&locks, consume).await });
        self.workers.push((client, task));
    }

    fn assignment(&self) -> BTreeMap<usize, usize> {
        self.consumers.lock().unwrap().clone()
    }

    #[track_caller]
    fn assert_balanced(&self, workers: usize) {
        let mut counts = BTreeMap::<_, usize>::new();
        for worker in self.assignment().into_values() {
            *counts.entry(worker).or_default() += 1;
        }
        let share = 16 / workers..=16_usize.div_ceil(workers);
        assert_eq!(counts.values().sum::<usize>(), 16, "{counts:?}");
        assert_eq!(counts.len(), workers.min(16), "{counts:?}");
        assert!(counts.values().all(|n| share.contains(n)), "{counts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_new_worker_gets_its_share_and_then_no_shard_moves() {
    let cluster = Cluster::with_workers(7).await;
    let assignment = cluster.assignment();
    sleep(SECOND * 60).await;
    assert_eq!(cluster.assignment(), assignment);
}

#[tokio::test(start_paused = true)]
async fn a_spare_worker_takes_the_shard_of_one_that_stops() {
    let cluster = Cluster::with_workers(17).await;
    cluster.workers[cluster.assignment()[&0]].1.abort();
    sleep(SECOND * 4).await;
    cluster.assert_balanced(16);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_cancels_no_message() {
    let mut cluster = Cluster::with_workers(3).await;
    for worker in 0..3 {
        cluster.add_worker();
        sleep(SECOND * 5).await;
        cluster.workers[worker].1.abort();
        sleep(SECOND * 5).await;
        cluster.assert_balanced(3);
    }
    assert_eq!(cluster.unfinished.load(SeqCst), 16);
}

#[tokio::test(start_paused = true)]
async fn idle_workers_make_one_attempt_in_a_round() {
    let store = Faulty::around(crate::store());
    for _ in 0..3 {
        let locks = Locks::new(store.clone());
        Handle::current().spawn(async move { example::work(&locks, |_| sleep(MESSAGE)).await });
    }
    sleep(SECOND * 10).await;
    let before = store.calls_of(Op::Acquire).len();
    sleep(SECOND * 10).await;
    // One of the three workers has the only permit.
    assert!(store.calls_of(Op::Acquire).len() - before <= 20);
}

#[tokio::test(start_paused = true)]
async fn the_shards_of_a_partitioned_worker_move_and_it_joins_again() {
    let cluster = Cluster::with_workers(3).await;
    let (client, _) = &cluster.workers[0];
    client.partition();
    sleep(SECOND * 35).await;
    cluster.assert_balanced(2);
    client.heal();
    sleep(SECOND * 35).await;
    cluster.assert_balanced(3);
}
