//! Which situations cause a warning, and how many.

use std::collections::BTreeMap;
use std::sync::Arc;

use fencelock::{BackendError, LockBackend, Locks, LossReason};
use lock_testkit::{Effect, Op, Scripted};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use tokio::time::sleep;

use crate::{Log, MS, ONE_AT_A_TIME, TTL, in_paused_time};

#[tokio::test(start_paused = true)]
async fn an_outage_causes_one_warning_with_a_count() {
    let _alone = ONE_AT_A_TIME.lock().await;
    // All locks are lost, or the store fails for some of them only.
    for lost in [100, 40] {
        let (log, backend) = (Log::default(), Scripted::honest());
        let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
        let locks = Locks::new(backend.clone());
        let (mut guards, mut loss) = (Vec::new(), Vec::new());
        for n in 0..100 {
            let (name, is_lost) = (format!("k{n}"), n < lost);
            // With another ttl, a lock is renewed in other requests. An effect is for all of a
            // request.
            let ttl = if is_lost { TTL } else { 2 * TTL };
            let lock = locks.lock(&*name).with_ttl(ttl);
            let guard = lock.with_key_in_logs(n == 7).acquire().await.unwrap();
            if is_lost {
                let refused = Effect::FailBefore(BackendError::transient("refused"));
                backend.on(Op::Renew).of(&name).always(refused);
                loss.push(guard.loss());
            }
            guards.push(guard);
            sleep(50 * MS).await;
        }
        for lost in loss {
            assert_eq!(lost.lost().await, LossReason::Unconfirmed);
        }
        sleep(2 * TTL).await;
        assert_eq!(
            guards.iter().filter(|guard| guard.is_held()).count(),
            100 - lost
        );
        drop(tracing);
        let text = log.text();
        let warnings: Vec<_> = text.lines().filter(|line| line.contains("WARN")).collect();
        assert_eq!(warnings.len(), 1, "{text}");
        assert!(warnings[0].contains(&format!("count={lost}")), "{text}");
        assert!(
            text.contains("key=\"k7\"") && !text.contains("k8"),
            "{text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn many_failed_releases_cause_one_warning() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, backend) = (Log::default(), Scripted::honest());
    let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let locks = Locks::new(backend.clone()).with_ttl(TTL);
    let mut guards = Vec::new();
    for n in 0..1100_u16 {
        guards.push(locks.lock((n, "k")).acquire().await.unwrap());
    }
    let refused = Effect::FailBefore(BackendError::transient("refused"));
    backend.on(Op::Release).always(refused);
    drop(guards);
    sleep(2 * TTL).await;
    drop(tracing);
    assert_eq!(log.text().matches("too many releases").count(), 1);
}

#[test]
fn a_shutdown_is_no_loss() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    let (log, recorder) = (Log::default(), DebuggingRecorder::new());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    metrics::with_local_recorder(&recorder, || {
        in_paused_time(async {
            let locks = Locks::new(Scripted::honest()).with_key_in_logs(true);
            let guard = locks.lock("k").acquire().await.unwrap();
            assert!(locks.shutdown().await);
            assert_eq!(guard.lost().await, LossReason::ShutDown);
        });
    });
    assert_eq!(log.text(), "");
    let mut metrics = recorder.snapshotter().snapshot().into_vec();
    metrics.retain(|(.., value)| *value != DebugValue::Counter(0));
    let names: Vec<_> = metrics.iter().map(|(key, ..)| key.key().name()).collect();
    assert!(names.contains(&"fencelock_releases_total"), "{names:?}");
    assert!(!names.contains(&"fencelock_losses_total"), "{names:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_call_that_fails_to_keep_its_lock_causes_a_warning() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, backend) = (Log::default(), Scripted::honest());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let guard = Locks::new(backend.clone()).lock("k").acquire().await;
    let denied = Effect::FailBefore(BackendError::permanent("no permission"));
    backend.on(Op::Renew).always(denied);
    drop(guard.unwrap().keep_for(10 * TTL));
    sleep(TTL).await;
    assert_eq!(log.text().matches("not kept for its period").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_member_of_a_quorum_that_fails_is_logged_and_counted() {
    let _one = ONE_AT_A_TIME.lock().await;
    let (log, recorder) = (Log::default(), DebuggingRecorder::new());
    let _logging = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let _recording = metrics::set_default_local_recorder(&recorder);
    let stores = [0, 1, 2, 3, 4].map(|_| Scripted::honest());
    let refusal = BackendError::permanent("the login was refused for \"secret-name\"");
    for op in Op::ALL {
        stores[1].on(op).always(Effect::FailBefore(refusal.clone()));
        stores[4].on(op).always(Effect::HangBefore);
    }
    let members = stores.map(|store| Arc::new(store) as Arc<dyn LockBackend>);
    let locks = Locks::new(fencelock::Quorum::new(members).unwrap());
    for _ in 0..10 {
        assert_eq!(locks.lock("secret-name").status().await.unwrap(), None);
    }
    sleep(TTL).await;

    let text = log.text();
    let warnings: Vec<_> = text.lines().filter(|line| line.contains("WARN")).collect();
    let [refusing, silent] = warnings[..] else {
        panic!("{text}");
    };
    assert!(
        refusing.contains("store 2") && refusing.contains("the login was refused"),
        "{text}"
    );
    assert!(
        silent.contains("store 5") && silent.contains("no response"),
        "{text}"
    );
    assert!(!text.contains("secret-name"), "{text}");
    let mut failures = BTreeMap::new();
    for (key, _, _, value) in recorder.snapshotter().snapshot().into_vec() {
        if key.key().name() == "fencelock_quorum_failures_total" {
            let member = key.key().labels().next().unwrap().value().to_owned();
            failures.insert(member, value);
        }
    }
    let expected = ["store 2", "store 5"].map(|it| (it.to_owned(), DebugValue::Counter(10)));
    assert_eq!(failures, BTreeMap::from(expected));
}
