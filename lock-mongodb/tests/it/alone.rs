//! Many locks that must be renewed in time, so no other program may run at the same time.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "tests"
)]

#[allow(dead_code, reason = "each test target needs a part")]
mod support;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use lock_core::{LockGuard, Locks, Moment};
use lock_mongodb::MongodbBackend;
use lock_testkit::HeldLocks;
use mongodb::bson::doc;
use tokio::sync::Mutex;
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::support::{SECOND, WEAK, locks, needs_server, start_set};

/// The tests take turns, because they share the machine and the threads of the library.
static ALONE: Mutex<()> = Mutex::const_new(());

/// The held locks have the default ttl, and the waits last longer than that.
#[tokio::test(flavor = "multi_thread")]
async fn three_hundred_locks_stay_held_beside_two_thousand_waits_which_are_all_served() {
    needs_server!();
    let _alone = ALONE.lock().await;
    let set = start_set();
    let other = locks(set.url()).await;
    let take = async |number| other.lock(("busy", number)).acquire().await.unwrap();
    // A few at a time: on a busy machine, the servers need longer for all of them than one wait.
    let busy = stream::iter(0..2000).map(take).buffer_unordered(32);
    let busy: Vec<_> = busy.collect().await;
    let ours = Locks::new(MongodbBackend::connect(set.url()).await.unwrap());
    let held = HeldLocks::take(&ours, 300, 5 * SECOND).await;

    let wait = async |number| {
        let lock = ours.lock(("busy", number)).with_wait(200 * SECOND);
        lock.acquire().await.map(drop)
    };
    let (served, kept) = tokio::join!(join_all((0..2000).map(wait)), async {
        let kept = held.hold_for(35 * SECOND).await;
        drop(busy);
        kept
    });
    assert_eq!(kept, Ok(()));
    assert_eq!(
        served
            .into_iter()
            .find_map(Result::err)
            .map(|it| it.to_string()),
        None
    );
    assert!(held.guards().iter().all(|guard| guard.is_held()));
}

/// Tries each lock in turn until `end`. Returns how often it was busy.
async fn try_to_steal(rival: &Locks, guards: &[LockGuard], end: impl Fn() -> bool) -> usize {
    let mut busy = 0;
    for guard in guards.iter().cycle().take_while(|_| !end()) {
        let attempt = rival.lock(guard.key().name()).try_acquire().await;
        assert!(attempt.is_err() || !guard.is_held(), "two holders");
        busy += usize::from(attempt.unwrap_err().is_busy());
        sleep(SECOND / 20).await;
    }
    busy
}

/// With the default settings of the locks and of MongoDB's elections.
#[tokio::test(flavor = "multi_thread")]
async fn held_locks_outlast_a_killed_primary_and_a_step_down_and_a_rival_gets_none() {
    needs_server!();
    let _alone = ALONE.lock().await;
    let mut set = start_set();
    set.set_election_timeout(10 * SECOND);
    let connect = async || Locks::new(MongodbBackend::connect(set.url() + WEAK).await.unwrap());
    let (holder, rival) = (connect().await, connect().await);
    let held = HeldLocks::take(&holder, 200, 5 * SECOND).await;
    let outlast_a_ttl = async || {
        let start = Moment::now();
        let stealing = try_to_steal(&rival, held.guards(), || start.elapsed() > 35 * SECOND);
        let (kept, busy) = tokio::join!(held.hold_for(35 * SECOND), stealing);
        assert_eq!(kept, Ok(()));
        assert!(busy > 0, "the rival has not reached the new primary");
    };

    set.members[0].stop();
    outlast_a_ttl().await;
    let second = set.primary();
    block_in_place(|| set.members[0].restart());
    let step_down = doc! { "replSetStepDown": 60, "secondaryCatchUpPeriodSecs": 30 };
    block_in_place(|| set.members[second].run("admin", step_down));
    outlast_a_ttl().await;
    assert_ne!(set.primary(), second);
}
