//! The metrics of a job with a label.

use fencelock::{
    BackendError, LockBackend, LockError, Locks, MemoryBackend, OncePer, Per, Period, locked,
};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use tokio::time::sleep;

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
async fn each_call_has_an_outcome() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (locks, recorder) = (Locks::new(MemoryBackend::new()), DebuggingRecorder::new());
    let _metrics = metrics::set_default_local_recorder(&recorder);
    sleep(Period::now(Per::Month).unwrap().remaining() + TTL).await;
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
    let mut labelled: Vec<_> = all.filter(|series| series.contains("_job_")).collect();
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
    job.repeat(sleep(10 * TTL), body).await.unwrap();
    let text = log.text();
    for event in [
        "a job has failed job=\"report\"",
        "error=\"disk full\"",
        "a job could not start",
    ] {
        assert!(text.contains(event) && !text.contains("secret"), "{text}");
    }
    let mut series = recorder.snapshotter().snapshot().into_vec();
    series.retain(|(.., value)| *value != DebugValue::Counter(0));
    let series = format!("{series:?}");
    let runs = series
        .split("CompositeKey")
        .filter(|it| it.contains("fencelock_job_runs_total"));
    let runs: String = runs.collect();
    assert!(
        runs.contains("\"failed\"") && runs.contains("\"backend\""),
        "{runs}"
    );
}

/// Like [`whole_log_of`], and checks that the log does not contain the key `secret`.
pub(crate) async fn log_of(test: impl AsyncFnOnce()) -> String {
    let text = whole_log_of(test).await;
    assert!(!text.contains("secret"), "{text}");
    text
}

/// The log of `test`, which starts at the beginning of an hour.
pub(crate) async fn whole_log_of(test: impl AsyncFnOnce()) -> String {
    let (_alone, log) = (ONE_AT_A_TIME.lock().await, Log::default());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    sleep(Period::now(Per::Hour).unwrap().remaining()).await;
    Box::pin(test()).await;
    log.text()
}

fn hourly(backend: impl LockBackend) -> OncePer {
    let job = Locks::new(backend).lock("secret").once_per(Per::Hour);
    job.with_name(String::from("report"))
}

#[tokio::test(start_paused = true)]
async fn a_failure_has_the_name_of_its_job_and_its_causes() {
    let text = log_of(async || {
        let error = || anyhow::anyhow!("no such table").context("db error");
        let job = hourly(MemoryBackend::new());
        job.spawn(async move |_| Err::<(), _>(error()));
        job.with_offset(1000 * TTL).spawn(async |_| anyhow::Ok(()));
        sleep(TTL).await;
    })
    .await;
    for event in [
        "a job has failed job=\"report\"",
        "error=\"db error: no such table\"",
        "a job cannot run job=\"report\" reason=\"invalid offset",
    ] {
        assert!(text.contains(event), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_logs_the_period_of_a_holder_that_dies_after_its_end() {
    for dies in [true, false] {
        let text = log_of(async || {
            let store = MemoryBackend::new();
            let guard = hourly(store.clone()).acquire().await.unwrap().unwrap();
            let standby = hourly(store.client())
                .with_offset(100 * TTL)
                .spawn(async |_| anyhow::Ok(()));
            sleep(130 * TTL).await;
            if dies {
                store.partition();
            } else {
                guard.done().await.unwrap();
            }
            sleep(2 * TTL).await;
            standby.stop();
        })
        .await;
        let events = text.matches("a job gives up a period job=\"report\"");
        assert_eq!(events.count(), usize::from(dies), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_way_to_resign_is_logged() {
    let text = log_of(async || {
        let election = Locks::new(MemoryBackend::new()).election("secret");
        election.run(async |_| ()).await.unwrap();
        let dropped = election.run(async |_| std::future::pending::<()>().await);
        tokio::time::timeout(TTL, dropped).await.unwrap_err();
        let mut candidate = election.spawn();
        candidate.next_term().await.unwrap();
        candidate.stop().await.unwrap();
        sleep(TTL).await;
    })
    .await;
    assert_eq!(text.matches("no longer leads").count(), 3, "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_period_that_a_long_run_has_covered_is_logged() {
    let text = log_of(async || {
        hourly(MemoryBackend::new()).spawn(async |_| {
            sleep(250 * TTL).await;
            anyhow::Ok(())
        });
        sleep(501 * TTL).await;
    })
    .await;
    assert!(text.contains("a job gives up a period"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn the_limit_on_starts_is_logged_once_in_each_period() {
    let text = log_of(async || {
        let job = hourly(MemoryBackend::new()).with_max_starts(2);
        let two_hours = std::time::Duration::from_secs(7000);
        let body = async |_: &_| Err::<(), _>("disk full");
        job.repeat(sleep(two_hours), body).await.unwrap();
    })
    .await;
    let events = text
        .lines()
        .filter(|line| line.contains("a job has reached"));
    let events: Vec<_> = events.collect();
    assert_eq!(events.len(), 2, "{text}");
    for part in ["ERROR", "job=\"report\" period=\"hour ", "starts (2)"] {
        assert!(events.iter().all(|line| line.contains(part)), "{text}");
    }
    assert!(!text.contains("could not start"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_run_that_obeys_the_stop_signal_is_counted_as_cancelled() {
    let recorder = DebuggingRecorder::new();
    log_of(async || {
        let _metrics = metrics::set_default_local_recorder(&recorder);
        let job = hourly(MemoryBackend::new()).with_metric_label("report");
        let body = async |guard: &fencelock::PeriodGuard| Err::<(), _>(guard.stopped().await);
        job.repeat(sleep(TTL), body).await.unwrap();
    })
    .await;
    let series = recorder.snapshotter().snapshot().into_vec();
    let keys = series.iter().map(|(key, ..)| key.key());
    let runs = keys.filter(|key| key.name() == "fencelock_job_runs_total");
    let labels = runs.flat_map(|key| key.labels().map(metrics::Label::value));
    assert!(Vec::from_iter(labels).contains(&"cancelled"));
}
