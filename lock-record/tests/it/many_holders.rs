//! The work for a record grows linearly with its holders.

use std::assert_matches;
use std::time::Duration;

use lock_core::backend::force::{ForceCondition, ForceOutcome};
use lock_core::{ForceRelease as _, LockBackend as _, LockKey};
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;

use crate::sim::{Sim, USUAL};

/// The CPU time of this thread, which other programs do not affect.
fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap()
}

/// The CPU time to read a record with so many `holders` twice, and to remove them all.
async fn cost(holders: u32) -> Duration {
    let entry = |number| {
        let owner = format!("{number:032x}:web");
        json!({"owner": owner, "at_most": holders, "ttl_ms": 30_000, "write": "a", "granted_ms": 0})
    };
    let entries = Vec::from_iter((1..=holders).map(entry));
    let record = json!({"fencelock": 1, "key": "k", "writes": ["a"], "holders": entries});
    let sim = Sim::new(USUAL, 1);
    sim.put("k", &record.to_string());
    let backend = sim.backend(0);
    let key = LockKey::new("k").unwrap();
    let start = cpu_time();
    let holder = backend.inspect(&key).await.unwrap().unwrap();
    assert_eq!(holder.others, holders - 1);
    let condition = ForceCondition::new().with_label("web");
    let outcome = backend.force_release_if(&key, &condition).await.unwrap();
    assert_matches!(outcome, ForceOutcome::Released(_));
    cpu_time() - start
}

#[tokio::test(start_paused = true)]
async fn a_record_of_3000_holders_costs_about_as_much_as_30_records_of_100() {
    let mut ratios = Vec::new();
    for _ in 0..3 {
        let mut small = Duration::ZERO;
        for _ in 0..30 {
            small += cost(100).await;
        }
        let large = cost(3000).await;
        println!("30 records of 100 holders: {small:?}, one of 3,000: {large:?}");
        ratios.push(large.div_duration_f64(small));
        if ratios.iter().any(|ratio| *ratio < 2.0) {
            return;
        }
    }
    panic!("the large record costs {ratios:?} times as much");
}
