//! A run has lost its lock without noticing, as in a restart of Redis, and its successor has
//! started. Both have chosen the same free key for their note.

use fencelock::PeriodGuard;

use super::repeat::{MINUTE, into_next, job};
use super::*;

async fn begin(job: OncePer) -> PeriodGuard {
    job.acquire().await.unwrap().unwrap()
}

async fn succeeds_promptly(run: PeriodGuard) {
    timeout(5 * SECOND, run.done()).await.unwrap().unwrap();
}

async fn reports_its_loss_promptly(run: PeriodGuard) {
    let error = timeout(5 * SECOND, run.done()).await.unwrap().unwrap_err();
    assert!(error.is_lost(), "{error}");
}

async fn finish_both(lost: PeriodGuard, successor: PeriodGuard, is_successor_first: bool) {
    if is_successor_first {
        succeeds_promptly(successor).await;
        reports_its_loss_promptly(lost).await;
    } else {
        reports_its_loss_promptly(lost).await;
        succeeds_promptly(successor).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_note_of_either_run_records_the_success_of_both() {
    // The note of a month needs a renewal after its attempt.
    for (per, later) in [(Per::Minute, 30 * SECOND), (Per::Month, 480 * HOUR)] {
        for is_successor_first in [false, true] {
            let store = crate::store();
            let clock = Clock::at("2027-03-01T02:00:00Z");
            let lost = begin(clock.job(&store, per)).await;
            assert!(store.evict("job"));
            let successor = begin(clock.job(&store, per)).await;
            finish_both(lost, successor, is_successor_first).await;
            let lock = Locks::new(store.client()).lock("job");
            assert_eq!(lock.status().await.unwrap(), None);
            sleep(later).await;
            assert!(!runs(clock.job(&store, per)).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_note_of_either_run_records_the_success_of_both_on_a_quorum() {
    let stores = [(); 3].map(|()| crate::store());
    let clock = Clock::at("2027-03-01T02:00:00Z");
    let daily = || {
        let clients = stores.each_ref().map(MemoryBackend::client);
        clients[2].fail_until_healed(BackendError::transient("down"));
        let quorum = Quorum::new(clients.map(|client| Arc::new(client) as Arc<dyn LockBackend>));
        let lock = Locks::new(quorum.unwrap()).lock("job");
        lock.once_in(clock.period(Per::Day))
    };
    let lost = begin(daily()).await;
    for store in &stores[..2] {
        assert!(store.evict("job"));
    }
    let successor = begin(daily()).await;
    reports_its_loss_promptly(lost).await;
    succeeds_promptly(successor).await;
    assert!(!runs(daily()).await);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_successor_runs_in_its_next_periods() {
    into_next(Per::Minute, SECOND).await;
    let store = crate::store();
    let per_minute = || job(&Locks::new(store.client()), Per::Minute);
    let mut lost = Some(begin(per_minute()).await);
    assert!(store.evict("job"));
    let mut count = 0;
    let body = async |_: &PeriodGuard| {
        count += 1;
        if let Some(lost) = lost.take() {
            reports_its_loss_promptly(lost).await;
        }
        Ok::<_, LockError>(())
    };
    let stop = sleep(2 * MINUTE + 10 * SECOND);
    Box::pin(per_minute().repeat(stop, body)).await.unwrap();
    assert_eq!(count, 3);
}

#[tokio::test(start_paused = true)]
async fn runs_of_different_periods_each_get_a_note() {
    for next in [Per::Minute, Per::Day] {
        for is_successor_first in [false, true] {
            let store = crate::store();
            let clock = Clock::at("2027-03-01T02:00:59Z");
            let earlier = clock.job(&store, Per::Minute);
            let lost = begin(earlier.clone()).await;
            sleep(SECOND).await;
            assert!(store.evict("job"));
            let later = clock.job(&store, next);
            let successor = begin(later.clone()).await;
            finish_both(lost, successor, is_successor_first).await;
            assert!(!runs(earlier).await);
            assert!(!runs(later).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_note_of_a_successor_with_any_result_records_the_success() {
    let store = crate::store();
    let clock = Clock::at("2027-03-01T02:00:00Z");
    let lost = begin(clock.job(&store, Per::Day)).await;
    assert!(store.evict("job"));
    drop(begin(clock.job(&store, Per::Day).any_result()).await);
    reports_its_loss_promptly(lost).await;
    assert!(!runs(clock.job(&store, Per::Day)).await);
}

/// Each call waits for the `running` marker of a third run, between its read and its note. So both
/// calls find their period open.
#[tokio::test(start_paused = true)]
async fn the_note_of_any_result_stops_a_second_start() {
    let store = crate::store();
    let clock = Clock::at("2027-03-01T02:00:00Z");
    let _third = begin(clock.job(&store, Per::Hour)).await;
    let start_after = async |delay| {
        sleep(delay).await;
        assert!(store.evict("job"));
        clock.job(&store, Per::Day).any_result().acquire().await
    };
    let (first, second) = tokio::join!(start_after(Duration::ZERO), start_after(SECOND / 2));
    assert!(first.unwrap().is_some());
    let error = second.unwrap_err().to_string();
    assert!(error.contains("another note occupies its key"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_run_whose_release_reveals_a_loss_is_recorded_as_a_success() {
    let store = crate::store();
    let clock = Clock::at("2027-03-01T02:00:00Z");
    let job = clock.job(&store, Per::Day);
    let body = async |_: &PeriodGuard| store.steal("job", "rival", SECOND);
    assert!(job.with(body).await.unwrap_err().is_lost());
    sleep(5 * SECOND).await;
    assert!(!runs(clock.job(&store, Per::Day)).await);
    let history = super::max_starts::history(store).await;
    assert!(history.last_success.is_some() && history.last_failure.is_none());
}
