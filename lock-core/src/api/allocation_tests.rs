//! Allocations of an uncontended pair of acquire and release.

use std::sync::Arc;

use allocation_counter::measure;

use crate::api::locks::Locks;
use crate::api::mock::NoStore;

/// The key, the lease, and for each of both requests the boxed call and the backend's own future.
const A_PAIR: u64 = 1 + 1 + 2 + 2;

/// `run` adds the signal of a loss, and nothing for its body.
const A_RUN: u64 = A_PAIR + 1;

const PAIRS: u64 = 100;

async fn pairs(locks: &Locks) {
    for _ in 0..PAIRS {
        let guard = locks.lock("order:7").acquire().await.unwrap();
        guard.release().await.unwrap();
        locks.run("order:7", async |_| ()).await.unwrap();
    }
}

#[test]
fn an_uncontended_pair_allocates_six_times_and_a_run_seven_times() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let locks = Locks::from_arc(Arc::new(NoStore));
    // Maps, lists and buffers grow during the first run.
    runtime.block_on(pairs(&locks));
    let counted = measure(|| runtime.block_on(pairs(&locks)));
    let expected = (A_PAIR + A_RUN) * PAIRS;
    // The schedule's task wakes up periodically.
    assert!(
        counted.count_total <= expected + 5,
        "{} for {PAIRS} pairs and runs",
        counted.count_total
    );
    assert_eq!(counted.count_current, 0, "nothing remains allocated");
}
