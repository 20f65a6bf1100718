//! Spreads 16 shards evenly over the workers that are alive: `cargo run --example shards`.

use std::time::Duration;

use fencelock::{LockError, LockGuard, Locks};
use tokio::sync::oneshot::{self, error::TryRecvError};

const SHARDS: u32 = 16;
const ROUND: Duration = Duration::from_secs(1);

/// Calls `consume` in a loop for each shard of this worker. It must return after one message, or
/// after a short wait for one. If this future is dropped, each shard finishes its message, and is
/// then released. `Locks::stop` waits for that.
pub async fn work<C, F>(locks: &Locks, consume: C)
where
    C: Fn(usize) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = ()> + Send,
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
    /// The permit for one shard more than the others have.
    extra: Option<LockGuard>,
    /// Dropping a sender tells the task of its shard to end after the current message.
    shards: Vec<oneshot::Sender<()>>,
}

impl Worker {
    async fn rebalance<C, F>(&mut self, locks: &Locks, consume: &C) -> Result<(), LockError>
    where
        C: Fn(usize) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = ()> + Send,
    {
        // Forgets the tasks that have ended, because their lock was lost.
        self.shards.retain(|task| !task.is_closed());
        let share = self.share(locks).await? as usize;
        self.shards.truncate(share);

        let shards = locks.any((0..SHARDS).map(|shard| ("shard", shard)));
        while self.shards.len() < share {
            let guard = match shards.try_acquire().await {
                Err(LockError::Busy { .. }) => break,
                guard => guard?,
            };
            let shard = guard.index();
            let consume = consume.clone();
            let (task, mut keeps_shard) = oneshot::channel();
            self.shards.push(task);
            // The task continues without its future, and releases the shard when it ends.
            drop(guard.into_guard().spawn(async move |_guard| {
                while keeps_shard.try_recv() == Err(TryRecvError::Empty) {
                    consume(shard).await;
                }
            }));
        }
        Ok(())
    }

    /// Returns how many shards this worker should have.
    async fn share(&mut self, locks: &Locks) -> Result<u32, LockError> {
        let members = locks.lock("members").shared();
        if !self.member.as_ref().is_some_and(LockGuard::is_held) {
            self.member = Some(members.acquire().await?);
        }
        let others = members.status().await?.map_or(0, |holder| holder.others);
        let workers = others.saturating_add(1);

        // The number of permits depends on the number of workers, so the name does too.
        let left_over = SHARDS.rem_euclid(workers);
        let extra = locks.lock(("extra", workers)).permits(left_over);
        self.extra
            .take_if(|permit| !permit.is_held() || permit.key() != extra.key());
        if left_over > 0 && self.extra.is_none() {
            match extra.try_acquire().await {
                Err(LockError::Busy { .. }) => {}
                permit => self.extra = Some(permit?),
            }
        }
        Ok(SHARDS
            .div_euclid(workers)
            .saturating_add(self.extra.is_some().into()))
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let store = fencelock::MemoryBackend::new();
    let worker = async |number: u32| {
        let locks = Locks::new(store.client());
        let consume = move |shard| async move {
            println!("worker {number} handles a message of shard {shard}");
            tokio::time::sleep(Duration::from_secs(2)).await;
        };
        let _ = tokio::time::timeout(Duration::from_secs(8), work(&locks, consume)).await;
        locks.stop(Duration::from_secs(20)).await;
    };
    tokio::join!(worker(1), worker(2), worker(3));
}
