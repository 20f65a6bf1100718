//! Scheduled jobs that get a new process for each period, as cron starts them.

use std::assert_matches;

use lock_core::{LockError, Locks, Per, Period};
use lock_record::RecordBackend;
use tokio::time::sleep;

use crate::sim::{Config, SECOND, Sim, USUAL};

const PERIODS: usize = 20;

/// Returns the number of periods in which the job has run, and the error that ended the series.
async fn run_daily(backend: impl Fn() -> RecordBackend<Sim>) -> (usize, Option<LockError>) {
    for day in 0..PERIODS {
        let job = Locks::new(backend()).lock("k").once_per(Per::Day);
        let job = job.with_time_zone("UTC");
        match job.try_with(async |_| Ok::<_, LockError>(())).await {
            Ok(result) => assert_eq!(result, Some(()), "day {day} was skipped"),
            Err(error) => return (day, Some(error)),
        }
        sleep(86_400 * SECOND).await;
    }
    (PERIODS, None)
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_in_each_period() {
    let sim = Sim::new(USUAL, 1);
    let (runs, error) = run_daily(|| sim.backend(0)).await;
    assert_eq!(runs, PERIODS, "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_again_if_the_store_loses_its_note() {
    let sim = Sim::new(USUAL, 1);
    let today = Period::now_in(Per::Day, "UTC").unwrap();
    let has_run = async || {
        let job = sim.process().lock("k").once_in(today.clone());
        let result = job.try_with(async |_| Ok::<_, LockError>(())).await;
        result.unwrap().is_some()
    };
    assert!(has_run().await && !has_run().await);
    sim.state().records.clear();
    assert!(has_run().await);
}

#[tokio::test(start_paused = true)]
async fn a_job_is_rejected_immediately_without_stamps() {
    let sim = Sim::new(USUAL, 1);
    let (runs, error) = run_daily(|| sim.backend(0).without_stamps()).await;
    assert_matches!(error, Some(LockError::Invalid { .. }));
    assert!(runs == 0 && error.unwrap().to_string().contains("without_stamps"));
}

#[tokio::test(start_paused = true)]
async fn on_a_store_without_a_clock_a_job_fails_after_six_periods() {
    let sim = Sim::new(
        Config {
            has_clock: false,
            ..USUAL
        },
        1,
    );
    let (runs, error) = run_daily(|| sim.backend(0)).await;
    assert_matches!(error, Some(LockError::Invalid { .. }));
    assert!(runs == 6 && error.unwrap().to_string().contains("timestamps"));
}
