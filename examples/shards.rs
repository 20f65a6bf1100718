//! Spreads 16 shards evenly over the workers that are alive: `cargo run --example shards`.

use std::time::Duration;

use fencelock::{DistributedLock, LockError, LockGuard, Locks};
use tokio::task::{AbortHandle, JoinSet};

const SHARDS: usize = 16;
const ROUND: Duration = Duration::from_secs(1);

/// Runs `consume` in a task for each shard of this worker. Dropping the future cancels the tasks,
/// and releases their shards.
pub async fn work<F>(locks: &Locks, consume: impl Fn(usize) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut worker = Worker::default();
    loop {
        // After an error, the worker keeps the shards that it has, and tries again.
        if let Err(error) = worker.rebalance(locks, &consume).await {
            eprintln!("cannot rebalance the shards: {error}");
        }
        tokio::time::sleep(ROUND).await;
    }
}

#[derive(Default)]
struct Worker {
    member: Option<LockGuard>,
    hungry: Option<LockGuard>,
    /// Each task owns the guard of its shard, so the shard is released only when its work ends.
    tasks: JoinSet<Result<(), LockError>>,
    shards: Vec<AbortHandle>,
}

impl Worker {
    async fn rebalance<F>(
        &mut self,
        locks: &Locks,
        consume: impl Fn(usize) -> F,
    ) -> Result<(), LockError>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // Forgets the tasks that have ended, for example because their lock was lost.
        while self.tasks.try_join_next().is_some() {}
        self.shards.retain(|task| !task.is_finished());

        let members = locks.lock("members").shared();
        hold(&members, &mut self.member).await?;
        let others = members.status().await?.map_or(0, |holder| holder.others);
        let workers = (others as usize).saturating_add(1);
        let minimum = SHARDS.div_euclid(workers);
        let hungry = locks.lock("hungry").shared();
        let maximum = match hungry.status().await? {
            Some(_) => minimum,
            None => SHARDS.div_ceil(workers),
        };

        while self.shards.len() > maximum
            && let Some(task) = self.shards.pop()
        {
            task.abort();
        }
        let shards = locks.any((0..SHARDS).map(|shard| ("shard", shard)));
        while self.shards.len() < maximum {
            let guard = match shards.try_acquire().await {
                Err(LockError::Busy { .. }) => break,
                guard => guard?,
            };
            let work = consume(guard.index());
            let task = self.tasks.spawn(async move { guard.run(work).await });
            self.shards.push(task);
        }

        if self.shards.len() < minimum {
            hold(&hungry, &mut self.hungry).await?;
        } else {
            self.hungry = None;
        }
        Ok(())
    }
}

/// Takes `lock`, unless `guard` still holds it.
async fn hold(lock: &DistributedLock, guard: &mut Option<LockGuard>) -> Result<(), LockError> {
    if !guard.as_ref().is_some_and(LockGuard::is_held) {
        *guard = Some(lock.acquire().await?);
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let store = fencelock::MemoryBackend::new();
    let worker = async |number: u32| {
        let consume = |shard| async move {
            println!("worker {number} takes shard {shard}");
            std::future::pending().await
        };
        work(&Locks::new(store.client()), consume).await;
    };
    let workers = async { tokio::join!(worker(1), worker(2), worker(3)) };
    let _ = tokio::time::timeout(Duration::from_secs(5), workers).await;
}
