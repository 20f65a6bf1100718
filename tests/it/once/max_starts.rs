//! The limit on the starts of a job.

use std::assert_matches;

use fencelock::backend::Capabilities;
use fencelock::{JobFailure, JobHistory, JobOutcome};

use super::repeat::{MINUTE, into_next, job, starts};
use super::*;

const STARTS: &str = "{job}:fencelock:starts";

pub(super) async fn history(store: impl LockBackend) -> JobHistory {
    Locks::new(store).lock("job").job_history().await.unwrap()
}

/// The number of counted starts in the latest period.
pub(super) async fn count(store: impl LockBackend) -> u32 {
    let starts = history(store).await.starts;
    starts.map_or(0, |starts| starts.count)
}

async fn assert_at_limit(job: OncePer) {
    let error = job.acquire().await.unwrap_err();
    assert_matches!(error, LockError::TooManyStarts { .. });
    assert!(!error.is_retryable() && !error.is_busy());
}

#[tokio::test(start_paused = true)]
async fn each_period_has_its_own_starts_and_the_limit_is_an_error() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T10:00:05Z"));
    let limited = |per| clock.job(&store, per).with_max_starts(3);
    for minute in 1..10 {
        for _ in 0..3 {
            fails(limited(Per::Minute)).await;
        }
        assert_at_limit(limited(Per::Minute)).await;
        sleep((minute * MINUTE).saturating_sub(clock.1.elapsed())).await;
    }
    fails(limited(Per::Hour)).await;
    assert!(runs(limited(Per::Minute)).await);
    sleep(31 * 24 * HOUR).await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_period_that_is_done_or_a_call_without_the_limit_counts_no_start() {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    let daily = job(&Locks::new(store.client()), Per::Day);
    fails(daily.clone().with_max_starts(1)).await;
    assert!(history(store.client()).await.is_out_of_starts());
    fails(daily.clone()).await;
    fails(daily.clone().with_max_starts(2)).await;
    let starts = history(store.client()).await.starts.unwrap();
    assert_eq!((starts.count, starts.limit), (2, 2));

    assert!(runs(daily.clone()).await);
    assert!(!runs(daily.with_max_starts(1)).await);
    let history = history(store).await;
    assert!(!history.is_out_of_starts() && history.starts == Some(starts));
}

#[tokio::test(start_paused = true)]
async fn a_start_counts_for_as_long_as_a_clock_that_is_behind_can_start_its_period() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T00:00:00Z"));
    let behind = Clock::at("2027-02-15T00:00:00Z");
    fails(clock.job(&store, Per::Month).with_max_starts(1)).await;
    sleep(44 * 24 * HOUR).await;
    let late = behind.job(&store, Per::Month).with_max_starts(1);
    sleep(15 * 24 * HOUR).await;
    assert_at_limit(late).await;
}

#[tokio::test(start_paused = true)]
async fn a_run_that_dies_before_its_first_record_counts_and_is_in_the_history() {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    for _ in 0..2 {
        let client = store.client();
        let locks = Locks::new(client.clone()).with_label("web 1");
        let daily = job(&locks.with_wait(HOUR), Per::Day).with_max_starts(2);
        let guard = daily.acquire().await.unwrap().unwrap();
        client.partition();
        drop(guard);
    }
    assert!(!history(store.client()).await.is_out_of_starts(), "it runs");
    sleep(MINUTE).await;
    assert_at_limit(job(&Locks::new(store.client()), Per::Day).with_max_starts(2)).await;
    sleep(SECOND).await;
    let history = history(store).await;
    let latest = history.latest().unwrap();
    assert_eq!(latest.outcome, JobOutcome::Failed(JobFailure::NoResult));
    assert_eq!(latest.label.as_deref(), Some("web 1"));
    assert!(history.is_out_of_starts());
}

#[tokio::test(start_paused = true)]
async fn replicas_share_the_limit_and_run_again_in_the_next_period() {
    into_next(Per::Hour, SECOND).await;
    let store = crate::store();
    let replica = || {
        let hourly = job(&Locks::new(store.client()), Per::Hour).with_max_starts(3);
        starts(hourly, 90 * MINUTE, true)
    };
    let (first, second) = tokio::join!(replica(), replica());
    let mut all = [first, second].concat();
    all.sort_unstable();
    // A stored time has whole seconds.
    assert_matches!(
        all[..],
        [0, 36..=38, 360..=363, 3599, 3635, 3959],
        "{all:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_count_that_fails_is_retried_and_counts_once() {
    let effects = [
        Effect::FailBefore(BackendError::transient("down")),
        Effect::FailBefore(BackendError::permanent("wrong password")),
        Effect::LoseReply(BackendError::unknown("cut")),
        Effect::HangBefore,
        Effect::DelayAfter(10 * SECOND),
    ];
    into_next(Per::Week, SECOND).await;
    for op in [Op::Acquire, Op::Renew] {
        for effect in &effects {
            let store = Scripted::honest();
            store.on(op).of(STARTS).next(effect.clone());
            fails(job(&Locks::new(store.clone()), Per::Week).with_max_starts(1)).await;
            sleep(MINUTE).await;
            assert_eq!(count(store).await, 1, "{op:?}, {effect:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_survives_a_short_outage_at_each_of_its_steps() {
    into_next(Per::Week, SECOND).await;
    for step in 0..20 {
        let store = crate::store();
        let outage = async {
            sleep(step * crate::LATENCY / 2).await;
            store.fail_until_healed(BackendError::transient("down"));
            sleep(SECOND).await;
            store.heal();
        };
        let weekly = job(&Locks::new(store.clone()), Per::Week).with_max_starts(1);
        tokio::join!(fails(weekly), outage);
        assert_eq!(count(store).await, 1, "{step}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_neither_runs_nor_uses_up_its_period_until_its_start_is_counted() {
    for op in [Op::Acquire, Op::Renew] {
        into_next(Per::Day, SECOND).await;
        let store = Scripted::honest();
        let failure = Effect::FailBefore(BackendError::transient("full"));
        store.on(op).of(STARTS).always(failure);
        let daily = job(&Locks::new(store.clone()), Per::Day).any_result();
        let recovery = async {
            sleep(10 * MINUTE).await;
            store.on(op).of(STARTS).clear();
        };
        let (starts, ()) = tokio::join!(starts(daily.with_max_starts(1), HOUR, false), recovery);
        assert_matches!(starts[..], [600..=660], "{op:?}: {starts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_dropped_before_its_run_leaves_no_start() {
    into_next(Per::Week, SECOND).await;
    for step in 0.. {
        let store = crate::store();
        let weekly = job(&Locks::new(store.client()), Per::Week).with_max_starts(1);
        let has_started = timeout(step * crate::LATENCY / 2, weekly.acquire()).await;
        let has_started = has_started.map(drop).is_ok();
        sleep(MINUTE).await;
        if has_started {
            return assert_at_limit(weekly).await;
        }
        assert!(runs(weekly).await, "{step}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_misses_its_window_is_not_counted() {
    let mut runs_in_time = 0;
    for window in 1..10 {
        into_next(Per::Hour, Duration::ZERO).await;
        let slow = Locks::new(crate::store().with_latency(SECOND));
        let hourly = job(&slow, Per::Hour).with_max_starts(1);
        let latest = window * SECOND + SECOND / 2;
        let starts = starts(hourly.clone().with_latest_start(latest), MINUTE, true).await;
        assert!(starts.iter().all(|start| *start <= u64::from(window)));
        assert_eq!(hourly.acquire().await.is_ok(), starts.is_empty());
        runs_in_time += starts.len();
    }
    assert!((1..9).contains(&runs_in_time));
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_cannot_work_is_rejected_before_anything_is_sent() {
    let store = Scripted::honest();
    for limit in [0, 101] {
        let daily = job(&Locks::new(store.clone()), Per::Day).with_max_starts(limit);
        let error = daily.acquire().await.unwrap_err();
        assert_matches!(error, LockError::Invalid { .. });
    }
    let store = store.with_capabilities(Capabilities::new().with_any_ttl(true));
    let daily = job(&Locks::new(store.clone()), Per::Day).with_max_starts(3);
    let handle = daily.spawn(async |_| Ok::<_, LockError>(()));
    let error = handle.ended().await.unwrap_err();
    assert_matches!(error, LockError::Unsupported { .. });
    assert!(store.calls().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_limit_works_with_the_longest_name_and_label_of_a_job() {
    let name = "x".repeat(512 - "{}:fencelock:running".len());
    let locks = Locks::new(crate::store()).with_label("é".repeat(64));
    let today = Period::now(Per::Day).unwrap();
    let daily = locks.lock(name).once_in(today).with_max_starts(1);
    fails(daily.clone()).await;
    assert_at_limit(daily).await;
}
