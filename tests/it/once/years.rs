//! Five machines start a daily job for 400 days, through both changes of daylight saving time.
//! Without `FENCELOCK_LONG`, only March and October run, which have these changes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use fencelock::{BackendError, Locks, MemoryBackend, Per, Period};
use futures_util::future::join_all;
use jiff::ToSpan as _;
use jiff::civil::{Date, date};
use tokio::time::sleep;

use super::{Clock, HOUR, SECOND, is_long};

const ZONE: &str = "Europe/Berlin";
const DAYS: usize = 400;

/// How a run has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Recorded,
    /// The job has succeeded, but its machine or the store failed before that was known to be
    /// recorded.
    NotRecorded,
    Failed,
    /// The call found the period done.
    Skipped,
}

struct World {
    store: MemoryBackend,
    clock: Clock,
    ends: RefCell<BTreeMap<String, Vec<End>>>,
    is_running: Cell<bool>,
}

impl World {
    /// One start by a new process, at `now` on the clock of its machine.
    async fn start(&self, now: SystemTime, random: &mut fastrand::Rng) {
        let (client, period) = (
            self.store.client(),
            Period::at(Per::Day, now, ZONE).unwrap(),
        );
        let lock = Locks::new(client.clone()).lock("job").with_wait(HOUR);
        // Returns a function that corrects the end, so that ends have the order of the runs.
        let note = |end| {
            let mut ends = self.ends.borrow_mut();
            let ends = ends.entry(period.name().to_owned()).or_default();
            let (day, index) = (period.name(), ends.len());
            ends.push(end);
            move |end| self.ends.borrow_mut().get_mut(day).unwrap()[index] = end
        };
        if random.u8(..10) == 0 {
            client.lose_next_reply();
        }
        let Some(guard) = lock.once_in(period.clone()).acquire().await.unwrap() else {
            let _ = note(End::Skipped);
            return;
        };
        let note = note(End::Failed);
        assert!(!self.is_running.replace(true), "two runs overlap");
        guard.run(sleep(random.u32(..40) * SECOND)).await.unwrap();
        self.is_running.set(false);
        match random.u8(..10) {
            0..4 => {
                guard.failed().await;
                return note(End::Failed);
            }
            // The machine dies.
            4 => {
                client.partition();
                return note(End::NotRecorded);
            }
            5 => client.fail_until_healed(BackendError::transient("down")),
            6 => client.lose_next_reply(),
            _ => {}
        }
        note(
            guard
                .done()
                .await
                .map_or(End::NotRecorded, |()| End::Recorded),
        );
    }

    /// Starts the job at this time of each day, as cron does: by a clock that is wrong by up to
    /// 30 s, and sometimes hours late.
    async fn machine(&self, days: &[Date], (hour, minute): (i8, i8), seed: u64) {
        let mut random = fastrand::Rng::with_seed(seed);
        let (ahead, behind) = (random.u32(..30) * SECOND, random.u32(..30) * SECOND);
        let now = || self.clock.now() + ahead - behind;
        for day in days {
            let due = day.at(hour, minute, 0, 0).in_tz(ZONE).unwrap();
            let due = SystemTime::try_from(due.timestamp()).unwrap();
            let delay = if random.u8(..5) == 0 { 10_000 } else { 2 };
            sleep(due.duration_since(now()).unwrap() + random.u32(..delay) * SECOND).await;
            self.start(now(), &mut random).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_day_has_one_success_unless_all_of_its_starts_fail() {
    let mut days: Vec<_> = date(2027, 1, 1).series(1.day()).take(DAYS).collect();
    days.retain(|day| is_long() || matches!(day.month(), 3 | 10));
    // At midnight the clocks disagree on the day. 02:30 is missing once a year, and repeats once.
    for time in [(0, 0), (2, 30)] {
        let world = World {
            store: crate::store(),
            clock: Clock::at("2026-12-31T12:00:00Z"),
            ends: RefCell::default(),
            is_running: Cell::new(false),
        };
        let by_hand: Vec<_> = days.iter().copied().step_by(7).collect();
        let seed = lock_testkit::seed();
        let machines = (0..6).map(|number| match number {
            5 => world.machine(&by_hand, (12, 0), seed),
            _ => world.machine(&days, time, seed ^ (number + 1)),
        });
        join_all(machines).await;

        let ends = world.ends.take();
        assert_eq!(ends.len(), days.len());
        for (day, ends) in &ends {
            let count = |end| ends.iter().filter(|it| **it == end).count();
            assert!(ends.len() >= 5, "{day}: {ends:?}");
            match ends.iter().position(|end| *end == End::Recorded) {
                Some(at) => assert_eq!(count(End::Skipped), ends.len() - at - 1, "{day}: {ends:?}"),
                None => assert_eq!(count(End::Skipped), 0, "{day}: {ends:?}"),
            }
        }
        let done = ends.values().filter(|ends| ends.contains(&End::Recorded));
        let done = done.count();
        assert!(done >= days.len() * 3 / 4, "seed {seed}");
        // Only the whole year is certain to have a day on which all starts fail.
        assert!(done < DAYS, "seed {seed}");
        sleep(Duration::from_secs(31 * 24 * 3600)).await;
        assert!(world.store.is_empty());
    }
}
