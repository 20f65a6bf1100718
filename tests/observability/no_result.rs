//! The reports of a run that was killed, and of a job that has no starts left.

use fencelock::{Locks, MemoryBackend, OncePer, Per};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use tokio::time::sleep;

use crate::jobs::log_of;
use crate::{MS, TTL, scrape};

type Configure = fn(OncePer) -> OncePer;

fn hourly(locks: &Locks) -> OncePer {
    locks
        .lock("secret")
        .once_per(Per::Hour)
        .with_metric_label("report")
}

fn count(recorder: &PrometheusRecorder, outcome: &str) -> Option<f64> {
    let series = format!("fencelock_job_runs_total{{name=\"report\",outcome=\"{outcome}\"}}");
    scrape(recorder, &series)
}

#[tokio::test(start_paused = true)]
async fn a_killed_run_is_reported_once() {
    let cases: [(Configure, bool); 4] = [
        (|job| job, true),
        (|job| job.with_max_starts(3), true),
        (OncePer::any_result, true),
        (OncePer::any_result, false),
    ];
    for (option, has_recorded_its_start) in cases {
        let recorder = PrometheusBuilder::new().build_recorder();
        let text = log_of(async || {
            let _metrics = metrics::set_default_local_recorder(&recorder);
            let store = MemoryBackend::new().with_latency(2 * MS);
            let job = |client| option(hourly(&Locks::new(client)));
            let earlier = job(store.client()).acquire().await.unwrap().unwrap();
            earlier.done().await.unwrap();
            sleep(120 * TTL).await;
            let _guard = job(store.clone()).acquire().await.unwrap();
            if has_recorded_its_start {
                sleep(TTL).await;
            }
            store.partition();
            let replicas = [(); 3].map(|()| job(store.client()).spawn(async |_| anyhow::Ok(())));
            sleep(121 * TTL).await;
            assert_eq!(count(&recorder, "no_result"), Some(1.0));
            sleep(240 * TTL).await;
            replicas.iter().for_each(fencelock::JobHandle::stop);
        })
        .await;
        assert_eq!(
            text.matches("has left no result job=\"report\"").count(),
            1,
            "{text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_ends_in_any_other_way_is_not_reported_even_if_its_record_is_late() {
    for end in ["failure", "drop", "shutdown", "long run"] {
        let text = log_of(async || {
            let store = MemoryBackend::new().with_latency(2 * MS);
            let distant = Locks::new(store.client().with_latency(300 * MS));
            let guard = hourly(&distant).acquire().await.unwrap().unwrap();
            let next = hourly(&Locks::new(store)).spawn(async |_| anyhow::Ok(()));
            sleep(TTL).await;
            match end {
                "failure" => guard.failed().await,
                "drop" => drop(guard),
                "shutdown" => assert!(tokio::join!(distant.shutdown(), guard.failed()).0),
                _ => {
                    sleep(250 * TTL).await;
                    guard.done().await.unwrap();
                }
            }
            sleep(120 * TTL).await;
            next.stop();
        })
        .await;
        assert!(!text.contains("no result"), "{end}: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_whose_history_was_deleted_is_not_reported() {
    let text = log_of(async || {
        let locks = Locks::new(MemoryBackend::new().with_latency(2 * MS));
        let job = hourly(&locks).any_result().spawn(async |_| {
            sleep(100 * MS).await;
            anyhow::Ok(())
        });
        sleep(TTL).await;
        assert!(locks.lock("secret").forget_job_history().await.unwrap());
        sleep(121 * TTL).await;
        job.stop();
    })
    .await;
    assert!(!text.contains("no result"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn the_limit_counts_once_in_a_period_and_the_backoff_not_at_all() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let text = log_of(async || {
        let _metrics = metrics::set_default_local_recorder(&recorder);
        let job = hourly(&Locks::new(MemoryBackend::new())).with_max_starts(3);
        job.spawn(async |_| Err::<(), _>("disk full"));
        assert_eq!(count(&recorder, "too_many_starts"), Some(0.0));
        sleep(119 * TTL).await;
    })
    .await;
    let outcomes = [
        "failed",
        "too_many_starts",
        "no_result",
        "cancelled",
        "skipped",
    ];
    let counts = outcomes.map(|outcome| count(&recorder, outcome));
    assert_eq!(counts, [Some(3.0), Some(1.0), Some(0.0), None, None]);
    assert_eq!(text.lines().count(), 4, "{text}");
}
