//! Allocations of an uncontended pair of acquire and release.

use std::sync::Arc;

use allocation_counter::measure;

use crate::api::locks::Locks;
use crate::api::mock::NoStore;

/// The key, the lease, and for each of both requests the boxed call and the backend's own future.
const A_PAIR: u64 = 1 + 1 + 2 + 2;

const PAIRS: u64 = 100;

async fn pairs(locks: &Locks) {
    for _ in 0..PAIRS / 2 {
        let guard = locks.lock("order:7").acquire().await.unwrap();
        guard.release().await.unwrap();
        locks.run("order:7", async |_| ()).await.unwrap();
    }
}

#[test]
fn an_uncontended_pair_allocates_six_times() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let locks = Locks::from_arc(Arc::new(NoStore));
    // Maps, lists and buffers grow during the first run.
    runtime.block_on(pairs(&locks));
    let counted = measure(|| runtime.block_on(pairs(&locks)));
    let expected = A_PAIR * PAIRS;
    // The schedule's task wakes up periodically.
    assert!(
        counted.count_total <= expected + 5,
        "{} for {PAIRS} pairs",
        counted.count_total
    );
    assert_eq!(counted.count_current, 0, "nothing remains allocated");
}
