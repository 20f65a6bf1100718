//! The rules in `examples/service/alerts.yaml`, on the series that the example `service` exports.
//!
//! The service runs in virtual time, on a store in memory. One replica runs at a time, because a
//! thread has only one recorder.

#[allow(dead_code, unreachable_pub, reason = "the tests call its functions")]
#[path = "../../../examples/service.rs"]
mod example;
mod prometheus;

use std::time::Duration;

use fencelock::{BackendError, Locks, MemoryBackend, Moment, Per, Period};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::time::sleep;

use self::prometheus::{INTERVAL, Prometheus};
use crate::child::has_run_in_a_child;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// The replicas of one test, which begins ten minutes before midnight.
struct Shop {
    start: Moment,
    prometheus: Prometheus,
}

impl Shop {
    /// Returns `None` if this process does not run the test.
    async fn new() -> Option<Self> {
        if prometheus::is_missing() || has_run_in_a_child() {
            return None;
        }
        let today = || Period::now(Per::Day).unwrap();
        sleep(today().remaining() + SECOND).await;
        let day: jiff::civil::Date = today().name().parse().unwrap();
        let midnight = jiff::civil::DateTime::from(day.tomorrow().unwrap());
        let midnight = jiff::tz::TimeZone::system().to_timestamp(midnight);
        let start = midnight.unwrap() - 10 * MINUTE;
        sleep(today().remaining() - 10 * MINUTE).await;
        Some(Self {
            start: Moment::now(),
            prometheus: Prometheus::new(start.as_duration().as_secs_f64()),
        })
    }

    /// Runs and scrapes a new replica on `client` until `stop` resolves.
    async fn run(&mut self, instance: &str, client: &MemoryBackend, stop: impl Future) {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _metrics = metrics::set_default_local_recorder(&recorder);
        let locks = Locks::new(client.clone());
        let scrapes = async {
            loop {
                let page = recorder.handle().render();
                self.prometheus.add(instance, self.start.elapsed(), &page);
                sleep(INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            ended = Box::pin(example::run(locks.clone(), recorder.handle())) => {
                panic!("the service has ended: {ended:?}")
            }
            _ = stop => {}
            () = scrapes => {}
        }
        locks.shutdown().await;
    }

    /// Asserts that exactly these alerts have fired since the start.
    fn assert_fired(&self, alerts: &[&str]) {
        let now = self.start.elapsed();
        self.prometheus.assert_fired(now, now, alerts);
    }

    /// Asserts that exactly these alerts are firing.
    fn assert_firing(&self, alerts: &[&str]) {
        let now = self.start.elapsed();
        self.prometheus.assert_fired(now, INTERVAL, alerts);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_fires_over_midnight_and_a_restart() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    shop.run("old", &store, sleep(80 * MINUTE)).await;
    // This replica has never run the job.
    shop.run("new", &store, sleep(10 * MINUTE)).await;
    shop.assert_fired(&[]);
}

#[tokio::test(start_paused = true)]
async fn a_standby_alone_is_an_alert_and_one_beside_a_leader_is_not() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    store.steal("outbox", "stuck", 60 * MINUTE).unwrap();
    shop.run("standby", &store, sleep(3 * MINUTE)).await;
    shop.assert_fired(&["NoLeader"]);

    // Prometheus gets the series of a leader for the same three minutes.
    shop.start = Moment::now();
    shop.run("leader", &MemoryBackend::new(), sleep(3 * MINUTE))
        .await;
    shop.assert_fired(&[]);
}

#[tokio::test(start_paused = true)]
async fn the_failover_after_a_crash_is_no_alert() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    let crash = async {
        sleep(MINUTE).await;
        store.fail_until_healed(BackendError::transient("the process is gone"));
    };
    shop.run("old", &store, crash).await;
    shop.run("new", &store.client(), sleep(3 * MINUTE)).await;
    shop.assert_fired(&[]);
}

#[tokio::test(start_paused = true)]
async fn a_start_while_the_store_is_down_fires_until_the_store_is_back() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    store.fail_until_healed(BackendError::transient("connection refused"));
    let outage = async {
        sleep(70 * SECOND).await;
        store.heal();
        sleep(2 * MINUTE).await;
    };
    shop.run("one", &store, outage).await;
    shop.assert_fired(&["NoLeader"]);
    shop.assert_firing(&[]);
}

/// As when each replica exits because `connect` fails.
#[tokio::test(start_paused = true)]
async fn a_service_without_a_running_replica_fires() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    shop.run("one", &MemoryBackend::new(), sleep(MINUTE)).await;
    sleep(2 * MINUTE).await;
    shop.assert_fired(&["MetricsMissing"]);
}

#[tokio::test(start_paused = true)]
async fn an_overdue_job_fires_also_after_a_restart_until_it_has_run() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    let blocked_after_one_run = async {
        sleep(MINUTE).await;
        store.steal("report", "stuck", 600 * MINUTE).unwrap();
        sleep(79 * MINUTE).await;
    };
    shop.run("old", &store, blocked_after_one_run).await;
    shop.assert_firing(&["JobOverdue"]);
    shop.run("new", &store, sleep(2 * MINUTE)).await;
    shop.assert_firing(&["JobOverdue"]);

    store.evict("report");
    shop.run("newest", &store, sleep(2 * MINUTE)).await;
    shop.assert_firing(&[]);
}

#[tokio::test(start_paused = true)]
async fn the_first_loss_of_a_process_fires() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    let loss = async {
        sleep(MINUTE).await;
        assert!(store.evict("outbox"));
        sleep(MINUTE).await;
    };
    shop.run("one", &store, loss).await;
    shop.assert_fired(&["LockLost"]);
}

#[tokio::test(start_paused = true)]
async fn an_outage_during_a_run_fires_the_warnings() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    let outage = async {
        // The report of the new day takes 100 ms.
        sleep(10 * MINUTE + SECOND / 20).await;
        store.partition();
        sleep(40 * SECOND).await;
        store.heal();
        sleep(MINUTE).await;
    };
    shop.run("one", &store, outage).await;
    shop.assert_fired(&["JobFailed", "LockLost", "StoreSlow"]);
}

#[tokio::test(start_paused = true)]
async fn two_leaders_on_different_stores_fire() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    for instance in ["one", "other"] {
        // Prometheus gets the series of both for the same three minutes.
        shop.start = Moment::now();
        shop.run(instance, &MemoryBackend::new(), sleep(3 * MINUTE))
            .await;
    }
    shop.assert_fired(&["MultipleLeaders"]);
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_change_of_the_leader_is_no_alert() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    let later_start = async {
        sleep(2 * INTERVAL).await;
        Moment::now()
    };
    let old = shop.run("old", &store, sleep(2 * MINUTE + SECOND));
    // Replicas are scraped at different times, so Prometheus briefly sees both as leaders.
    ((), shop.start) = tokio::join!(old, later_start);
    shop.run("new", &store, sleep(3 * MINUTE)).await;
    shop.assert_fired(&[]);
}

#[tokio::test(start_paused = true)]
async fn a_crashed_run_fires_on_the_next_replica() {
    let Some(mut shop) = Shop::new().await else {
        return;
    };
    let store = MemoryBackend::new();
    let crash = async {
        // The report of the new day takes 100 ms.
        sleep(10 * MINUTE + SECOND / 20).await;
        store.fail_until_healed(BackendError::transient("the process is gone"));
    };
    shop.run("old", &store, crash).await;
    shop.assert_fired(&[]);
    shop.run("new", &store.client(), sleep(5 * MINUTE)).await;
    shop.assert_fired(&["JobFailed"]);
}
