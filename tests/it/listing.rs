//! Asking an election for its leader and its candidates, in virtual time.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use fencelock::{
    BackendError, Election, ForceRelease as _, LockBackend, LockError, Locks, MemoryBackend,
    Moment, Quorum,
};
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn election(client: MemoryBackend, label: &str) -> Election {
    Locks::new(client).election("k").with_label(label).listed()
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_known_within_one_operation_timeout() {
    let store = crate::store();
    let asked = election(store.clone(), "observer");
    assert_eq!(asked.leader().await.unwrap(), None);
    let mut candidate = election(store.client(), "a").spawn();
    let term = candidate.next_term().await.unwrap().token();
    let leader = asked.leader().await.unwrap().unwrap();
    assert_eq!(
        (leader.label.as_deref(), leader.term),
        (Some("a"), Some(term))
    );
    store.partition();
    let start = Moment::now();
    asked.leader().await.unwrap_err();
    assert_eq!(start.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_leaves_the_list_at_once_when_it_stops_and_after_its_ttl_when_it_dies() {
    let store = crate::store();
    let (asked, dying) = (election(store.client(), "observer"), store.client());
    let [stopped, dropped] = ["a", "b"].map(|it| election(store.client(), it).spawn());
    let _dead = election(dying.clone(), "c").spawn();
    let (_observer, running) = (dropped.observer(), election(store.client(), "d"));
    let mut run = Box::pin(running.run(async |_| pending::<()>().await));
    timeout(100 * SECOND, &mut run).await.unwrap_err();
    assert_eq!(asked.candidates().await.unwrap(), ["a", "b", "c", "d"]);
    dying.partition();
    stopped.stop().await.unwrap();
    assert_eq!(asked.candidates().await.unwrap(), ["b", "c", "d"]);
    drop((dropped, run));
    sleep(2 * crate::LATENCY).await;
    assert_eq!(asked.candidates().await.unwrap(), ["c"]);
    sleep(30 * SECOND).await;
    assert!(asked.candidates().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_lost_place_in_the_list_is_taken_again_and_costs_no_term() {
    let store = crate::store();
    let election = election(store.client(), "a");
    let mut candidate = election.spawn();
    let term = candidate.next_term().await.unwrap();
    sleep(SECOND).await;
    let list = term.key().__helper("candidates").unwrap();
    store.force_release(&list).await.unwrap().unwrap();
    sleep(11 * SECOND).await;
    assert_eq!(election.candidates().await.unwrap(), ["a"]);
    assert!(term.is_held());
}

#[tokio::test(start_paused = true)]
async fn without_the_option_a_candidate_has_no_further_entry() {
    let store = crate::store();
    let _candidates = [(); 3].map(|()| Locks::new(store.client()).election("k").spawn());
    sleep(100 * SECOND).await;
    assert_eq!(store.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_refused_listing_costs_no_term() {
    let store = Scripted::honest();
    let refusal = Effect::FailBefore(BackendError::permanent("no permission"));
    store.on(Op::Acquire).next(Effect::Honest).always(refusal);
    let election = Locks::new(store.clone()).election("k").listed();
    let lead = election.run(async |_| sleep(1000 * SECOND).await);
    timeout(1001 * SECOND, lead).await.unwrap().unwrap();
    let attempts = store.calls_of(Op::Acquire).len();
    assert!((2..1000).contains(&attempts), "{attempts}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_cannot_list_says_so() {
    let members = [(); 3].map(|()| Arc::new(crate::store()) as Arc<dyn LockBackend>);
    let election = Locks::new(Quorum::new(members).unwrap()).election("k");
    assert_matches!(
        election.candidates().await,
        Err(LockError::Unsupported { .. })
    );
}

#[tokio::test(start_paused = true)]
async fn a_candidate_whose_work_has_panicked_is_listed_only_while_it_competes() {
    let election = election(crate::store(), "a");
    let mut candidate = election.spawn();
    let mut worker = candidate.clone();
    let work = tokio::runtime::Handle::current().spawn(async move {
        let term = worker.next_term().await.unwrap();
        let _: Result<(), _> = term.run(async { panic!("on purpose") }).await;
    });
    assert!(work.await.unwrap_err().is_panic());
    sleep(2 * SECOND).await;
    assert_eq!(election.candidates().await.unwrap(), [""; 0]);

    candidate.next_term().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(election.candidates().await.unwrap(), ["a"]);
    candidate.stop().await.unwrap();
    assert_eq!(election.candidates().await.unwrap(), [""; 0]);
}
