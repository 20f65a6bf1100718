//! What becomes of a call in flight when its connection is replaced.

use std::sync::Arc;

use lock_core::{LockBackend, LockGuard, Locks, Quorum};
use tokio::time::timeout;

use super::clients::in_virtual_time;
use super::named::library;
use super::schedule::Fault::{self, *};
use super::store::{Design, Store};
use super::world::{NEVER, World, secs};

/// A holder after a call that was dropped under `fault`. A login takes longer than requests wait
/// for it, so the next call uses the suspect connection.
async fn after_a_dropped_call(fault: Fault) -> (Arc<World>, Locks, LockGuard) {
    let faults = [fault, SlowLogins(0.8)].map(|it| (it, 1.0, NEVER));
    let world = World::new(&library(30.0, 1, &faults));
    let store = Store::connect(&world, Design::Current).await;
    let locks = Locks::new(store.clone());
    let guard = locks.lock("held").acquire().await.unwrap();
    world.until(1.0).await;
    timeout(secs(0.3), store.renew(&[])).await.unwrap_err();
    (world, locks, guard)
}

#[test]
fn a_release_gets_its_answer_over_the_slow_connection() {
    in_virtual_time(0, async {
        let (_, _, guard) = after_a_dropped_call(SlowCommits(0.8)).await;
        guard.release().await.unwrap();
    });
}

#[test]
fn a_single_attempt_gets_its_answer_over_the_slow_connection() {
    in_virtual_time(0, async {
        let (_, locks, _guard) = after_a_dropped_call(SlowCommits(0.8)).await;
        assert!(locks.lock("free").try_acquire().await.unwrap().is_held());
    });
}

#[test]
fn a_renewal_leaves_the_dead_connection_before_its_timeout() {
    in_virtual_time(0, async {
        let (_, _, guard) = after_a_dropped_call(Silence).await;
        guard.extend(secs(60.0)).await.unwrap();
    });
}

#[test]
fn a_background_release_leaves_the_dead_connection_before_its_timeout() {
    in_virtual_time(0, async {
        let (world, _, guard) = after_a_dropped_call(Silence).await;
        let key = guard.key().clone();
        drop(guard);
        // The login and the pause before the next release take 2.8 s. With a timeout it is 4 s.
        world.until(world.now() + 3.0).await;
        assert_eq!(world.end_of(&key), None);
    });
}

/// The majority has answered, so only the quorum itself can repeat this release.
#[test]
fn a_release_leaves_the_dead_connection_of_one_member_of_a_quorum() {
    // The second call finds the time over for which requests wait for the new connection.
    for dropped_calls in [1, 2] {
        in_virtual_time(0, async {
            let faults = [Silence, SlowLogins(1.5)].map(|it| (it, 1.0, NEVER));
            let world = World::new(&library(30.0, 1, &faults));
            let store = Store::connect(&world, Design::Current).await;
            let mut members: Vec<Arc<dyn LockBackend>> = vec![Arc::new(store.clone())];
            for _ in 0..2 {
                let healthy = World::new(&library(30.0, 1, &[]));
                members.push(Arc::new(Store::connect(&healthy, Design::Current).await));
            }
            let locks = Locks::new(Quorum::new(members).unwrap());
            let guard = locks.lock("held").acquire().await.unwrap();
            let key = guard.key().clone();
            world.until(1.0).await;
            for _ in 0..dropped_calls {
                timeout(secs(0.6), store.renew(&[])).await.unwrap_err();
            }
            assert!(world.end_of(&key).is_some());
            guard.release().await.unwrap();
            world.until(world.now() + 3.0).await;
            assert_eq!(world.end_of(&key), None, "{dropped_calls} dropped calls");
        });
    }
}
