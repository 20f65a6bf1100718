//! The backoff that the replicas of a job with a limit share, and a reset of its starts.

use std::assert_matches;

use fencelock::{ForceRelease as _, LockKey};
use futures_util::future::join_all;

use super::repeat::{MINUTE, into_next, job, starts};
use super::*;

type Configure = fn(OncePer) -> OncePer;

fn daily(store: impl LockBackend) -> OncePer {
    job(&Locks::new(store), Per::Day).with_max_starts(3)
}

/// The seconds at which a body that always fails starts on any of `count` replicas.
async fn starts_of(count: usize, latest: Duration) -> Vec<u64> {
    into_next(Per::Day, Duration::ZERO).await;
    let store = crate::store();
    let replica = |_| starts(daily(store.client()).with_latest_start(latest), HOUR, true);
    let mut all = join_all((0..count).map(replica)).await.concat();
    all.sort_unstable();
    all
}

#[tokio::test(start_paused = true)]
async fn the_starts_are_spread_within_the_window_for_any_number_of_replicas() {
    for count in [1, 3, 10] {
        let all = starts_of(count, 24 * HOUR).await;
        println!("{count} replicas: {all:?}");
        assert_matches!(all[..], [0, 60..=70, 840..=980]);
        let all = starts_of(count, 10 * SECOND).await;
        assert_matches!(all[..], [0, 4..=5, 6..=8], "{count}: {all:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_pause_still_doubles_after_runs_that_outlast_the_shared_backoff() {
    into_next(Per::Minute, Duration::ZERO).await;
    let locks = Locks::new(crate::store());
    let began = fencelock::Moment::now();
    let limited = job(&locks, Per::Minute).with_max_starts(5);
    limited.spawn(async move |_| {
        if began.elapsed() < 30 * SECOND {
            sleep(6 * SECOND).await;
            return Err("timed out");
        }
        Ok(())
    });
    sleep(50 * SECOND).await;
    let history = locks.lock("job").job_history().await.unwrap();
    assert!(history.last_success.is_some(), "{history:?}");
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_ahead_delays_a_start_by_one_backoff() {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    let today = Period::now_in(Per::Day, "UTC").unwrap();
    let ahead = Clock::at(&format!("{}T10:00:00Z", today.name()));
    fails(ahead.job(&store, Per::Day).with_max_starts(3)).await;
    assert_eq!(starts(daily(store), HOUR, false).await, [60]);
}

#[tokio::test(start_paused = true)]
async fn a_start_that_is_given_back_causes_no_backoff_even_if_its_release_is_late() {
    for (is_late, expected) in [(false, 0..=0), (true, 0..=8)] {
        into_next(Per::Day, SECOND).await;
        let store = Scripted::honest();
        let releases = || store.on(Op::Release).of("{job}:fencelock:starts");
        let first = daily(store.clone()).spawn(async |guard| Err::<(), _>(guard.stopped().await));
        sleep(SECOND).await;
        if is_late {
            releases().always(Effect::FailBefore(BackendError::transient("down")));
        }
        first.stop();
        let (starts, ()) = tokio::join!(starts(daily(store.clone()), HOUR, false), async {
            sleep(SECOND).await;
            releases().clear();
        });
        assert!(expected.contains(&starts[0]), "{starts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_leaves_its_lock_alone() {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    daily(store.client()).spawn(async |_| Err::<(), _>("disk full"));
    let lock = Locks::new(store).lock("job");
    let token = async || {
        lock.try_run(async |guard| guard.fencing_token().unwrap().get())
            .await
            .unwrap()
    };
    // First in the backoff, and then at the limit.
    for _ in 0..2 {
        sleep(5 * MINUTE).await;
        let before = token().await;
        sleep(10 * MINUTE).await;
        assert_eq!(token().await, before + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reset_is_noticed_within_five_minutes_and_overrides_no_other_option() {
    let options: [(Configure, bool); 4] = [
        (|job| job, true),
        (|job| job.with_max_retries(2), false),
        (|job| job.with_latest_start(HOUR), false),
        (OncePer::any_result, false),
    ];
    for (option, runs_again) in options {
        into_next(Per::Day, SECOND).await;
        let store = crate::store();
        let reset = async {
            sleep(2 * HOUR).await;
            let key = LockKey::with_prefix("", "job")
                .unwrap()
                .__helper("starts")
                .unwrap();
            store.force_release(&key).await.unwrap().unwrap();
        };
        let job = option(daily(store.client()));
        let (starts, ()) = tokio::join!(starts(job, 125 * MINUTE, true), reset);
        assert_eq!(starts.last() >= Some(&7200), runs_again, "{starts:?}");
    }
}
