//! Many waits of a client cost it no held lock.
//!
//! This is a program of its own, because the waits saturate the library's threads. All tests of a
//! process share them, so the tests of slow stores would lose their locks.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "tests"
)]

#[allow(dead_code, reason = "each test target needs a part")]
#[path = "it/support.rs"]
mod support;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use lock_core::Locks;
use lock_mongodb::MongodbBackend;
use lock_testkit::HeldLocks;

use crate::support::{SECOND, locks, needs_server, start_set};

/// The held locks have the default ttl, and the waits last longer than that.
#[tokio::test(flavor = "multi_thread")]
async fn three_hundred_locks_stay_held_beside_two_thousand_waits_which_are_all_served() {
    needs_server!();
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
