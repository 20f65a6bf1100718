//! Damaged records cause no panic.

use std::assert_matches;

use lock_core::LockError;
use lock_testkit::seeded_mutations;

use crate::sim::{Sim, USUAL};

#[tokio::test(start_paused = true)]
async fn a_damaged_record_is_read_or_is_a_conflict() {
    let sim = Sim::new(USUAL, 1);
    let guard = sim.process().lock("k").shared().acquire().await.unwrap();
    let valid = sim.text("k");
    guard.release().await.unwrap();
    for text in seeded_mutations(&valid) {
        sim.put("k", &text);
        let status = sim.process().lock("k").status().await;
        assert_matches!(
            status,
            Ok(_) | Err(LockError::Conflict { .. }),
            "{text:?}: {status:?}"
        );
    }
}
