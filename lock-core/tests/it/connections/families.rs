//! Thousands of random schedules, compared with the kits of versions 0.1.3 and 0.1.4.
//!
//! No rule avoids every loss, and each rule makes some schedules worse. So only the sums count.
//! `scripts/test --long -p lock-core connections::families -- --nocapture` prints them.

use std::ops::Range;

use super::clients::run;
use super::schedule::{FAMILIES, Schedule};
use super::store::Design;

const SEEDS: Range<u64> = 90_000..93_000;

/// The results for [`SEEDS`] with the lock-core of commit 6c28837, and a store that uses its kit as
/// the stores of that commit do.
const LOSSES_OF_0_1_3: Losses = [0, 56, 125, 19, 14, 76, 25, 19, 0, 12, 95, 28];
const LOGINS_OF_0_1_3: usize = 66_006;

const SEEDS_WITH_SLOW_LOGINS: Range<u64> = 700_000..703_000;

/// What [`Design::Current`] gives for [`SEEDS_WITH_SLOW_LOGINS`] with the lock-core of commit
/// 20176c1.
const SUMS_OF_0_1_4: Sums = Sums {
    losses: [0, 12, 65, 0, 1, 56, 17, 0, 0, 23, 80, 13],
    logins: 25_274,
    failed_calls: 13_732,
    longest_gaps: 16_416.0,
};

/// By how much the total of those losses varies with other jitter.
const JITTER_NOISE: usize = 11;

/// For each of the [`FAMILIES`], the schedules with a loss that the oracle avoids.
type Losses = [usize; FAMILIES.len()];

#[derive(Debug, Default)]
struct Sums {
    losses: Losses,
    logins: usize,
    failed_calls: usize,
    /// The sum over all schedules of the longest time without a successful call, in seconds.
    longest_gaps: f64,
}

impl Sums {
    fn of(schedules: &[Schedule]) -> Self {
        let mut sums = Self::default();
        for schedule in schedules {
            let score = run(schedule, Design::Current, 0);
            let family = FAMILIES.iter().position(|it| *it == schedule.family());
            sums.losses[family.unwrap()] += usize::from(score.lost > 0);
            sums.logins += score.logins;
            sums.failed_calls += score.failed_calls;
            sums.longest_gaps += score.longest_gap;
        }
        println!("{} of {}, {sums:.0?}", sums.total(), schedules.len());
        sums
    }

    fn total(&self) -> usize {
        self.losses.iter().sum()
    }

    #[track_caller]
    fn assert_no_family_loses_more_than(&self, baseline: Losses) {
        for (index, family) in FAMILIES.iter().enumerate() {
            // Two standard deviations of the difference between two such counts.
            let before = baseline[index];
            assert!(
                self.losses[index] <= before + (8 * before.max(1)).isqrt(),
                "{family}"
            );
        }
    }
}

/// The schedules in which the oracle loses no lock. `None` without `--long`.
fn survivable(schedules: impl Iterator<Item = Schedule>) -> Option<Vec<Schedule>> {
    if std::env::var_os("FENCELOCK_LONG").is_none() {
        lock_testkit::not_applicable("only `--long` runs thousands of schedules");
        return None;
    }
    let is_survivable = |schedule: &Schedule| run(schedule, Design::Oracle, 0).lost == 0;
    Some(schedules.filter(is_survivable).collect())
}

#[test]
fn fewer_schedules_lose_a_lock_than_with_version_0_1_3() {
    let Some(schedules) = survivable(SEEDS.map(Schedule::random)) else {
        return;
    };
    let current = Sums::of(&schedules);
    let baseline: usize = LOSSES_OF_0_1_3.iter().sum();
    assert!(10 * current.total() <= 7 * baseline);
    assert!(current.logins <= LOGINS_OF_0_1_3);
    current.assert_no_family_loses_more_than(LOSSES_OF_0_1_3);
}

#[test]
fn fewer_calls_fail_than_with_version_0_1_4() {
    let schedules = SEEDS_WITH_SLOW_LOGINS.map(Schedule::random_with_slow_logins);
    let Some(schedules) = survivable(schedules) else {
        return;
    };
    let current = Sums::of(&schedules);
    assert!(current.failed_calls < SUMS_OF_0_1_4.failed_calls);
    assert!(current.longest_gaps < SUMS_OF_0_1_4.longest_gaps);
    assert!(current.logins <= SUMS_OF_0_1_4.logins);
    assert!(current.total() <= SUMS_OF_0_1_4.total() + JITTER_NOISE);
    current.assert_no_family_loses_more_than(SUMS_OF_0_1_4.losses);
}
