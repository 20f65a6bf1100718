//! The events and the gauge of elections.

use std::future::pending;

use fencelock::{BackendError, Locks, MemoryBackend};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use crate::{Log, MS, ONE_AT_A_TIME, TTL, scrape};

#[tokio::test(start_paused = true)]
async fn the_gauge_exists_from_the_start_and_is_one_while_this_process_leads() {
    let _alone = ONE_AT_A_TIME.lock().await;
    for is_spawned in [true, false] {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _metrics = metrics::set_default_local_recorder(&recorder);
        let gauge = || scrape(&recorder, "fencelock_election_leader{name=\"outbox\"}");
        let store = MemoryBackend::new();
        let election = Locks::new(store.clone()).election("k");
        let election = election.with_metric_label("outbox");
        let mut candidacy = Box::pin(async {
            if is_spawned {
                let _candidate = election.spawn();
                pending::<()>().await;
            }
            election.run(async |_| pending::<()>().await).await
        });
        for expected in [0.0, 1.0, 0.0, 1.0] {
            if expected == 0.0 {
                store.fail_until_healed(BackendError::transient("down"));
            } else {
                store.heal();
            }
            timeout(2 * TTL, &mut candidacy).await.unwrap_err();
            assert_eq!(gauge(), Some(expected));
        }
        election.spawn().stop().await.unwrap();
        assert_eq!(gauge(), Some(1.0), "a standby does not hide the leader");
        drop(candidacy);
        sleep(MS).await;
        assert_eq!(gauge(), Some(0.0));
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_names_an_election_and_shows_its_key_only_if_that_is_allowed() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let store = MemoryBackend::new();
    let plain = Locks::new(store.clone()).election("secret");
    let labelled = plain.clone().with_metric_label("label");
    let with_key = Locks::new(store.clone()).with_key_in_logs(true);
    let with_key = with_key.election("key").with_metric_label("label");
    for (election, field) in [
        (plain, ""),
        (labelled, "election=\"label\" "),
        (with_key.clone(), "election=\"key\" "),
        (with_key.with_name("name"), "election=\"name\" "),
    ] {
        let log = Log::default();
        let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
        election.run(async |_| ()).await.unwrap();
        store.fail_until_healed(BackendError::permanent("access denied"));
        assert!(election.spawn().next_term().await.is_none());
        store.heal();
        let text = log.text();
        for event in [
            format!("this candidate leads {field}term="),
            format!("no longer leads {field}term="),
            format!("a candidate gives up {field}reason="),
        ] {
            assert!(text.contains(&event) && !text.contains("secret"), "{text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_candidate_that_stops_competing_after_a_panic_logs_one_error() {
    let _alone = ONE_AT_A_TIME.lock().await;
    for is_restarted in [false, true] {
        let log = Log::default();
        let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::ERROR));
        let mut candidate = Locks::new(MemoryBackend::new()).election("k").spawn();
        let mut worker = candidate.clone();
        let work = Handle::current().spawn(async move {
            let term = worker.next_term().await.unwrap();
            let _: Result<(), _> = term.run(async { panic!("on purpose") }).await;
        });
        assert!(work.await.unwrap_err().is_panic());
        if is_restarted {
            candidate.next_term().await.unwrap();
        }
        sleep(10 * TTL).await;
        let errors = log.text().matches("its work panicked").count();
        assert_eq!(errors, usize::from(!is_restarted), "{}", log.text());
    }
}

#[tokio::test(start_paused = true)]
async fn during_the_takeover_delay_the_gauge_is_zero_and_the_log_says_why() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let log = Log::default();
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let recorder = PrometheusBuilder::new().build_recorder();
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let gauge = || scrape(&recorder, "fencelock_election_leader{name=\"outbox\"}");
    let store = MemoryBackend::new();
    let election = Locks::new(store.clone())
        .election("k")
        .with_metric_label("outbox");
    let mut candidate = election.with_ttl(TTL).with_takeover_delay(TTL).spawn();
    sleep(MS).await;
    assert!(store.evict("k"));
    sleep(TTL).await;
    let text = log.text();
    assert_eq!(
        text.matches("waits for the takeover delay").count(),
        2,
        "{text}"
    );
    assert!(
        text.contains("lost its lock during the takeover delay"),
        "{text}"
    );
    assert!(!text.contains("leads"), "{text}");
    assert_eq!(gauge(), Some(0.0));
    candidate.next_term().await.unwrap();
    assert_eq!(gauge(), Some(1.0));
}
