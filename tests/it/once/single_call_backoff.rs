//! Single calls that wait for the shared backoff, as those of `fencelock run --backoff` do.

use std::assert_matches;

use fencelock::__cli::{AfterBackoff, acquire_after_backoff};
use fencelock::{ForceRelease as _, LockKey, PeriodGuard, RenewalPolicy};
use futures_util::future::join_all;

use super::repeat::{MINUTE, into_next, job};
use super::*;

fn daily(store: impl LockBackend, wait: Duration) -> OncePer {
    job(&Locks::new(store).with_wait(wait), Per::Day).with_max_starts(3)
}

async fn acquire(job: OncePer) -> Option<PeriodGuard> {
    guard_of(acquire_after_backoff(&job, true).await.unwrap())
}

/// The guard of a call whose wait outlasts the backoff, or `None` if the period is done.
fn guard_of(result: AfterBackoff) -> Option<PeriodGuard> {
    match result {
        AfterBackoff::Started(guard) => Some(*guard),
        AfterBackoff::Done => None,
        AfterBackoff::NotDue(time) => panic!("due in {time:?}"),
    }
}

/// A store in which the job has failed `count` times, a second after midnight.
async fn store_after_failures(count: u32) -> MemoryBackend {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    for _ in 0..count {
        fails(daily(store.client(), HOUR)).await;
    }
    store
}

async fn counted(store: &MemoryBackend) -> u32 {
    let history = Locks::new(store.client()).lock("job").job_history().await;
    history.unwrap().starts.unwrap().count
}

/// Makes one call on each of `count` machines, for a job that fails during the `outage`. Returns
/// the seconds at which the job starts, and how many calls find it at its limit.
async fn starts_of(count: usize, outage: Duration) -> (Vec<u64>, usize) {
    let store = crate::store();
    let began = Moment::now();
    let machine = async |_| {
        let job = daily(store.client(), HOUR);
        let guard = match acquire_after_backoff(&job, true).await {
            Err(LockError::TooManyStarts { .. }) => return Err(()),
            other => guard_of(other.unwrap()),
        };
        let start = began.elapsed();
        match guard {
            None => return Ok(None),
            Some(guard) if start < outage => guard.failed().await,
            Some(guard) => guard.done().await.unwrap(),
        }
        Ok(Some(start.as_secs()))
    };
    let results = join_all((0..count).map(machine)).await;
    let rejected = results.iter().filter(|result| result.is_err()).count();
    let mut starts: Vec<_> = results.into_iter().flatten().flatten().collect();
    starts.sort_unstable();
    (starts, rejected)
}

#[tokio::test(start_paused = true)]
async fn three_machines_survive_an_outage_and_stop_after_the_success() {
    into_next(Per::Day, SECOND).await;
    let (starts, rejected) = starts_of(3, 5 * SECOND).await;
    assert_matches!(starts[..], [0, 59..=64], "{starts:?}");
    assert_eq!(rejected, 0);
    let (starts, _) = starts_of(3, 10 * MINUTE).await;
    assert_matches!(starts[..], [0, 59..=64, 838..=900], "{starts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_always_fails_starts_three_times_within_a_quarter_of_an_hour() {
    for count in [3, 10] {
        into_next(Per::Day, SECOND).await;
        let (starts, rejected) = starts_of(count, Duration::MAX).await;
        assert_matches!(starts[..], [0, 59..=64, 838..=900], "{starts:?}");
        assert_eq!(rejected, count - 3);
    }
}

#[tokio::test(start_paused = true)]
async fn the_backoffs_end_before_the_period_does() {
    into_next(Per::Day, 24 * HOUR - 100 * SECOND).await;
    let (starts, _) = starts_of(3, Duration::MAX).await;
    assert_matches!(starts[..], [0, 39..=43, 60..=70], "{starts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_run_that_fails_after_its_period_is_retried_for_that_period() {
    into_next(Per::Day, 24 * HOUR - 10 * SECOND).await;
    let store = crate::store();
    let first = acquire(daily(store.client(), HOUR)).await.unwrap();
    let period = first.period().to_string();
    let (second, ()) = tokio::join!(acquire(daily(store.client(), HOUR)), async {
        sleep(MINUTE).await;
        first.failed().await;
    });
    assert_eq!(second.unwrap().period().to_string(), period);
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_wait_ends_first_uses_no_start_and_knows_when_the_next_is_due() {
    for (waits, wait, expected) in [(true, 30, 30), (true, 0, 0), (false, 30, 0)] {
        let store = store_after_failures(1).await;
        let began = Moment::now();
        let call = async |waits| {
            let job = daily(store.client(), wait * SECOND);
            acquire_after_backoff(&job, waits).await.unwrap()
        };
        // Concurrent calls do not find the lock busy.
        let results = join_all([call(waits), call(waits), call(waits)]).await;
        assert_eq!(began.elapsed().as_secs(), expected);
        let due = results.into_iter().map(|result| match result {
            AfterBackoff::NotDue(time) => time,
            other => panic!("{other:?}"),
        });
        let due = due.min().unwrap();
        assert_eq!(counted(&store).await, 1);
        sleep(due - SECOND).await;
        assert_matches!(call(false).await, AfterBackoff::NotDue(_));
        sleep(SECOND).await;
        assert_matches!(call(false).await, AfterBackoff::Started(_));
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_still_runs_is_busy_and_not_in_its_backoff() {
    let store = store_after_failures(0).await;
    let _running = acquire(daily(store.client(), HOUR)).await.unwrap();
    for waits in [false, true] {
        let job = daily(store.client(), SECOND);
        let error = acquire_after_backoff(&job, waits).await.unwrap_err();
        assert!(error.is_busy(), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_call_leaves_the_lock_alone_and_notices_a_success_without_the_backoff() {
    let store = store_after_failures(2).await;
    let began = Moment::now();
    let lock = Locks::new(store.client()).lock("job");
    let token = async || {
        let read = lock.try_run(async |guard| guard.fencing_token().unwrap().get());
        read.await.unwrap()
    };
    let (guard, ()) = tokio::join!(acquire(daily(store.client(), HOUR)), async {
        let before = token().await;
        sleep(2 * MINUTE).await;
        assert_eq!(token().await, before + 1);
        assert!(runs(daily(store.client(), HOUR)).await);
    });
    assert!(guard.is_none() && began.elapsed() < 5 * MINUTE);
}

#[tokio::test(start_paused = true)]
async fn a_reset_ends_the_backoff_within_five_minutes() {
    let store = store_after_failures(2).await;
    let began = Moment::now();
    let (guard, ()) = tokio::join!(acquire(daily(store.client(), HOUR)), async {
        sleep(5 * MINUTE).await;
        let key = LockKey::with_prefix("", "job").unwrap();
        let starts = key.__helper("starts").unwrap();
        store.force_release(&starts).await.unwrap().unwrap();
    });
    assert!(guard.is_some() && began.elapsed() < 10 * MINUTE);
    assert_eq!(counted(&store).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_run_without_a_result_causes_a_backoff() {
    let store = store_after_failures(0).await;
    let began = Moment::now();
    // As after a crash, the lock is neither renewed nor released.
    let crashing = Locks::new(store.client()).with_renewal(RenewalPolicy::never());
    let _crashed = acquire(job(&crashing, Per::Day).with_max_starts(3)).await;
    assert!(acquire(daily(store.client(), HOUR)).await.is_some());
    // The `running` marker is still renewed here, which adds an operation timeout.
    let waited = began.elapsed();
    assert!((59..=66).contains(&waited.as_secs()), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_start_by_a_clock_that_is_ahead_costs_only_one_backoff() {
    let store = store_after_failures(0).await;
    let today = Period::now_in(Per::Day, "UTC").unwrap();
    let ahead = Clock::at(&format!("{}T10:00:00Z", today.name()));
    fails(ahead.job(&store, Per::Day).with_max_starts(3)).await;
    let began = Moment::now();
    assert!(acquire(daily(store.client(), HOUR)).await.is_some());
    assert_eq!(began.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fails_during_the_backoff_neither_ends_nor_shortens_it() {
    into_next(Per::Day, SECOND).await;
    let store = Scripted::honest();
    for _ in 0..2 {
        fails(daily(store.clone(), HOUR)).await;
    }
    let began = Moment::now();
    let (guard, ()) = tokio::join!(acquire(daily(store.clone(), HOUR)), async {
        sleep(10 * SECOND).await;
        let down = Effect::FailBefore(BackendError::transient("down"));
        store.on(Op::Inspect).always(down);
        sleep(MINUTE).await;
        store.on(Op::Inspect).clear();
    });
    assert!(guard.is_some());
    assert!((779..=830).contains(&began.elapsed().as_secs()));
}
