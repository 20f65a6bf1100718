//! The latest start of a repeated job.

use std::sync::Mutex;

use fencelock::JobHandle;

use super::repeat::{MINUTE, into_next, job, starts};
use super::*;

#[tokio::test(start_paused = true)]
async fn a_nightly_job_neither_starts_nor_retries_after_its_window() {
    let daily = job(&Locks::new(crate::store()), Per::Day).with_offset(3 * HOUR);
    into_next(Per::Day, 14 * HOUR).await;
    let starts = starts(daily.with_latest_start(5 * HOUR), 24 * HOUR, true).await;
    assert!(starts.len() > 5 && starts[0] == 13 * 3600, "{starts:?}");
    assert!(starts.iter().all(|it| *it < 15 * 3600), "{starts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_neither_starts_a_job_late_nor_uses_up_its_period() {
    for window in 1..8 {
        into_next(Per::Hour, Duration::ZERO).await;
        let hourly = job(&Locks::new(crate::store().with_latency(SECOND)), Per::Hour).any_result();
        let limited = hourly
            .clone()
            .with_latest_start(window * SECOND + SECOND / 2);
        let starts = starts(limited, 10 * MINUTE, false).await;
        assert_eq!(starts, Vec::from_iter((window >= 5).then_some(5)));
        assert_eq!(runs(hourly).await, starts.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_after_midnight_has_the_name_and_the_note_of_its_own_day() {
    into_next(Per::Day, SECOND).await;
    let (store, day) = (crate::store(), Period::now_in(Per::Day, "UTC").unwrap());
    let daily = job(&Locks::new(store.clone()), Per::Day).with_offset(23 * HOUR);
    into_next(Per::Day, HOUR).await;
    assert_eq!(
        starts(daily.with_latest_start(26 * HOUR), HOUR, false).await,
        [0]
    );
    sleep(22 * HOUR - MINUTE).await;
    assert_eq!(states(&store).await, [(JobState::Done, day.to_string())]);
    sleep(2 * MINUTE).await;
    assert_eq!(states(&store).await, []);
}

/// The runs of the simulation. Its times count from the beginning of the first period.
#[derive(Debug)]
struct Run {
    period: String,
    start: Duration,
    end: Duration,
    was_done: bool,
}

type Runs = Arc<Mutex<Vec<Run>>>;

/// Notes the end of a run, also if its body is dropped.
struct Running(Runs, usize, Moment);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.lock().unwrap()[self.1].end = self.2.elapsed();
    }
}

/// A replica. It is killed by a partition for good, and a shutdown that cannot reach the store.
struct Replica(MemoryBackend, Locks, JobHandle);

async fn simulate(per: Per, length: Duration, (opens, closes): (Duration, Duration), periods: u32) {
    into_next(per, Duration::ZERO).await;
    let (store, runs, epoch) = (crate::store(), Runs::default(), Moment::now());
    let (mut random, width) = (
        fastrand::Rng::with_seed(lock_testkit::seed()),
        closes - opens,
    );
    fastrand::seed(lock_testkit::seed());
    let replica = || {
        let (client, store, runs) = (store.client(), store.clone(), Arc::clone(&runs));
        let locks = Locks::new(client.clone());
        let job = job(&locks, per)
            .with_offset(opens)
            .with_latest_start(closes);
        let handle = job.spawn(async move |guard| {
            let (period, start) = (guard.period().to_string(), epoch.elapsed());
            let index = runs.lock().unwrap().len();
            let done = (JobState::Done, period.clone());
            runs.lock().unwrap().push(Run {
                period,
                start,
                end: Duration::MAX,
                was_done: false,
            });
            let _running = Running(Arc::clone(&runs), index, epoch);
            let was_done = states(&store).await.contains(&done);
            runs.lock().unwrap()[index].was_done = was_done;
            sleep(width.mul_f64(fastrand::f64())).await;
            Ok::<_, LockError>(())
        });
        Replica(client, locks, handle)
    };
    sleep(opens - SECOND).await;
    let mut replicas = [(); 2].map(|()| replica());
    let until = |time: Duration| sleep(time.saturating_sub(epoch.elapsed()));
    for number in 0..periods {
        let window = number * length + opens..number * length + closes;
        until(window.start - SECOND).await;
        let (period, first) = (
            Period::now_in(per, "UTC").unwrap().to_string(),
            runs.lock().unwrap().len(),
        );
        for _ in 0..random.u32(1..4) {
            sleep(width.mul_f64(random.f64() / 3.0) * random.u32(..2)).await;
            if random.bool() {
                let dead = std::mem::replace(&mut replicas[random.usize(..2)], replica());
                dead.0.partition();
                dead.1.shutdown().await;
            } else {
                let down = BackendError::transient("down");
                replicas
                    .iter()
                    .for_each(|it| it.0.fail_until_healed(down.clone()));
                sleep(width.mul_f64(random.f64() / 2.0)).await;
                replicas.iter().for_each(|it| it.0.heal());
            }
        }
        // A ttl, and the pause after the third failure.
        let had_time = epoch.elapsed() + 75 * SECOND < window.end;
        until(window.end + width + MINUTE).await;
        let is_done = states(&store)
            .await
            .contains(&(JobState::Done, period.clone()));
        until(window.start + length - SECOND).await;
        let runs = &runs.lock().unwrap()[first..];
        let is_right = |it: &Run| it.period == period && window.contains(&it.start) && !it.was_done;
        assert!(runs.iter().all(is_right), "{period}, {window:?}: {runs:?}");
        assert!(is_done || !had_time, "{period}, {window:?}: {runs:?}");
    }
    let runs = runs.lock().unwrap();
    assert!(!runs.is_empty() && runs.is_sorted_by(|one, next| one.end <= next.start));
    assert!(replicas.iter().all(|it| !it.2.has_ended()));
    replicas.iter().for_each(|it| it.2.stop());
}

#[tokio::test(start_paused = true)]
async fn with_deaths_and_outages_each_run_starts_in_its_window_and_before_a_success() {
    let scale = if is_long() { 10 } else { 1 };
    simulate(Per::Hour, HOUR, (10 * MINUTE, 20 * MINUTE), 15 * scale).await;
    simulate(Per::Hour, HOUR, (58 * MINUTE, 68 * MINUTE), 25 * scale).await;
    simulate(
        Per::Day,
        24 * HOUR,
        (1438 * MINUTE, 1448 * MINUTE),
        3 * scale,
    )
    .await;
}
