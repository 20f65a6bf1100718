//! A quorum whose members pause.

use std::sync::Arc;

use fastrand::Rng;
use lock_core::{LockBackend, Locks, Quorum};
use lock_testkit::{Effect, seed};

use super::*;

fn lock_over(stores: &[Pausing]) -> DistributedLock {
    let members = stores.iter().cloned();
    let members = members.map(|store| Arc::new(store) as Arc<dyn LockBackend>);
    Locks::new(Quorum::new(members).unwrap()).lock("k")
}

/// Stores that pause for these numbers of seconds.
fn pausing<const N: usize>(seconds: [u32; N]) -> [Pausing; N] {
    seconds.map(|seconds| Pausing::until([seconds * SECOND]))
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_on_new_servers_is_granted() {
    let stores = [1900, 1950, 2000].map(|millis| Pausing::until([millis * MS]));
    let (guard, took) = timed(lock_over(&stores).try_acquire()).await;
    assert!(guard.as_ref().unwrap().is_held());
    assert_about(took, 1950 * MS);
    assert!(stores.iter().all(|store| !is_free(&store.inner)));
}

#[tokio::test(start_paused = true)]
async fn the_pause_of_a_quorum_ends_when_a_majority_can_grant() {
    for (seconds, dead, expected) in [
        ([30, 10, 20], 0, Some(20)),
        ([30, 0, 20], 0, Some(20)),
        ([0, 10, 20], 1, Some(20)),
        ([0, 0, 20], 1, Some(20)),
        ([0, 0, 20], 2, None),
    ] {
        let stores = pausing(seconds);
        for store in &stores[..dead] {
            let script = store.inner.on(Op::Acquire);
            script.always(Effect::FailBefore(refused()));
        }
        let error = lock_over(&stores).try_acquire().await.unwrap_err();
        let expected = expected.map(Duration::from_secs);
        assert_eq!(error.pause_left(), expected, "{error}");
        assert!(stores.iter().all(|store| is_free(&store.inner)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_pauses_beside_dead_ones_does_not_delay_the_retry() {
    let stores = pausing([20, 0, 0]);
    for store in &stores[1..] {
        let script = store.inner.on(Op::Acquire);
        script.next(Effect::FailBefore(refused()));
    }
    let (guard, took) = timed(lock_over(&stores).acquire()).await;
    assert!(guard.is_ok() && took < SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_paused_member_is_repaired_whether_it_responds_before_or_after_the_grant() {
    for latency in [Duration::ZERO, 20 * MS] {
        let mut stores = pausing([30, 0, 0]);
        stores[0].latency = latency;
        let guard = lock_over(&stores).try_acquire().await.unwrap();
        sleep(latency + MS).await;
        assert!(stores.iter().all(|store| !is_free(&store.inner)));
        guard.release().await.unwrap();
        assert!(stores.iter().all(|store| is_free(&store.inner)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_that_races_with_the_release_leaves_no_entry() {
    for (latency, delay) in [(20 * MS, MS), (Duration::ZERO, 20 * MS)] {
        let mut stores = pausing([30, 0, 0]);
        stores[0].latency = latency;
        let script = stores[0].inner.on(Op::Acquire);
        script.always(Effect::DelayBefore(delay));
        let guard = lock_over(&stores).try_acquire().await.unwrap();
        guard.release().await.unwrap();
        sleep(SECOND).await;
        assert!(stores.iter().all(|store| is_free(&store.inner)));
    }
}

/// The members restart without their data, one after another. Each pause overlaps with the next.
#[test]
fn a_lock_survives_a_rolling_restart() {
    let first = seed();
    for seed in (0..50).map(|run| first.wrapping_add(run)) {
        seeded(seed).block_on(async {
            let mut rng = Rng::with_seed(seed);
            let mut stores = pausing([0, 0, 0]);
            for store in &mut stores {
                store.latency = rng.u32(0..3) * MS;
            }
            rng.shuffle(&mut stores);
            let restart = |index: usize| {
                stores[index % 3].inner.evict("k");
                stores[index % 3].pause_for(TTL);
            };
            let offset = rng.usize(..3);
            let rival = lock_over(&stores);
            restart(offset);
            sleep(rng.u32(0..20_000) * MS).await;
            let guard = lock_over(&stores).try_acquire().await.unwrap();
            sleep(rng.u32(5..5000) * MS).await;
            for index in 1..7 {
                restart(offset + index);
                // One renewal, which repairs the member, precedes the next restart.
                for _ in 0..rng.u32(12..25) {
                    sleep(SECOND).await;
                    assert!(rival.try_acquire().await.is_err(), "FENCELOCK_SEED={seed}");
                    assert!(guard.is_held(), "FENCELOCK_SEED={seed}");
                }
            }
        });
    }
}
