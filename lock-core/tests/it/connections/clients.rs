//! The applications of a run: they hold locks through the faults, and count their losses.

use std::sync::Arc;

use lock_core::backend::kit::lock;
use lock_core::{LockOptions, Locks, RenewalPolicy};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::schedule::Schedule;
use super::store::{Design, Store};
use super::world::{Score, World, secs};

async fn client(world: Arc<World>, design: Design, index: usize) {
    let Schedule {
        ttl,
        is_command,
        held,
        has_traffic,
        ..
    } = world.schedule;
    let grace = secs(if is_command { ttl / 3.0 } else { 0.0 });
    let mut options = LockOptions::default().with_ttl(secs(ttl));
    if is_command {
        options = options.with_renewal(RenewalPolicy::per_ttl(10));
        options = options.__with_grace(grace + secs(ttl / 8.0));
    }
    let locks = Locks::new(Store::connect(&world, design).await).with_options(options);
    for number in 0..held {
        let guard = locks.lock(("held", index, number)).acquire().await.unwrap();
        let world = Arc::clone(&world);
        Handle::current().spawn(async move {
            while guard.is_held() && guard.remaining() > grace {
                let end = world.end_of(guard.key());
                let deadline = world.now() + guard.remaining().as_secs_f64();
                assert!(end >= Some(deadline), "a guard outlives its entry");
                let _ = timeout(guard.remaining() - grace, guard.lost()).await;
            }
            lock(&world.score).lost += 1;
        });
    }
    if !has_traffic {
        return;
    }
    for number in 0..usize::MAX {
        sleep(secs(ttl / 20.0)).await;
        if let Ok(guard) = locks.lock(("free", index, number)).try_acquire().await {
            let _ = guard.release().await;
        }
    }
}

pub(super) fn in_virtual_time<T>(seed: u64, run: impl Future<Output = T>) -> T {
    fastrand::seed(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(run)
}

/// `jitter` changes the random numbers of the engine, and not the faults.
pub(super) fn run(schedule: &Schedule, design: Design, jitter: u64) -> Score {
    in_virtual_time(schedule.seed ^ (jitter << 32), async {
        let world = World::new(schedule);
        for index in 0..schedule.clients {
            Handle::current().spawn(client(Arc::clone(&world), design, index));
        }
        world.until(schedule.calm() + 1.5 * schedule.ttl).await;
        let mut score = lock(&world.score).clone();
        score.logins -= schedule.clients * schedule.connections();
        score
    })
}
