//! A candidate in the background, in virtual time.

use std::assert_matches;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fencelock::{BackendError, Candidate, LockError, Locks, MemoryBackend, Moment};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn candidate(client: &MemoryBackend) -> Candidate {
    Locks::new(client.clone()).election("k").spawn()
}

#[tokio::test(start_paused = true)]
async fn work_with_mutable_state_is_dropped_at_a_loss_and_goes_on_in_the_next_term() {
    let store = crate::store();
    let (mut candidate, mut terms) = (candidate(&store), Vec::new());
    while let Some(term) = candidate.next_term().await {
        let work = async {
            terms.push(term.token());
            if terms.len() < 3 {
                store.evict("k");
                pending::<()>().await;
            }
        };
        match term.run(work).await {
            Ok(()) => candidate.stop().await.unwrap(),
            Err(error) => assert!(error.is_lost()),
        }
    }
    assert!(terms.len() == 3 && terms.is_sorted_by(|one, next| one < next));
    assert!(store.is_empty() && !candidate.is_leader());
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_stops_leading_before_the_next_one_begins() {
    let store = crate::store();
    let mut first = candidate(&store);
    first.next_term().await.unwrap();
    let second = candidate(&store.client());
    store.partition();
    while !second.is_leader() {
        sleep(SECOND / 100).await;
        assert!(!(first.is_leader() && second.is_leader()));
    }
    store.heal();
    drop(second);
    assert!(first.next_term().await.is_some(), "it is still a candidate");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_resigns_lets_the_next_one_lead_and_stays_a_candidate() {
    let store = crate::store();
    let mut first = candidate(&store);
    let term = first.next_term().await.unwrap();
    let mut second = candidate(&store.client());
    second.resign().await;
    assert!(first.is_leader(), "only a leader resigns");
    let start = Moment::now();
    first.resign().await;
    assert!(!first.is_leader() && !term.is_held());
    second.next_term().await.unwrap();
    assert!(start.elapsed() < SECOND / 10);
    second.stop().await.unwrap();
    assert!(first.next_term().await.unwrap().token() > term.token());
}

#[tokio::test(start_paused = true)]
async fn each_handle_returns_each_term_once_even_if_a_call_is_dropped() {
    let mut one = candidate(&crate::store());
    let mut other = one.clone();
    let _ = timeout(Duration::ZERO, one.next_term()).await;
    let term = other.next_term().await.unwrap();
    assert_eq!(one.term().unwrap().token(), term.token());
    assert!(timeout(100 * SECOND, other.next_term()).await.is_err());
    other.resign().await;
    assert!(one.next_term().await.unwrap().token() > term.token());
}

#[tokio::test(start_paused = true)]
async fn a_candidacy_that_ends_at_any_point_leaves_no_lock_and_no_task() {
    let runtime = tokio::runtime::Handle::current();
    for (turns, stops) in (0..6).flat_map(|turns| [(turns, true), (turns, false)]) {
        let store = crate::store();
        let candidate = candidate(&store);
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
        if stops {
            candidate.stop().await.unwrap();
            assert!(!candidate.is_leader());
        }
        drop(candidate);
        sleep(SECOND).await;
        assert!(store.is_empty(), "after {turns} turns");
        sleep(60 * SECOND).await;
        assert_eq!(runtime.metrics().num_alive_tasks(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_leaders_and_standbys_without_an_error() {
    let locks = Locks::new(crate::store());
    let mut leader = locks.election("k").spawn();
    leader.next_term().await.unwrap();
    let standby = locks.election("k").spawn();
    sleep(SECOND).await;
    assert!(locks.shutdown().await);
    for mut candidate in [leader, standby] {
        assert!(candidate.next_term().await.is_none());
        candidate.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_that_no_retry_can_fix_ends_the_candidacy() {
    let store = crate::store();
    store.fail_next(BackendError::permanent("access denied"));
    let mut candidate = candidate(&store);
    assert!(candidate.next_term().await.is_none());
    let error = candidate.stop().await.unwrap_err();
    assert!(error.to_string().contains("access denied"), "{error}");
}

#[test]
fn a_candidate_does_not_lead_without_its_runtime() {
    let store = crate::store();
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().build().unwrap()
    };
    let stopped = runtime().block_on(candidate(&store).stop());
    assert_matches!(stopped, Err(LockError::NoRuntime { .. }));
    let leader = runtime().block_on(async {
        let mut candidate = candidate(&store);
        candidate.next_term().await.map(|_| candidate)
    });
    assert!(!leader.unwrap().is_leader());
}

#[tokio::test(start_paused = true)]
async fn after_a_panic_a_candidate_leads_again_only_if_it_has_work() {
    let store = crate::store();
    let mut clone = candidate(&store);
    let mut worker = clone.clone();
    let work = tokio::runtime::Handle::current().spawn(async move {
        let term = worker.next_term().await.unwrap();
        let _: Result<(), _> = term.run(async { panic!("on purpose") }).await;
    });
    assert!(work.await.unwrap_err().is_panic() && !clone.is_leader());
    sleep(60 * SECOND).await;
    assert!(store.is_empty());
    assert!(clone.next_term().await.unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn an_observer_does_not_keep_a_candidacy_alive() {
    let store = crate::store();
    let mut first = candidate(&store);
    let observer = first.observer();
    first.next_term().await.unwrap();
    assert!(observer.is_leader() && !observer.has_ended());
    drop(first);
    timeout(SECOND, candidate(&store).next_term())
        .await
        .unwrap()
        .unwrap();
    assert!(!observer.is_leader() && observer.has_ended());
}

#[cfg(feature = "test-util")]
#[tokio::test(start_paused = true)]
async fn a_leader_whose_term_ends_while_it_computes_stays_a_candidate() {
    let (election, terms) = (
        Locks::new(crate::store()).election("k"),
        std::cell::Cell::new(0),
    );
    let led = election.run(async |term| {
        terms.set(terms.get() + 1);
        while term.is_held() && terms.get() == 1 {
            fencelock::suspend(60 * SECOND);
        }
        terms.get()
    });
    assert_eq!(led.await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn another_candidate_leads_after_the_work_has_returned_or_was_dropped() {
    for is_dropped in [false, true] {
        let store = crate::store();
        let mut first = candidate(&store);
        let term = first.next_term().await.unwrap();
        let second = candidate(&store.client());
        if is_dropped {
            timeout(SECOND, term.run(pending::<()>()))
                .await
                .unwrap_err();
        } else {
            term.run(async { Err::<(), _>("disk full") })
                .await
                .unwrap()
                .unwrap_err();
        }
        sleep(10 * SECOND).await;
        assert!(first.is_leader(), "the work may have a next step");
        // The call takes effect even if it is dropped.
        timeout(SECOND / 10, first.next_term()).await.unwrap_err();
        sleep(SECOND).await;
        assert!(!term.is_held() && second.is_leader());
    }
}

#[tokio::test(start_paused = true)]
async fn next_term_leaves_a_term_alone_whose_work_runs_or_that_the_handle_has_not_returned() {
    let mut candidate = candidate(&crate::store());
    let mut other = candidate.clone();
    let term = candidate.next_term().await.unwrap();
    term.run(async {}).await.unwrap();
    assert_eq!(other.next_term().await.unwrap().token(), term.token());
    sleep(10 * SECOND).await;
    let same = candidate.term().unwrap();
    tokio::select! {
        biased;
        _ = candidate.next_term() => panic!("the term has ended"),
        result = same.run(sleep(100 * SECOND)) => result.unwrap(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_term_goes_on_if_a_spawned_task_continues_its_work() {
    let mut candidate = candidate(&crate::store());
    let term = candidate.next_term().await.unwrap();
    term.run(async {}).await.unwrap();
    let work = async move { term.run(sleep(100 * SECOND)).await };
    let work = tokio::runtime::Handle::current().spawn(work);
    timeout(50 * SECOND, candidate.next_term())
        .await
        .unwrap_err();
    work.await.unwrap().unwrap();
    timeout(5 * SECOND, candidate.next_term())
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_sole_candidate_whose_work_always_fails_retries_every_two_seconds() {
    let mut candidate = candidate(&crate::store());
    let mut terms = 0;
    let work = async {
        while let Some(term) = candidate.next_term().await {
            term.run(async { terms += 1 }).await.unwrap();
        }
    };
    timeout(100 * SECOND, work).await.unwrap_err();
    assert!((45..=50).contains(&terms), "{terms}");
}

#[tokio::test(start_paused = true)]
async fn a_candidate_waits_two_minutes_for_a_missing_table() {
    for (delay, survives) in [(5, true), (110, true), (180, false)] {
        let store = crate::store();
        store.fail_until_healed(crate::missing_table());
        let start = Moment::now();
        let lock = Locks::new(store.clone())
            .lock("single")
            .with_wait(3600 * SECOND);
        assert!(lock.acquire().await.is_err() && start.elapsed() < SECOND);
        let mut candidate = candidate(&store);
        sleep(delay * SECOND).await;
        store.heal();
        assert_eq!(candidate.next_term().await.is_some(), survives, "{delay}");
    }
}

#[tokio::test(start_paused = true)]
async fn another_candidate_leads_after_spawned_work_has_failed() {
    let store = crate::store();
    let runs = Arc::new(Mutex::new(Vec::new()));
    let replicas = [0, 1, 2].map(|replica| {
        let mut candidate = candidate(&store.client());
        let runs = Arc::clone(&runs);
        async move {
            while let Some(term) = candidate.next_term().await {
                let runs = Arc::clone(&runs);
                let work = async move {
                    runs.lock().unwrap().push(replica);
                    if runs.lock().unwrap().len() > 1 {
                        pending::<()>().await;
                    }
                    sleep(5 * SECOND).await;
                };
                tokio::runtime::Handle::current().spawn(async move { term.run(work).await });
            }
        }
    });
    let _ = timeout(7 * SECOND, futures_util::future::join_all(replicas)).await;
    let runs = runs.lock().unwrap();
    assert_matches!(runs[..], [first, next] if first != next, "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn a_term_goes_on_while_the_program_keeps_it_or_has_run_no_work() {
    let mut candidate = candidate(&crate::store());
    let handle = candidate.clone();
    let observer = candidate.observer();
    let first = candidate.next_term().await.unwrap().token();
    let work = async {
        sleep(100 * SECOND).await;
        let term = handle.term().unwrap();
        let clone = term.clone();
        term.run(async {}).await.unwrap();
        drop(term);
        sleep(100 * SECOND).await;
        assert!(clone.is_held() && clone.token() == first);
        drop(clone);
        sleep(SECOND * 3 / 2).await;
        assert!(!observer.is_leader());
    };
    let (next, ()) = tokio::join!(timeout(300 * SECOND, candidate.next_term()), work);
    assert!(next.unwrap().unwrap().token() > first);
}
