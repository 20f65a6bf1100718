//! Thousands of random schedules, and the limits for their results.
//!
//! No rule avoids every loss, and each rule makes some schedules worse. So only the sums count.
//! `scripts/test --long -p lock-core connections::families -- --nocapture` prints them.
//! The limits leave room for other jitter: for a family, up to two standard deviations.

use super::clients::run;
use super::schedule::{FAMILIES, Schedule};
use super::store::Design;

#[derive(Debug, Default)]
struct Sums {
    /// For each of the [`FAMILIES`], the schedules with a loss that the oracle avoids.
    losses: [usize; FAMILIES.len()],
    all_losses: usize,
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
            sums.all_losses += usize::from(score.lost > 0);
            sums.logins += score.logins;
            sums.failed_calls += score.failed_calls;
            sums.longest_gaps += score.longest_gap;
        }
        println!("{} schedules: {sums:.0?}", schedules.len());
        sums
    }

    #[track_caller]
    fn assert_within(&self, limits: &Self) {
        for (index, family) in FAMILIES.iter().enumerate() {
            assert!(self.losses[index] <= limits.losses[index], "{family}");
        }
        assert!(self.all_losses <= limits.all_losses);
        assert!(self.logins <= limits.logins);
        assert!(self.failed_calls <= limits.failed_calls);
        assert!(self.longest_gaps <= limits.longest_gaps);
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
fn few_schedules_lose_a_lock() {
    let Some(schedules) = survivable((90_000..93_000).map(Schedule::random)) else {
        return;
    };
    Sums::of(&schedules).assert_within(&Sums {
        losses: [2, 14, 94, 7, 7, 74, 37, 12, 2, 21, 112, 20],
        all_losses: 291,
        logins: 28_000,
        failed_calls: 17_500,
        longest_gaps: 19_500.0,
    });
}

#[test]
fn few_schedules_with_slow_logins_lose_a_lock() {
    let schedules = (700_000..703_000).map(Schedule::random_with_slow_logins);
    let Some(schedules) = survivable(schedules) else {
        return;
    };
    Sums::of(&schedules).assert_within(&Sums {
        losses: [2, 21, 87, 2, 3, 77, 28, 2, 2, 33, 100, 23],
        all_losses: 273,
        logins: 24_500,
        failed_calls: 13_700,
        longest_gaps: 16_400.0,
    });
}
