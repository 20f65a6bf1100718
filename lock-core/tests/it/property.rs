//! Random traces of operations, faults and pauses, with callers that use the same or different
//! options.
//!
//! After every step, at most one guard is valid, no guard is valid for longer than the store's
//! entry, and fencing tokens grow. At the end nothing is left behind. `crowd.rs` does the same on
//! many threads, and `elections.rs` with the leaders of an election.
#![allow(
    clippy::disallowed_methods,
    reason = "tokio's clock alone, or real time"
)]

mod crowd;
mod elections;
mod steps;
mod world;

use std::time::Duration;

use lock_core::{DistributedLock, GuardPolicy, LocalHandoff, RenewalPolicy};
use lock_testkit::Op;
use proptest::prelude::*;
use steps::{Fault, Step, crowded_step, lingering_steps, mixed_step, stalling_step, step};
use world::{endless, run, run_with};

const MS: Duration = Duration::from_millis(1);
const TTL: Duration = Duration::from_millis(100);
const OP: Duration = Duration::from_millis(20);
/// The latest time at which an attempt is cancelled.
const LONGEST: Duration = Duration::from_millis(1000);
/// The longest extension.
const MOST_ADDED: Duration = Duration::from_millis(400);
const ACTORS: usize = 6;

/// The options in which callers differ.
const KINDS: [fn(DistributedLock) -> DistributedLock; 8] = [
    |lock| lock,
    |lock| lock.with_ttl(millis(70)),
    |lock| lock.with_label("another"),
    |lock| lock.with_renewal(RenewalPolicy::never()),
    |lock| lock.with_renewal(RenewalPolicy::default().hold_at_most(millis(40))),
    |lock| lock.with_guard(GuardPolicy::LeaveToExpire),
    |lock| lock.with_local_handoff(LocalHandoff::never()),
    |lock| lock.with_local_handoff(LocalHandoff::at_most(2)),
];

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[test]
fn unanswered_renewals_never_make_a_guard_outlast_its_entry() {
    // The lock is extended, and then renewed repeatedly without an answer, so that the store counts
    // from a later moment than the guard.
    run(
        vec![
            Step::Acquire(0, 0, 100),
            Step::Sleep(1),
            Step::Extend(0, 400, 60),
            Step::Sleep(1),
            Step::Faults(Op::Renew, Fault::LoseReply),
            Step::Sleep(415),
            Step::Stall(60),
            Step::Stall(60),
            Step::TryAcquire(1),
            Step::Sleep(1),
        ],
        1,
        RenewalPolicy::default(),
        true,
        false,
    );
}

/// The number of traces with `scripts/test --long`, which sets `FENCELOCK_LONG`. Without it, one
/// in 25 runs.
fn config(traces: u32) -> ProptestConfig {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    ProptestConfig {
        cases: if is_long { traces } else { traces / 25 },
        rng_seed: prop::test_runner::RngSeed::Fixed(lock_testkit::seed()),
        failure_persistence: None,
        max_shrink_iters: 3_000,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config(2_000))]

    #[test]
    fn traces_on_a_machine_that_stalls(
        steps in prop::collection::vec(stalling_step(), 1..48),
        jitter: u64,
        wakeups: bool,
        handoff: bool,
    ) {
        run(steps, jitter, RenewalPolicy::default(), wakeups, handoff);
    }
}

proptest! {
    #![proptest_config(config(5_000))]

    #[test]
    fn traces_with_renewal(
        steps in prop::collection::vec(step(), 1..32),
        jitter: u64,
        wakeups: bool,
        handoff: bool,
    ) {
        run(steps, jitter, RenewalPolicy::default(), wakeups, handoff);
    }

    #[test]
    fn traces_without_renewal(
        steps in prop::collection::vec(step(), 1..32),
        jitter: u64,
        wakeups: bool,
        handoff: bool,
    ) {
        run(steps, jitter, RenewalPolicy::never().hold_at_most(millis(250)), wakeups, handoff);
    }

    #[test]
    fn traces_with_different_options(
        steps in prop::collection::vec(mixed_step(), 16..64),
        jitter: u64,
        wakeups: bool,
        handoff: bool,
    ) {
        run(steps, jitter, RenewalPolicy::default(), wakeups, handoff);
    }

    #[test]
    fn traces_with_handoffs(
        steps in prop::collection::vec(crowded_step(), 16..64),
        jitter: u64,
        wakeups: bool,
        renewed: bool,
    ) {
        let renewal = if renewed { RenewalPolicy::default() } else { RenewalPolicy::never() };
        run(steps, jitter, renewal, wakeups, true);
    }

    #[test]
    fn traces_with_lingering_leases(
        steps in prop::collection::vec(lingering_steps(), 8..32),
        jitter: u64,
        wakeups: bool,
        renewed: bool,
    ) {
        let renewal = if renewed { RenewalPolicy::default() } else { RenewalPolicy::never() };
        run_with(steps.concat(), jitter, renewal, wakeups, endless().with_linger(OP));
    }
}
