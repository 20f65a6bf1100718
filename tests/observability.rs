//! Tests of log events and metrics: every outcome is reported, with bounded fields, and never an
//! owner.
//!
//! Needs a process of its own, because `tracing` decides once per process whether an event is
//! enabled.
#![cfg(all(feature = "metrics", feature = "tracing"))]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    reason = "a test"
)]

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fencelock::{
    BackendCall, BackendError, LocalHandoff, LockBackend, LockError, LockGuard, Locks, LossReason,
    MemoryBackend, Observed, RetryPolicy,
};
use lock_testkit::{Effect, Op, Scripted};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use tokio::runtime::Handle;
use tokio::time::sleep;

const MS: Duration = Duration::from_millis(1);
const TTL: Duration = Duration::from_secs(30);

/// `tracing` caches for the whole process whether an event is enabled, so tests cannot run in
/// parallel.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A writer that keeps the log.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    fn subscriber(&self, level: tracing::Level) -> impl tracing::Subscriber + Send + Sync + use<> {
        let log = self.clone();
        tracing_subscriber::fmt()
            .with_max_level(level)
            .with_ansi(false)
            .with_writer(move || log.clone())
            .finish()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A subscriber that panics at each event.
fn panicking_subscriber() -> impl tracing::Subscriber + Send + Sync {
    struct Panics;
    impl Write for Panics {
        fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
            panic!("a subscriber panics");
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::TRACE)
        .with_writer(|| Panics)
        .finish()
}

/// Causes every kind of event: acquired, busy, timed out, renewed, failed, extended, lost,
/// released.
async fn life(backend: &Scripted) {
    let locks = Locks::new(backend.clone()).with_ttl(TTL).with_label("me");
    let guard = locks.lock("secret-name").acquire().await.unwrap();
    assert!(
        locks
            .lock("secret-name")
            .try_acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    let brief = RetryPolicy::every(MS).at_most(1);
    let timed_out = locks.lock("secret-name").with_retry(brief).acquire().await;
    assert!(matches!(timed_out, Err(LockError::TimedOut { .. })));
    sleep(TTL).await;
    guard.extend(TTL).await.unwrap();
    backend
        .on(Op::Renew)
        .next(Effect::FailBefore(BackendError::transient("refused")));
    sleep(TTL).await;
    guard.release().await.unwrap();

    let guard = locks.lock("secret-name").acquire().await.unwrap();
    backend.evict("secret-name");
    assert_eq!(guard.lost().await, LossReason::Absent);
    drop(guard);

    backend
        .on(Op::Acquire)
        .next(Effect::LoseReply(BackendError::unknown("cut")));
    let unknown = locks.lock("secret-name").try_acquire().await;
    assert!(matches!(unknown, Err(LockError::Unknown { .. })));
    sleep(TTL).await;
}

#[tokio::test(start_paused = true)]
async fn every_event_is_logged_without_the_owner() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, backend) = (Log::default(), Scripted::honest());
    let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::TRACE));
    life(&backend).await;
    drop(tracing);

    let text = log.text();
    for expected in [
        "outcome=\"acquired\"",
        "outcome=\"busy\"",
        "outcome=\"timed_out\"",
        "outcome=\"unknown\"",
        "outcome=\"held\"",
        "outcome=\"failed\"",
        "outcome=\"released\"",
        "a lock was lost",
        "acquire{key=\"secret-name\"}",
        "wait",
    ] {
        assert!(text.contains(expected), "no {expected} in:\n{text}");
    }
    let owners: Vec<_> = backend
        .calls()
        .into_iter()
        .filter_map(|call| call.owner)
        .collect();
    assert!(owners.len() > 5);
    for owner in owners {
        assert!(
            !text.contains(&owner.expose()[..32]),
            "an owner in:\n{text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn keys_are_logged_at_level_debug_only() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let log = Log::default();
    let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    life(&Scripted::honest()).await;
    drop(tracing);
    let text = log.text();
    assert!(text.contains("a lock was lost"), "{text}");
    assert!(!text.contains("secret-name"), "{text}");
}

#[test]
fn metrics_count_outcomes_without_keys() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    metrics::with_local_recorder(&recorder, || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(life(&Scripted::honest()));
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
        counted.insert((key.name().to_owned(), labels.join(",")), count);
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
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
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
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let locks = Locks::new(Scripted::honest()).with_key_in_logs(true);
            let guard = locks.lock("k").acquire().await.unwrap();
            assert!(locks.shutdown().await);
            assert_eq!(guard.lost().await, LossReason::ShutDown);
        });
    });
    assert_eq!(log.text(), "");
    let metrics = recorder.snapshotter().snapshot().into_vec();
    let names: Vec<_> = metrics.iter().map(|(key, ..)| key.key().name()).collect();
    assert!(names.contains(&"fencelock_releases_total"), "{names:?}");
    assert!(!names.contains(&"fencelock_losses_total"), "{names:?}");
}

#[tokio::test(start_paused = true)]
async fn a_period_without_its_effect_causes_one_warning() {
    #[fencelock::locked("k", every = "1h", locks = locks)]
    async fn hourly(locks: &Locks) -> Result<(), LockError> {
        Ok(())
    }

    let _alone = ONE_AT_A_TIME.lock().await;
    let (unused, readers) = (Some("guard.keep_for("), Some("at_most("));
    let advice = [
        unused, unused, unused, unused, readers, readers, None, None, None, None,
    ];
    for (case, advice) in advice.into_iter().enumerate() {
        let log = Log::default();
        let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
        let locks = Locks::new(MemoryBackend::new());
        for _ in 0..2 {
            let (lock, set) = (locks.lock("k"), locks.all(["a", "b"]));
            let (lock, set) = (lock.keep_for(TTL), set.keep_for(TTL));
            match case {
                0 => lock.try_acquire().await.map(drop),
                1 => lock.acquire().await.map(drop),
                2 => set.try_acquire().await.map(drop),
                3 => set.acquire().await.map(drop),
                4 => lock.shared().run(async |_| ()).await,
                5 => set.shared().run(async |_| ()).await,
                6 => lock.try_with(async |_| Ok(())).await,
                7 => lock.at_most(2).run(async |_| ()).await,
                8 => set.with(async |_| Ok(())).await,
                _ => hourly(&locks).await,
            }
            .unwrap();
            sleep(200 * TTL).await;
        }
        drop(tracing);
        let text = log.text();
        let warnings = text.matches("WARN").count();
        assert_eq!(warnings, usize::from(advice.is_some()), "{case}: {text}");
        assert!(text.contains(advice.unwrap_or_default()), "{case}: {text}");
    }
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

#[test]
fn a_panic_in_a_subscriber_does_not_reach_a_drop() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let backend = Scripted::honest();
        let guard = Locks::new(backend.clone())
            .lock("k")
            .acquire()
            .await
            .unwrap();
        backend.evict("k");
        let tracing = tracing::subscriber::set_default(panicking_subscriber());
        assert_eq!(guard.lost().await, LossReason::Absent);
        drop(guard);
        drop(tracing);
    });
}

#[test]
fn a_panic_in_a_subscriber_loses_no_lock() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let backend = Scripted::honest();
        let locks = Locks::new(backend.clone()).with_ttl(TTL);
        let mut guards = Vec::new();
        for n in 0..20 {
            guards.push(locks.lock(format!("k{n}")).acquire().await.unwrap());
        }
        let tracing = tracing::subscriber::set_default(panicking_subscriber());
        sleep(10 * TTL).await;
        assert!(guards.iter().all(LockGuard::is_held));
        guards.clear();
        sleep(TTL).await;
        assert!(backend.entries().is_empty());
        drop(tracing);
    });
}

#[tokio::test(start_paused = true)]
async fn dropped_calls_and_guards_are_logged() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, backend) = (Log::default(), Scripted::honest());
    let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::TRACE));
    let locks = Locks::new(backend.clone()).with_ttl(TTL);
    let guard = locks.lock("k").acquire().await.unwrap();
    assert!(
        tokio::time::timeout(50 * MS, locks.lock("k").acquire())
            .await
            .is_err()
    );
    assert!(!log.text().contains("outcome=\"released\""));
    drop(guard);
    sleep(TTL).await;
    drop(tracing);
    let text = log.text();
    assert!(text.contains("outcome=\"cancelled\""), "{text}");
    assert!(text.contains("outcome=\"released\""), "{text}");
}

#[test]
fn a_hand_off_has_a_count_of_its_own() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let backend = Scripted::honest();
    metrics::with_local_recorder(&recorder, || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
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
            let outcome = key.labels().next().unwrap().value().to_owned();
            released.insert(outcome, count);
        }
    }
    let expected = [("passed_on".to_owned(), 1), ("released".to_owned(), 2)];
    assert_eq!(released, BTreeMap::from(expected));
    assert_eq!(backend.calls_of(Op::Release).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_observed_backend_reports_every_call() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let seen: Arc<Mutex<Vec<(&'static str, &'static str)>>> = Arc::default();
    let observer = {
        let seen = Arc::clone(&seen);
        move |call: &BackendCall<'_>| {
            assert!(call.took < Duration::from_secs(1));
            seen.lock().unwrap().push((call.method, call.outcome));
            panic!("an observer panics");
        }
    };
    let backend = MemoryBackend::new();
    let observed: Arc<dyn LockBackend> = Arc::new(Observed::new(backend.clone(), observer));
    let locks = Locks::from_arc(Arc::clone(&observed)).with_ttl(TTL);
    let lock = locks.lock("k");
    let guard = lock.acquire().await.unwrap();
    // With the same `Locks`, it would be busy without a call.
    let other = Locks::from_arc(observed).lock("k");
    other.try_acquire().await.unwrap_err();
    lock.status().await.unwrap().unwrap();
    sleep(TTL).await;
    assert!(guard.is_held());
    guard.release().await.unwrap();
    assert!(lock.status().await.unwrap().is_none());
    let seen = seen.lock().unwrap();
    for expected in [
        ("try_acquire", "granted"),
        ("try_acquire", "busy"),
        ("inspect", "held"),
        ("renew", "held"),
        ("release", "held"),
        ("inspect", "free"),
    ] {
        assert!(seen.contains(&expected), "no {expected:?} in {seen:?}");
    }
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
        silent.contains("store 5") && silent.contains("no answer"),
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
