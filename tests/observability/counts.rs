//! Metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use fencelock::{LocalHandoff, Locks};
use lock_testkit::{Op, Scripted};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::{MS, ONE_AT_A_TIME, TTL, in_paused_time, life};

#[test]
fn metrics_count_outcomes_without_keys() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    metrics::with_local_recorder(&recorder, || {
        in_paused_time(life(&Scripted::honest()));
    });
    let mut counted = BTreeMap::new();
    for (key, _, _, value) in snapshotter.snapshot().into_vec() {
        let key = key.key();
        let labels: Vec<_> = key.labels().map(|label| label.value().to_owned()).collect();
        assert!(
            labels.iter().all(|label| !label.contains("secret-name")),
            "{labels:?}"
        );
        let count = match value {
            DebugValue::Counter(count) => count,
            DebugValue::Histogram(values) => values.len() as u64,
            DebugValue::Gauge(left) => {
                assert_eq!(left.into_inner(), 0.0, "{}", key.name());
                continue;
            }
        };
        counted.insert((key.name().to_owned(), labels.concat()), count);
    }
    let count = |name: &str, label: &str| {
        *counted
            .get(&(name.to_owned(), label.to_owned()))
            .unwrap_or_else(|| panic!("{name} {label}: {counted:?}"))
    };
    assert_eq!(count("fencelock_acquisitions_total", "acquired"), 2);
    assert_eq!(count("fencelock_acquisitions_total", "busy"), 1);
    assert_eq!(count("fencelock_acquisitions_total", "timed_out"), 1);
    assert_eq!(count("fencelock_acquisitions_total", "unknown"), 1);
    assert_eq!(count("fencelock_wait_seconds", "acquired"), 2);
    assert_eq!(count("fencelock_hold_seconds", ""), 2);
    assert_eq!(count("fencelock_losses_total", "absent"), 1);
    assert_eq!(count("fencelock_releases_total", "released"), 1);
    assert_eq!(count("fencelock_renewals_total", "failed"), 1);
    assert!(count("fencelock_renewals_total", "held") >= 3);
}

#[test]
fn gauges_count_held_locks_and_waiting_callers() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let gauges = || {
        let all = snapshotter.snapshot().into_vec();
        let gauges = all
            .into_iter()
            .filter_map(|(key, _, _, value)| match value {
                DebugValue::Gauge(value) => Some((key.key().name().to_owned(), value.into_inner())),
                _ => None,
            });
        gauges.collect::<BTreeMap<_, _>>()
    };
    let expected = |held: f64, waiting: f64| {
        let held = ("fencelock_held_locks".to_owned(), held);
        BTreeMap::from([held, ("fencelock_waiting_callers".to_owned(), waiting)])
    };
    metrics::with_local_recorder(&recorder, || {
        in_paused_time(async {
            let locks = Locks::new(Scripted::honest());
            let mut held = Vec::new();
            for n in 0..3_u8 {
                held.push(locks.lock((n, "k")).acquire().await.unwrap());
            }
            let busy = locks.lock((0_u8, "k"));
            let waiting: Vec<_> = (0..5)
                .map(|_| {
                    let busy = busy.clone();
                    Handle::current()
                        .spawn(async move { busy.acquire().await.unwrap().release().await })
                })
                .collect();
            sleep(MS).await;
            assert_eq!(gauges(), expected(3.0, 5.0));
            drop(held);
            for waiter in waiting {
                waiter.await.unwrap().unwrap();
            }
            sleep(TTL).await;
            // The snapshot above has set the gauges to zero.
            assert_eq!(gauges(), expected(-3.0, -5.0));
        });
    });
}

#[test]
fn a_hand_off_has_a_count_of_its_own() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let backend = Scripted::honest();
    metrics::with_local_recorder(&recorder, || {
        in_paused_time(async {
            let handoff = LocalHandoff::default().within(Duration::from_secs(3600));
            let lock = Locks::new(backend.clone()).lock("k");
            let lock = lock.with_local_handoff(handoff);
            let guard = lock.acquire().await.unwrap();
            let waits = async || lock.acquire().await.unwrap().release().await.unwrap();
            tokio::join!(waits(), waits(), async { guard.release().await.unwrap() });
        });
    });
    let mut released = BTreeMap::new();
    for (key, _, _, value) in snapshotter.snapshot().into_vec() {
        let (key, DebugValue::Counter(count)) = (key.key(), value) else {
            continue;
        };
        if key.name() == "fencelock_releases_total" {
            let outcome = key.labels().last().unwrap().value().to_owned();
            released.insert(outcome, count);
        }
    }
    let expected = [("passed_on".to_owned(), 1), ("released".to_owned(), 2)];
    assert_eq!(released, BTreeMap::from(expected));
    assert_eq!(backend.calls_of(Op::Release).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_exporter_of_the_guide_sees_the_metrics() {
    let _alone = crate::ONE_AT_A_TIME.lock().await;
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _metrics = metrics::set_default_local_recorder(&recorder);
    crate::life(&lock_testkit::Scripted::honest()).await;
    let page = recorder.handle().render();
    assert!(
        page.contains("fencelock_acquisitions_total{name=\"\",outcome=\"acquired\"} 2"),
        "{page}"
    );
}

/// Prometheus sees no increase in a counter that first appears with the value 1.
#[tokio::test(start_paused = true)]
async fn the_counters_for_alerts_start_at_zero() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let locks = Locks::new(Scripted::honest());
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let _guard = locks.lock("k").acquire().await.unwrap();
    for series in [
        "fencelock_losses_total{name=\"\",reason=\"absent\"}",
        "fencelock_losses_total{name=\"\",reason=\"unconfirmed\"}",
        "fencelock_slow_requests_total",
        "fencelock_reclaims_total{name=\"\"}",
        "fencelock_recovery_pauses_total",
    ] {
        assert_eq!(crate::scrape(&recorder, series), Some(0.0), "{series}");
    }
}
