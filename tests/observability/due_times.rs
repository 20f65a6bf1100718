//! The gauge that says since when a repeated job is due.

use std::time::Duration;

use fencelock::{BackendError, Locks, MemoryBackend, OncePer, Per, Period};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use tokio::time::sleep;

use crate::{ONE_AT_A_TIME, scrape};

const HOUR: Duration = Duration::from_secs(3600);

/// Runs between 03:00 and 05:00.
fn nightly(client: MemoryBackend) -> OncePer {
    let job = Locks::new(client).lock("k").once_per(Per::Day);
    job.with_time_zone("UTC")
        .with_offset(3 * HOUR)
        .with_latest_start(5 * HOUR)
        .with_metric_label("report")
}

/// Waits for the next midnight, and returns it in seconds since 1970.
async fn next_midnight() -> f64 {
    let today = || Period::now_in(Per::Day, "UTC").unwrap();
    sleep(today().remaining() + Duration::from_secs(1)).await;
    let start: jiff::Timestamp = format!("{}T00:00Z", today().name()).parse().unwrap();
    start.as_duration().as_secs_f64()
}

/// When the job is due, in hours after `midnight`.
fn due(recorder: &PrometheusRecorder, midnight: f64) -> f64 {
    let series = "fencelock_job_due_timestamp_seconds{name=\"report\"}";
    (scrape(recorder, series).unwrap() - midnight) / HOUR.as_secs_f64()
}

#[tokio::test(start_paused = true)]
async fn the_due_time_advances_only_with_a_period_that_is_done() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let recorder = PrometheusBuilder::new().build_recorder();
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let midnight = next_midnight().await;
    let store = MemoryBackend::new();
    nightly(store.clone()).spawn(async |_| anyhow::Ok(()));
    assert_eq!(due(&recorder, midnight), 3.0);
    let failures = "fencelock_job_runs_total{name=\"report\",outcome=\"failed\"}";
    assert_eq!(scrape(&recorder, failures), Some(0.0));
    sleep(4 * HOUR).await;
    assert_eq!(due(&recorder, midnight), 27.0);

    sleep(22 * HOUR).await;
    store.fail_until_healed(BackendError::transient("down"));
    sleep(4 * HOUR).await;
    store.heal();
    sleep(20 * HOUR).await;
    assert_eq!(due(&recorder, midnight), 27.0);
    sleep(2 * HOUR).await;
    assert_eq!(due(&recorder, midnight), 75.0);
}

#[tokio::test(start_paused = true)]
async fn a_new_process_learns_from_the_store_whether_the_job_is_due() {
    let _alone = ONE_AT_A_TIME.lock().await;
    // The process starts inside the job's window, or after it.
    for (hour, is_done) in [(4, true), (4, false), (14, true), (14, false)] {
        let midnight = next_midnight().await;
        let store = MemoryBackend::new();
        sleep(hour * HOUR).await;
        if is_done {
            let job = nightly(store.client());
            job.with(async |_| anyhow::Ok(())).await.unwrap();
        }
        let recorder = PrometheusBuilder::new().build_recorder();
        let _metrics = metrics::set_default_local_recorder(&recorder);
        let job = nightly(store).spawn(async |_| Err::<(), _>("broken"));
        sleep(HOUR / 60).await;
        let expected = if is_done { 27.0 } else { 3.0 };
        assert_eq!(due(&recorder, midnight), expected, "at {hour}:00");
        job.stop();
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_can_never_run_is_due_from_its_start() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let recorder = PrometheusBuilder::new().build_recorder();
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let midnight = next_midnight().await;
    let job = nightly(MemoryBackend::new()).with_time_zone("Europe/Berln");
    assert!(job.spawn(async |_| anyhow::Ok(())).has_ended());
    assert!((0.0..0.01).contains(&due(&recorder, midnight)));
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_limit_notices_a_run_by_hand_within_five_minutes() {
    let _alone = ONE_AT_A_TIME.lock().await;
    // The job is at its limit, has no retries left, or is past its latest start.
    for (hour, retries) in [(4, 9), (4, 0), (9, 9)] {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _metrics = metrics::set_default_local_recorder(&recorder);
        let midnight = next_midnight().await;
        let store = MemoryBackend::new();
        let job = nightly(store.client())
            .with_max_starts(3)
            .with_max_retries(retries);
        let job = job.spawn(async |_| Err::<(), _>("broken"));
        sleep(hour * HOUR).await;
        assert_eq!(due(&recorder, midnight), 3.0);
        nightly(store).with(async |_| anyhow::Ok(())).await.unwrap();
        sleep(HOUR / 12).await;
        assert_eq!(due(&recorder, midnight), 27.0, "{hour}, {retries}");
        job.stop();
    }
}
