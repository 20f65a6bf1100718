//! Many tasks record when they hold a lock. No two intervals overlap, and fencing tokens grow.

use std::assert_matches;
use std::time::Duration;

use fastrand::Rng;
use lock_core::{
    AcquireRequest, Attempt, LocalHandoff, LockBackend, LockError, LockKey, LockOptions, Locks,
    Owner, RenewalPolicy,
};
use lock_memory::{MemoryBackend, lock_core};
use lock_testkit::{History, Violation, seed};
use tokio::task::JoinSet;
use tokio::time::sleep;

const TASKS: usize = 16;
const ROUNDS: usize = 50;
const KEYS: [&str; 3] = ["a", "b", "c"];

/// Sixteen tasks take one of three locks fifty times each, and hold it for up to 2 ms. They are
/// spread over this number of simulated processes.
async fn sixteen_tasks_take_three_locks(
    history: &History,
    options: &LockOptions,
    processes: usize,
) {
    let (backend, mut tasks) = (MemoryBackend::new(), JoinSet::new());
    let processes: Vec<_> = (0..processes)
        .map(|_| Locks::new(backend.clone()).with_options(options.clone()))
        .collect();
    let mut rng = Rng::with_seed(seed());
    for (task, locks) in (0..TASKS).zip(processes.iter().cycle().cloned()) {
        let history = history.clone();
        let mut rng = rng.fork();
        tasks.spawn(async move {
            for round in 0..ROUNDS {
                let key = rng.choice(KEYS).unwrap();
                let attempt = history.attempt(key, format!("task {task}, round {round}"));
                let guard = locks.lock(key).acquire().await.unwrap();
                let hold = attempt.granted(&guard);
                sleep(Duration::from_micros(rng.u64(..2000))).await;
                hold.renewed(&guard);
                hold.released();
                if round % 4 == 0 {
                    drop(guard);
                } else {
                    guard.release().await.unwrap();
                }
            }
        });
    }
    tasks.join_all().await;
    assert_eq!(history.holds().len(), TASKS * ROUNDS);
    history.assert_sound();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holds_in_real_time_do_not_overlap_and_tokens_grow() {
    let options = LockOptions::default().with_wait(Duration::from_secs(3600));
    sixteen_tasks_take_three_locks(&History::new(), &options, TASKS).await;
}

#[tokio::test(start_paused = true)]
async fn holds_in_virtual_time_do_not_overlap_and_tokens_grow() {
    let options = LockOptions::default().with_wait(Duration::from_secs(3600));
    sixteen_tasks_take_three_locks(&History::in_paused_time(), &options, TASKS).await;
}

/// One or three processes, with default hand-off, unlimited hand-off, and none.
fn hand_off_settings() -> impl Iterator<Item = (LockOptions, usize)> {
    let endless = LocalHandoff::at_most(u16::MAX).within(Duration::from_secs(3600));
    let each = [LocalHandoff::default(), endless, LocalHandoff::never()];
    each.into_iter().flat_map(|handoff| {
        let options = LockOptions::default()
            .with_wait(Duration::from_secs(3600))
            .with_local_handoff(handoff);
        [(options.clone(), 1), (options, 3)]
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holds_with_hand_off_in_real_time_do_not_overlap_and_tokens_grow() {
    for (options, processes) in hand_off_settings() {
        sixteen_tasks_take_three_locks(&History::new(), &options, processes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn holds_with_hand_off_in_virtual_time_do_not_overlap_and_tokens_grow() {
    for (options, processes) in hand_off_settings() {
        sixteen_tasks_take_three_locks(&History::in_paused_time(), &options, processes).await;
    }
}

/// Some holders work longer than their ttl, as if their processes had been suspended.
#[tokio::test(start_paused = true)]
async fn holds_that_expire_do_not_overlap() {
    let (backend, history) = (MemoryBackend::new(), History::in_paused_time());
    let mut tasks = JoinSet::new();
    let mut rng = Rng::with_seed(seed());
    for task in 0..TASKS {
        let (history, locks) = (history.clone(), Locks::new(backend.clone()));
        let mut rng = rng.fork();
        tasks.spawn(async move {
            for _ in 0..20 {
                let lock = locks
                    .lock("k")
                    .with_ttl(Duration::from_secs(10))
                    .with_wait(Duration::from_secs(24 * 3600))
                    .with_renewal(RenewalPolicy::never());
                let attempt = history.attempt("k", format!("task {task}"));
                let guard = lock.acquire().await.unwrap();
                let hold = attempt.granted(&guard);
                sleep(Duration::from_millis(rng.u64(..20_000))).await;
                let was_held = guard.is_held();
                match guard.check() {
                    Ok(()) => hold.released(),
                    Err(LockError::Lost { .. }) => hold.lost(),
                    Err(error) => unreachable!("{error}"),
                }
                if let Err(error) = guard.release().await {
                    assert!(!was_held && error.is_lost(), "{error}");
                }
            }
        });
    }
    tasks.join_all().await;
    history.assert_sound();
}

/// Shows that the checker would find a store that loses entries.
#[tokio::test]
async fn an_eviction_is_reported_as_an_overlap() {
    let (backend, history) = (MemoryBackend::new(), History::new());
    let (key, ttl) = (LockKey::new("k").unwrap(), Duration::from_secs(30));
    for name in ["evicted", "next"] {
        let (attempt, owner) = (history.attempt("k", name), Owner::fresh(None).unwrap());
        let request = AcquireRequest::new(&key, &owner, ttl);
        let Attempt::Granted(grant) = backend.try_acquire(request).await.unwrap() else {
            unreachable!("it was evicted");
        };
        let _open = attempt.granted_for(ttl, grant.fencing.map(|range| range.last()));
        backend.evict("k");
    }
    let found = history.check();
    assert_matches!(&found[..],
        [Violation::Overlap { earlier, later }] if earlier.who == "evicted" && later.who == "next");
}
