//! Readers and semaphores 5 ms from the server: whether they keep flowing once they have a queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fencelock::{DistributedLock, Locks, RedisBackend};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::arguments::Arguments;
use crate::client::PATIENCE;
use crate::network::Network;
use crate::rotation::{Environment, Outcome, Run, Sample, rotate_cold};

pub(crate) const RECOVERY: &str = "rate after ÷ rate before";
pub(crate) const IN_USE: &str = "permits in use";

pub(crate) const ONE_CLIENT: &str = "fencelock (redis), one client";
pub(crate) const OWN_CLIENTS: &str = "fencelock (redis), a client each";

/// A round trip takes 5 ms.
const EACH_WAY: Duration = Duration::from_micros(2500);

/// 64 readers hold the lock for 20 ms each time, and one writer comes once.
pub(crate) fn readers(environment: &Environment, arguments: &Arguments) -> Outcome {
    let second = Duration::from_millis(arguments.size(1000) as u64);
    let title = "Flow: 64 readers 5 ms from the server, before and after a writer";
    compare(title, environment, arguments, 64, async |locks| {
        let writer = locks[0].clone();
        let readers = locks.into_iter().map(DistributedLock::shared);
        let readers = Users::start(readers.collect(), Duration::from_millis(20));
        sleep(second).await;
        let before = readers.observe(second).await.grants_a_second;
        let guard = writer.acquire().await.expect("granted");
        sleep(Duration::from_millis(100)).await;
        guard.release().await.expect("released");
        sleep(second).await;
        let after = readers.observe(second).await.grants_a_second;
        readers.stop().await;
        let mut sample = Sample::new();
        sample.set(RECOVERY, after / before);
        sample.set("reads/s before", before);
        sample.set("reads/s after", after);
        sample
    })
}

/// 60 users hold one of 50 permits for 200 ms each time.
pub(crate) fn semaphore(environment: &Environment, arguments: &Arguments) -> Outcome {
    let second = Duration::from_millis(arguments.size(1000) as u64);
    let title = "Flow: 60 users of 50 permits, 5 ms from the server";
    compare(title, environment, arguments, 60, async |locks| {
        let users = locks.into_iter().map(|lock| lock.permits(50));
        let users = Users::start(users.collect(), Duration::from_millis(200));
        sleep(second).await;
        let seen = users.observe(3 * second).await;
        users.stop().await;
        let mut sample = Sample::new();
        sample.set(IN_USE, seen.holders);
        sample.set("grants/s", seen.grants_a_second);
        sample
    })
}

/// Runs `repetition` with a lock for each of `users`: all on one client, and each on its own.
fn compare(
    title: &str,
    environment: &Environment,
    arguments: &Arguments,
    users: usize,
    repetition: impl AsyncFn(Vec<DistributedLock>) -> Sample,
) -> Outcome {
    let network = Network::with_delay(environment.server.port(), EACH_WAY);
    let (url, repetition) = (&network.url, &repetition);
    let runs = [(ONE_CLIENT, 1), (OWN_CLIENTS, users)].map(|(name, clients)| {
        Run::new(name.to_owned(), move || {
            environment.runtime.block_on(async {
                let (key, mut locks) = (format!("flow:{}", fastrand::u64(..)), Vec::new());
                for _ in 0..clients {
                    let builder = RedisBackend::builder(url).with_connect_timeout(PATIENCE);
                    let backend = builder.connect().await.expect("a connection");
                    locks.push(Locks::new(backend).lock(&key));
                }
                repetition(locks.into_iter().cycle().take(users).collect()).await
            })
        })
    });
    rotate_cold(title, runs.into(), arguments.repetitions(3))
}

/// Tasks that hold their locks again and again.
pub(super) struct Users {
    counts: Arc<Counts>,
    tasks: JoinSet<()>,
}

/// Of the holds that have ended.
#[derive(Default)]
struct Counts {
    grants: AtomicU64,
    held_micros: AtomicU64,
}

struct Observation {
    grants_a_second: f64,
    /// The mean number of tasks between their grant and the call that releases it.
    holders: f64,
}

impl Users {
    pub(super) fn start(locks: Vec<DistributedLock>, hold: Duration) -> Self {
        let (counts, mut tasks) = (Arc::<Counts>::default(), JoinSet::new());
        for lock in locks {
            let counts = Arc::clone(&counts);
            tasks.spawn(async move {
                sleep(hold.mul_f64(fastrand::f64())).await;
                loop {
                    let guard = lock.acquire().await.expect("granted");
                    let start = Instant::now();
                    sleep(hold).await;
                    let held = start.elapsed().as_micros() as u64;
                    counts.held_micros.fetch_add(held, Ordering::Relaxed);
                    counts.grants.fetch_add(1, Ordering::Relaxed);
                    guard.release().await.expect("released");
                }
            });
        }
        Self { counts, tasks }
    }

    async fn observe(&self, time: Duration) -> Observation {
        let take = |count: &AtomicU64| count.swap(0, Ordering::Relaxed) as f64;
        let take_both = || (take(&self.counts.grants), take(&self.counts.held_micros));
        take_both();
        let start = Instant::now();
        sleep(time).await;
        let ((grants, held_micros), seconds) = (take_both(), start.elapsed().as_secs_f64());
        Observation {
            grants_a_second: grants / seconds,
            holders: held_micros / 1e6 / seconds,
        }
    }

    pub(super) async fn stop(mut self) {
        if let Some(ended) = self.tasks.try_join_next() {
            panic!("a user has failed: {ended:?}");
        }
        self.tasks.shutdown().await;
    }
}
