//! The exporters on both versions of `metrics`.

use std::collections::BTreeSet;
use std::sync::Arc;

use fencelock::{BackendError, LockBackend, Locks, MemoryBackend, Per, Quorum};
use lock_testkit::Scripted;
use tokio::time::sleep;

use crate::{MS, ONE_AT_A_TIME, TTL, life};

async fn cause_each_metric() {
    life(&Scripted::honest()).await;
    let locks = Locks::new(MemoryBackend::new());
    let job = locks
        .lock("job")
        .once_per(Per::Day)
        .with_metric_label("job");
    let repeated = job.repeat(sleep(TTL), async |_| anyhow::Ok(()));
    repeated.await.unwrap();
    let election = locks.election("leader").with_metric_label("leader");
    election.run(async |_| ()).await.unwrap();

    let members = [(); 3].map(|()| MemoryBackend::new());
    members[0].fail_until_healed(BackendError::transient("down"));
    let members = members.map(|member| Arc::new(member) as Arc<dyn LockBackend>);
    let quorum = Locks::new(Quorum::new(members).unwrap());
    quorum.run("k", async |_| sleep(MS).await).await.unwrap();
}

/// The samples of a page, without the quantiles, which each exporter estimates.
fn samples(page: &str) -> BTreeSet<&str> {
    let lines = page.lines().filter(|line| line.starts_with("fencelock_"));
    lines.filter(|line| !line.contains("quantile=")).collect()
}

#[tokio::test(start_paused = true)]
async fn both_versions_export_each_metric_of_the_guide_with_the_same_values() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let older = metrics_exporter_prometheus_0_18::PrometheusBuilder::new().build_recorder();
    let newer = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _older = metrics_0_24::set_default_local_recorder(&older);
    let _newer = metrics::set_default_local_recorder(&newer);
    cause_each_metric().await;

    let page = newer.handle().render();
    assert_eq!(samples(&page), samples(&older.handle().render()));
    let exported: BTreeSet<_> = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .collect();
    let documented: BTreeSet<_> = include_str!("../../src/guide/operations.md")
        .lines()
        .filter(|line| line.starts_with("| `fencelock_"))
        .flat_map(|row| row.split('`'))
        .filter(|word| word.starts_with("fencelock_"))
        .collect();
    assert!(!documented.is_empty());
    assert_eq!(exported, documented);
}
