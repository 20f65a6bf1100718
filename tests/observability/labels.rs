//! `with_metric_label` on locks.

use fencelock::{LockError, LockProvider, LockSpec, Locks, MemoryBackend, Per, locked};
use lock_testkit::Scripted;
use metrics_exporter_prometheus::PrometheusBuilder;

use crate::{ONE_AT_A_TIME, life_of, scrape};

#[tokio::test(start_paused = true)]
async fn each_series_of_a_lock_has_its_label() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let recorder = PrometheusBuilder::new().build_recorder();
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let backend = Scripted::honest();
    let locks = Locks::new(backend.clone()).with_metric_label("payment");
    life_of(locks, &backend).await;

    let page = recorder.handle().render();
    let samples = page.lines().filter(|line| line.starts_with("fencelock_"));
    let mut others: Vec<_> = samples
        .filter(|it| !it.contains(r#"{name="payment""#))
        .collect();
    others.sort_unstable();
    let of_the_store = [
        "fencelock_recovery_pauses_total 0",
        "fencelock_slow_requests_total 0",
    ];
    assert_eq!(others, of_the_store);
}

#[tokio::test(start_paused = true)]
async fn the_first_loss_of_each_label_is_an_increase() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let recorder = PrometheusBuilder::new().build_recorder();
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let backend = Scripted::honest();
    let locks = Locks::new(backend.clone());
    let _plain = locks.lock("plain").acquire().await.unwrap();
    let order = locks.lock("order").with_metric_label("payment");
    let guard = order.acquire().await.unwrap();
    let losses = |name: &str| {
        let series = format!(r#"fencelock_losses_total{{name="{name}",reason="absent"}}"#);
        scrape(&recorder, &series)
    };
    assert_eq!(losses("payment"), Some(0.0));
    backend.evict("order");
    guard.lost().await;
    assert_eq!((losses("payment"), losses("")), (Some(1.0), Some(0.0)));
}

#[locked("order", metric_label = "macro", locks = locks)]
async fn pay(locks: &Locks) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_spec_the_macro_a_job_and_an_election_label_their_locks() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let recorder = PrometheusBuilder::new().build_recorder();
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let locks = Locks::new(MemoryBackend::new()).with_metric_label("replaced");
    let provider: &dyn LockProvider = &locks;
    let spec = LockSpec::new("order").with_metric_label("spec");
    provider.run(spec, async |_| ()).await.unwrap();
    pay(&locks).await.unwrap();
    let job = locks.lock("job").once_per(Per::Day);
    let job = job.with_metric_label("job");
    job.run(async |_| anyhow::Ok(())).await.unwrap();
    let election = locks.election("leader").with_metric_label("election");
    election.run(async |_| ()).await.unwrap();

    for name in ["spec", "macro", "job", "election"] {
        let series = format!(r#"fencelock_acquisitions_total{{name="{name}",outcome="acquired"}}"#);
        assert!(scrape(&recorder, &series) >= Some(1.0), "{name}");
    }
    assert!(!recorder.handle().render().contains("replaced"));
}
