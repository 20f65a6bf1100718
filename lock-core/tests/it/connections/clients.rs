//! The applications of a run: they hold locks through the faults, and count their losses and their
//! failed calls.

use std::sync::Arc;

use lock_core::backend::kit::lock;
use lock_core::{LockOptions, Locks, RenewalPolicy};
use tokio::runtime::Handle;
use tokio::select;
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
        options = lock_core::__cli::with_grace(options, grace + secs(ttl / 8.0));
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
    if has_traffic {
        send_traffic(&world, &locks, index, ttl / 20.0).await;
    }
}

/// Takes and releases a free lock after each `interval`, until the end of the run.
pub(super) async fn send_traffic(world: &World, locks: &Locks, client: usize, interval: f64) {
    let mut last_success = world.now();
    let mut record_call = |is_ok: bool| {
        let mut score = lock(&world.score);
        score.failed_calls += usize::from(!is_ok);
        score.longest_gap = score.longest_gap.max(world.now() - last_success);
        if is_ok {
            last_success = world.now();
        }
    };
    let calls = async {
        for number in 0..usize::MAX {
            sleep(secs(interval)).await;
            let attempt = locks.lock(("free", client, number)).try_acquire().await;
            record_call(attempt.is_ok());
            if let Ok(guard) = attempt {
                record_call(guard.release().await.is_ok());
            }
        }
    };
    select! { biased;
        () = world.until(world.schedule.end()) => {}
        () = calls => {}
    }
    // A gap that lasts until the end counts too.
    record_call(true);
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
        let start = |index| Handle::current().spawn(client(Arc::clone(&world), design, index));
        let clients: Vec<_> = (0..schedule.clients).map(start).collect();
        world.until(schedule.end()).await;
        for client in clients {
            client.await.unwrap();
        }
        let mut score = lock(&world.score).clone();
        score.logins -= schedule.clients * schedule.connections();
        score
    })
}
