//! Random sequences of requests, and the shortest one to which a store responds incorrectly.

use fastrand::Rng;
use lock_core::backend::UNLIMITED;
use lock_core::{Capabilities, LockBackend as _, Moment, Renew};

use super::steps::{Comparison, OWNERS, Step};
use crate::cases::progress::{is_out_of_time, report_progress};
use crate::cases::steps::{is_paused, key};
use crate::cases::{affordable, case_timeout, scaled};
use crate::fixture::Fixture;
use crate::seed::seed;

/// Two clients send random requests for one lock: attempts with limits, hand-overs, renewals,
/// releases, and steps in the queue. Each must get the same response as from the model. No entry
/// expires meanwhile.
///
/// A failure prints a short sequence that reproduces it. [`seed()`] chooses the sequences.
pub async fn random_requests_get_the_answers_of_the_model<F: Fixture>(fixture: F) {
    let (one, other) = (fixture.client().await, fixture.client().await);
    let (mut random, can) = (Rng::with_seed(seed()), one.capabilities());
    let difference = async |steps: &[Step]| {
        report_progress();
        let key = key(&fixture, "model");
        let comparison = Comparison::new([&one, &other], key);
        Box::pin(comparison.run(steps)).await.err()
    };
    let (start, usual) = (Moment::now(), if is_paused(&fixture) { 300 } else { 24 });
    // Outside strict mode, a store with high latency gets fewer sequences, to leave time to shrink
    // a failing one.
    let sequences = 0..affordable(&fixture, scaled(usual, 10 * usual));
    for _ in sequences.take_while(|_| !is_out_of_time(start, case_timeout() / 4)) {
        let mut steps: Vec<_> = (0..30).map(|_| random_step(&mut random, can)).collect();
        let Some(mut found) = difference(&steps).await else {
            continue;
        };
        for index in (0..steps.len()).rev() {
            let mut shorter = steps.clone();
            shorter.remove(index);
            if let Some(again) = difference(&shorter).await {
                (steps, found) = (shorter, again);
            }
        }
        let steps: Vec<_> = steps.iter().map(|step| format!("  {step:?}")).collect();
        panic!(
            "the store differs from the model: {found}, after\n{}",
            steps.join("\n")
        );
    }
}

fn random_step(random: &mut Rng, can: Capabilities) -> Step {
    let owner = random.usize(..OWNERS);
    let limit = match random.u32(1..=5) {
        limit @ (2 | 3) if can.counted => limit,
        4 | 5 if can.shared => UNLIMITED,
        _ => 1,
    };
    match random.u8(..12) {
        0 if can.hand_over => Step::HandOver {
            from: random.usize(..OWNERS),
            owner,
        },
        1 | 2 => Step::Renew {
            owner,
            ttls: if can.any_ttl { random.u32(1..4) } else { 1 },
            how: if can.any_ttl && random.bool() {
                Renew::Exactly
            } else {
                Renew::AtLeast
            },
        },
        3..6 => Step::Release { owner },
        6..9 if can.order && can.wakeups => Step::Wait { owner, limit },
        9 if can.order => Step::Leave { owner },
        _ => Step::Try { owner, limit },
    }
}
