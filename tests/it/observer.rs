//! Waiting for a change of the leadership, in virtual time.

use std::time::Duration;

use fencelock::{BackendError, Candidate, CandidateObserver, Locks, MemoryBackend, Moment};
use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

mod channel;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(30);

fn candidate(client: &MemoryBackend) -> Candidate {
    Locks::new(client.clone()).election("k").spawn()
}

/// A leader, and an observer that has reported its term.
async fn leader(client: &MemoryBackend) -> (Candidate, CandidateObserver) {
    let candidate = candidate(client);
    let mut observer = candidate.observer();
    assert_eq!(next(&mut observer).await, Some(true));
    (candidate, observer)
}

async fn next(observer: &mut CandidateObserver) -> Option<bool> {
    timeout(20 * TTL, observer.changed()).await.unwrap()
}

/// The changes that are reported without waiting, before the end of the candidacy.
fn ready(observer: &mut CandidateObserver) -> Vec<bool> {
    std::iter::from_fn(|| observer.changed().now_or_never()?)
        .take(10)
        .collect()
}

/// Collects all changes in another task, until the candidacy ends.
fn record(mut observer: CandidateObserver) -> JoinHandle<Vec<bool>> {
    Handle::current().spawn(async move {
        let mut changes = Vec::new();
        while let Some(is_leader) = next(&mut observer).await {
            assert_eq!(is_leader, observer.is_leader());
            changes.push(is_leader);
        }
        assert!(observer.has_ended());
        assert_eq!(observer.changed().now_or_never(), Some(None));
        changes
    })
}

#[tokio::test(start_paused = true)]
async fn many_tasks_see_each_change_and_do_not_keep_the_candidate_alive() {
    let store = crate::store();
    let candidate = candidate(&store);
    let observer = candidate.observer();
    let tasks: Vec<_> = (0..100).map(|_| record(observer.clone())).collect();
    sleep(3 * TTL).await;
    candidate.resign().await;
    sleep(3 * TTL).await;
    drop(candidate);
    for task in tasks {
        assert_eq!(task.await.unwrap(), [true, false, true, false]);
    }
    sleep(SECOND).await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_clone_continues_from_the_original_and_a_new_observer_reports_the_current_term() {
    let (candidate, mut observer) = leader(&crate::store()).await;
    let mut clone = observer.clone();
    assert!(ready(&mut clone).is_empty());
    assert_eq!(ready(&mut candidate.observer()), [true]);
    candidate.resign().await;
    assert_eq!(ready(&mut observer), [false]);
    assert_eq!(ready(&mut clone), [false]);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_observer_is_not_work_for_a_candidate_whose_work_has_panicked() {
    let store = crate::store();
    let mut candidate = candidate(&store);
    let changes = record(candidate.observer());
    let term = candidate.next_term().await.unwrap();
    sleep(SECOND).await;
    let work = async move { term.run(async { panic!("on purpose") }).await };
    let ended: Result<Result<(), _>, _> = Handle::current().spawn(work).await;
    assert!(ended.unwrap_err().is_panic());
    sleep(2 * TTL).await;
    assert!(store.is_empty(), "it leads without work");
    timeout(TTL, candidate.next_term()).await.unwrap().unwrap();
    sleep(SECOND).await;
    drop(candidate);
    assert_eq!(changes.await.unwrap(), [true, false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_store_ends_the_term_by_its_deadline() {
    let store = crate::store();
    let start = Moment::now();
    let (_first, mut observer) = leader(&store).await;
    let second = candidate(&store.client());
    store.partition();
    assert_eq!(next(&mut observer).await, Some(false));
    assert!((TTL - SECOND..TTL).contains(&start.elapsed()));
    assert!(!observer.is_leader() && !second.is_leader());
}

#[tokio::test(start_paused = true)]
async fn a_resignation_is_reported_before_the_store_responds() {
    let store = crate::store();
    let (candidate, observer) = leader(&store).await;
    let changes = record(observer);
    sleep(SECOND).await;
    store.partition();
    timeout(SECOND / 100, candidate.stop()).await.unwrap_err();
    assert!(changes.is_finished());
    assert_eq!(changes.await.unwrap(), [false]);
}

#[cfg(feature = "test-util")]
#[tokio::test(start_paused = true)]
async fn an_expired_term_is_not_reported_although_the_candidate_has_not_noticed() {
    let (candidate, mut observer) = leader(&crate::store()).await;
    fencelock::suspend(2 * TTL);
    assert!(ready(&mut candidate.observer()).is_empty());
    assert_eq!(ready(&mut observer), [false]);
}

#[tokio::test(start_paused = true)]
async fn terms_that_begin_and_end_between_two_calls_are_not_reported() {
    let (mut candidate, mut has_seen_first) = leader(&crate::store()).await;
    let mut has_seen_none = candidate.observer();
    for _ in 0..3 {
        candidate.next_term().await.unwrap();
        candidate.resign().await;
    }
    assert_eq!(ready(&mut has_seen_first), [false]);
    assert!(ready(&mut has_seen_none).is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_reported_term_comes_before_a_later_term() {
    for later_terms in 1..=3 {
        let (candidate, mut observer) = leader(&crate::store()).await;
        for _ in 0..later_terms {
            candidate.resign().await;
            sleep(TTL).await;
        }
        assert_eq!(ready(&mut observer), [false, true]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_candidacy_is_reported_after_the_end_of_the_term() {
    for cause in ["drop", "stop", "shutdown", "error"] {
        let store = crate::store();
        let locks = Locks::new(store.clone());
        let candidates = [(); 2].map(|()| locks.election("k").spawn());
        sleep(SECOND).await;
        let leader = candidates.iter().find(|one| one.is_leader()).unwrap();
        let mut late = leader.observer();
        assert_eq!(ready(&mut late), [true]);
        let tasks = candidates
            .each_ref()
            .map(|one| (one.is_leader(), record(one.observer())));
        sleep(SECOND).await;
        match cause {
            "drop" => drop(candidates),
            "stop" => drop(tokio::join!(candidates[0].stop(), candidates[1].stop())),
            "shutdown" => assert!(locks.shutdown().await),
            _ => store.fail_until_healed(BackendError::permanent("access denied")),
        }
        for (has_led, task) in tasks {
            let expected: &[bool] = if has_led { &[true, false] } else { &[] };
            assert_eq!(task.await.unwrap(), expected, "{cause}");
        }
        assert_eq!(record(late).await.unwrap(), [false], "{cause}");
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_a_call_loses_no_change_even_after_its_wake_up() {
    let candidate = candidate(&crate::store());
    let mut observer = candidate.observer();
    for expected in [Some(true), Some(false), Some(true), Some(false), None] {
        let was_leader = candidate.is_leader();
        let mut call = Box::pin(observer.changed());
        assert!(call.as_mut().now_or_never().is_none());
        match expected {
            None => candidate.stop().await.unwrap(),
            Some(_) if was_leader => candidate.resign().await,
            Some(_) => sleep(TTL).await,
        }
        drop(call);
        assert_eq!(observer.changed().now_or_never(), Some(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_not_reported_during_the_takeover_delay() {
    let store = crate::store();
    let election = Locks::new(store.clone()).election("k");
    let candidate = election.with_takeover_delay(TTL).spawn();
    let mut observer = candidate.observer();
    timeout(TTL / 2, observer.changed()).await.unwrap_err();
    assert!(store.evict("k"));
    let evicted = Moment::now();
    assert_eq!(next(&mut observer).await, Some(true));
    assert!(evicted.elapsed() >= TTL && candidate.is_leader());
}
