//! The metrics of a job with a label.

use fencelock::{BackendError, LockError, Locks, MemoryBackend, Per, Period, locked};
use metrics_util::debugging::DebuggingRecorder;

use crate::{Log, ONE_AT_A_TIME, TTL};

#[locked("secret", once_per = "month", metric_label = "report", locks = locks)]
async fn report(locks: &Locks, fails: bool) -> Result<Option<()>, LockError> {
    if fails {
        Err(LockError::invalid("report", "on purpose"))
    } else {
        Ok(Some(()))
    }
}

#[tokio::test(start_paused = true)]
async fn each_call_has_an_outcome_and_other_series_keep_their_labels() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (locks, recorder) = (Locks::new(MemoryBackend::new()), DebuggingRecorder::new());
    let _metrics = metrics::set_default_local_recorder(&recorder);
    tokio::time::sleep(Period::now(Per::Month).unwrap().remaining() + TTL).await;
    let job = locks
        .lock("secret")
        .once_per(Per::Month)
        .with_metric_label("report");
    let guard = job.acquire().await.unwrap();
    job.try_acquire().await.unwrap_err();
    drop(guard);
    for fails in [true, false, false] {
        assert_eq!(report(&locks, fails).await.is_err(), fails);
    }
    let all = recorder.snapshotter().snapshot().into_vec().into_iter();
    let all = all.map(|(key, ..)| {
        let labels: Vec<_> = key.key().labels().map(metrics::Label::value).collect();
        format!("{} {}", key.key().name(), labels.join(" "))
    });
    let mut labelled: Vec<_> = all.filter(|series| series.contains("report")).collect();
    labelled.sort();
    let expected = [
        "duration_seconds report cancelled",
        "duration_seconds report done",
        "duration_seconds report failed",
        "last_success_timestamp_seconds report",
        "runs_total report busy",
        "runs_total report cancelled",
        "runs_total report done",
        "runs_total report failed",
        "runs_total report skipped",
    ];
    assert_eq!(labelled, expected.map(|it| format!("fencelock_job_{it}")));
}

#[tokio::test(start_paused = true)]
async fn the_errors_of_a_repeated_job_reach_the_log_and_the_metrics() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, store, recorder) = (
        Log::default(),
        MemoryBackend::new(),
        DebuggingRecorder::new(),
    );
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let job = Locks::new(store.clone())
        .lock("secret")
        .once_per(Per::Minute);
    let body = async |_: &_| {
        store.fail_until_healed(BackendError::transient("down"));
        Err::<(), _>("disk full")
    };
    let job = job.with_metric_label("report");
    job.repeat(tokio::time::sleep(10 * TTL), body)
        .await
        .unwrap();
    let text = log.text();
    for event in [
        "a job has failed job=\"report\"",
        "error=\"disk full\"",
        "a job could not start",
    ] {
        assert!(text.contains(event) && !text.contains("secret"), "{text}");
    }
    let series = format!("{:?}", recorder.snapshotter().snapshot().into_vec());
    let runs = series
        .split("CompositeKey")
        .filter(|it| it.contains("fencelock_job_runs_total"));
    let runs: String = runs.collect();
    assert!(
        runs.contains("\"failed\"") && runs.contains("\"backend\""),
        "{runs}"
    );
}
