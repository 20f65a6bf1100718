//! Retries that go on for long report the first error and the recovery.

use std::assert_matches;
use std::time::Duration;

use fencelock::backend::kit::{Pause, SetBy};
use fencelock::{BackendError, Locks, MemoryBackend, Moment, Per, Period};
use lock_testkit::{Effect, Op, Scripted};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use tokio::time::{sleep, timeout};

use crate::{Log, ONE_AT_A_TIME, TTL};

fn warnings(log: &Log) -> Vec<String> {
    let text = log.text();
    let lines = text
        .lines()
        .filter_map(|line| line.split_once("WARN fencelock: "));
    lines.map(|(_, line)| line.to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_two_lines_for_all_candidates_and_observers() {
    let _alone = ONE_AT_A_TIME.lock().await;
    for (candidates, observes) in [(1, false), (50, false), (0, true), (50, true)] {
        let (log, store) = (Log::default(), MemoryBackend::new());
        let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
        let locks = Locks::new(store.clone());
        store.fail_until_healed(BackendError::transient("can't reach it"));
        let elections = (0..candidates).map(|number| locks.election(("k", number)).spawn());
        let _candidates: Vec<_> = elections.collect();
        let observe = async {
            if observes {
                locks.election("k").watch().changed().await.unwrap();
            }
        };
        let outage = async {
            sleep(10 * TTL).await;
            assert_eq!(warnings(&log).len(), 1);
            store.heal();
            sleep(TTL).await;
        };
        tokio::join!(observe, outage);
        let fails = "the store is failing; retrying reason=\"can't reach it\"";
        assert_eq!(warnings(&log), [fails, "the store works again"]);
        assert_eq!(log.text().matches("candidate leads").count(), candidates);
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_only_returns_its_error_and_a_dropped_one_reports_no_recovery() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, store) = (Log::default(), MemoryBackend::new());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let lock = Locks::new(store.clone()).lock("k");
    store.fail_until_healed(BackendError::transient("refused"));
    lock.acquire().await.unwrap_err();
    assert!(warnings(&log).is_empty());
    let lock = lock.with_wait(100 * TTL);
    for count in 1..3 {
        timeout(TTL, lock.acquire()).await.unwrap_err();
        assert_eq!(warnings(&log).len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_still_runs_after_its_period_is_reported() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, store) = (Log::default(), MemoryBackend::new());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let job = |day: u32| {
        let period = Period::at(Per::Day, std::time::UNIX_EPOCH + day * 2880 * TTL, "UTC");
        Locks::new(store.client())
            .lock("k")
            .once_in(period.unwrap())
    };
    let _hangs = job(0).acquire().await.unwrap();
    job(0).acquire().await.unwrap_err();
    assert!(warnings(&log).is_empty());
    job(1).acquire().await.unwrap_err();
    assert!(
        warnings(&log)
            .concat()
            .contains("running=\"day 1970-01-01\"")
    );
}

#[tokio::test(start_paused = true)]
async fn a_waiter_tells_once_that_it_has_no_wakeups() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, store) = (Log::default(), Scripted::honest());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let lock = || Locks::new(store.clone()).lock("k");
    let _holder = lock().acquire().await.unwrap();
    let refused = || Effect::FailBefore(BackendError::transient("refused"));
    store.on(Op::Subscribe).next(refused()).next(refused());
    lock().acquire().await.unwrap_err();
    for line in ["wake-ups fail", "wake-ups work again"] {
        assert_eq!(log.text().matches(line).count(), 1, "{}", log.text());
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_runtime_is_named_as_a_cause_of_a_slow_request() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, store) = (Log::default(), Scripted::honest());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let latency = Duration::from_millis(1);
    store.on(Op::Acquire).next(Effect::DelayAfter(latency));
    let lock = Locks::new(store).lock("k");
    // The clock jumps while the request is in flight, as it does for a blocked runtime.
    let block = tokio::time::advance(Duration::from_millis(1500));
    let (guard, ()) = tokio::join!(biased; lock.acquire(), block);
    assert!(guard.unwrap().is_held());
    let causes = "the store is slow, or the runtime was blocked";
    let warnings = warnings(&log);
    assert_matches!(&warnings[..], [line] if line.starts_with(causes), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_is_reported_once_while_its_locks_are_held() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, store, recorder) = (Log::default(), Scripted::honest(), DebuggingRecorder::new());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let guard = Locks::new(store.clone()).lock("k").acquire().await.unwrap();
    let slow = || Effect::DelayAfter(TTL / 20);
    store.on(Op::Renew).next(slow()).next(slow());
    sleep(2 * TTL).await;
    assert!(guard.is_held());
    assert_matches!(&warnings(&log)[..], [line] if line.starts_with("the store is slow"));
    let mut all = recorder.snapshotter().snapshot().into_vec().into_iter();
    let counter = all.find(|(key, ..)| key.key().name() == "fencelock_slow_requests_total");
    assert_eq!(counter.unwrap().3, DebugValue::Counter(2));
}

#[tokio::test(start_paused = true)]
async fn each_long_recovery_pause_is_one_warning_and_no_outage() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let log = Log::default();
    let store = Scripted::honest();
    let recorder = DebuggingRecorder::new();
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let _metrics = metrics::set_default_local_recorder(&recorder);
    let locks = Locks::new(store.clone());
    for seconds in [2, 30, 30] {
        let length = Duration::from_secs(seconds);
        let pause = Pause {
            end: Moment::now().after(length),
            is_recovery: true,
            set_by: SetBy::Url,
        };
        let error = Effect::FailBefore(pause.error("the server"));
        store.on(Op::Acquire).always(error);
        let elections = (0..5).map(|number| locks.election(("k", number)).spawn());
        let candidates: Vec<_> = elections.collect();
        sleep(length / 2).await;
        store.on(Op::Acquire).clear();
        sleep(length).await;
        for candidate in candidates {
            assert!(candidate.is_leader());
            candidate.stop().await.unwrap();
        }
    }
    let warnings = warnings(&log);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings.iter().all(|line| line.contains("ends in 30 s")));
    let mut all = recorder.snapshotter().snapshot().into_vec().into_iter();
    let counter = all.find(|(key, ..)| key.key().name() == "fencelock_recovery_pauses_total");
    assert_eq!(counter.unwrap().3, DebugValue::Counter(2));
}

#[tokio::test(start_paused = true)]
async fn a_repeated_release_reports_no_loss() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, store) = (Log::default(), Scripted::honest());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::DEBUG));
    for is_awaited in [true, false] {
        let guard = Locks::new(store.clone()).lock("k").acquire().await.unwrap();
        store.on(Op::Release).next(Effect::DelayAfter(TTL));
        if is_awaited {
            guard.release().await.unwrap_err();
        } else {
            drop(guard);
        }
        sleep(TTL).await;
    }
    let text = log.text();
    assert_eq!(text.matches("outcome=\"released\"").count(), 2, "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_shortening_that_ends_the_renewals_is_reported() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, store) = (Log::default(), Scripted::honest());
    let _tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    let guard = Locks::new(store.clone()).lock("k").acquire().await.unwrap();
    guard.renew_for(TTL / 2).await.unwrap();
    assert!(warnings(&log).is_empty());
    store
        .on(Op::Renew)
        .next(Effect::LoseReply(BackendError::unknown("cut")));
    guard.renew_for(TTL / 3).await.unwrap();
    assert_matches!(&warnings(&log)[..], [line] if line.contains("no longer renewed"));
}
