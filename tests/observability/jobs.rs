//! The metrics of a job with a label.

use fencelock::{LockError, Locks, MemoryBackend, Per, Period, locked};
use metrics_util::debugging::DebuggingRecorder;

use crate::{ONE_AT_A_TIME, TTL};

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
