//! Thousands of random schedules, compared with the kit of version 0.1.3.
//!
//! No rule avoids every loss, and each rule makes some schedules worse. So only the sums count.
//! `scripts/test --long -p lock-core connections::families -- --nocapture` prints them.

use std::ops::Range;

use super::clients::run;
use super::schedule::{FAMILIES, Schedule};
use super::store::Design;

const SEEDS: Range<u64> = 90_000..93_000;

/// What [`Design::Released`] gives for [`SEEDS`] with the lock-core of commit 6c28837.
const BASELINE: Sums = Sums {
    losses: [0, 56, 125, 19, 14, 76, 25, 19, 0, 12, 95, 28],
    logins: 66_006,
};

#[derive(Debug, Default)]
struct Sums {
    /// For each of the [`FAMILIES`], the schedules with a loss that the oracle avoids.
    losses: [usize; FAMILIES.len()],
    logins: usize,
}

impl Sums {
    fn of(design: Design, schedules: &[Schedule]) -> Self {
        let mut sums = Self::default();
        for schedule in schedules {
            let score = run(schedule, design, 0);
            let family = FAMILIES.iter().position(|it| *it == schedule.family());
            sums.losses[family.unwrap()] += usize::from(score.lost > 0);
            sums.logins += score.logins;
        }
        println!(
            "{design:?}: {} of {}, {sums:?}",
            sums.total(),
            schedules.len()
        );
        sums
    }

    fn total(&self) -> usize {
        self.losses.iter().sum()
    }
}

#[test]
fn fewer_schedules_lose_a_lock_than_with_the_released_kit() {
    if std::env::var_os("FENCELOCK_LONG").is_none() {
        return lock_testkit::not_applicable("only `--long` runs thousands of schedules");
    }
    let mut schedules: Vec<_> = SEEDS.map(Schedule::random).collect();
    schedules.retain(|it| run(it, Design::Oracle, 0).lost == 0);
    let current = Sums::of(Design::Current, &schedules);
    let unchanged_store = Sums::of(Design::Released, &schedules);
    assert!(10 * current.total() <= 7 * BASELINE.total());
    assert!(current.logins <= BASELINE.logins);
    assert!(unchanged_store.total() <= BASELINE.total());
    for (index, family) in FAMILIES.iter().enumerate() {
        // Two standard deviations of the difference between two such counts.
        let before = BASELINE.losses[index];
        assert!(
            current.losses[index] <= before + (8 * before.max(1)).isqrt(),
            "{family}"
        );
    }
}
