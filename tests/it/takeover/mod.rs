//! The takeover delay of elections, in virtual time.

#[cfg(all(feature = "postgres", feature = "redis", unix))]
mod servers;

use std::assert_matches;
use std::time::Duration;

use fencelock::{Election, LockError, Locks, MemoryBackend, Moment, RenewalPolicy};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// The default ttl.
const TTL: Duration = Duration::from_secs(30);

fn election(store: &MemoryBackend) -> Election {
    Locks::new(store.client())
        .election("k")
        .with_takeover_delay(TTL)
}

/// The whole seconds until the first term of a new candidate.
async fn seconds_to_lead(election: Election, is_spawned: bool) -> u64 {
    let start = Moment::now();
    let lead = async {
        if is_spawned {
            election.spawn().next_term().await.unwrap();
        } else {
            election.run(async |_| ()).await.unwrap();
        }
    };
    timeout(100 * TTL, lead).await.unwrap();
    start.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn during_the_delay_a_candidate_holds_the_lock_but_does_not_lead() {
    let store = crate::store();
    let mut candidate = election(&store).with_label("a").spawn();
    timeout(TTL - SECOND, candidate.next_term())
        .await
        .unwrap_err();
    assert!(!candidate.is_leader() && !candidate.observer().is_leader());
    assert!(candidate.term().is_none());
    candidate.resign().await; // There is no term to end.
    let holder = election(&store).leader().await.unwrap().unwrap();
    assert_eq!(holder.label.as_deref(), Some("a"));

    let term = timeout(2 * SECOND, candidate.next_term()).await.unwrap();
    assert_eq!(Some(term.unwrap().token()), holder.term);
    assert!(candidate.is_leader() && candidate.observer().is_leader());
}

#[tokio::test(start_paused = true)]
async fn the_delay_counts_from_each_grant() {
    for is_spawned in [false, true] {
        let store = crate::store();
        store.steal("k", "previous", 100 * SECOND).unwrap();
        let loss = async {
            sleep(115 * SECOND).await;
            assert!(store.evict("k"));
        };
        let (seconds, ()) = tokio::join!(seconds_to_lead(election(&store), is_spawned), loss);
        // The renewal at about 120 s finds the loss.
        assert!((145..=152).contains(&seconds), "{seconds}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_delay_counts_as_progress_and_a_leader_that_hangs_is_still_replaced() {
    let renewal = RenewalPolicy::default().while_progressing(5 * SECOND);
    let election = election(&crate::store()).with_renewal(renewal);
    let election = election.with_takeover_delay(4 * TTL);
    assert_eq!(seconds_to_lead(election.clone(), false).await, 120);
    let mut candidate = election.spawn();
    let term = candidate.next_term().await.unwrap();
    timeout(TTL + 5 * SECOND, term.lost()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn ending_a_candidacy_during_the_delay_releases_the_lock() {
    let store = crate::store();
    let locks = Locks::new(store.clone());
    let election = locks.election("k").with_takeover_delay(TTL);
    let waiting = async || {
        let candidate = election.spawn();
        sleep(SECOND).await;
        assert!(!store.is_empty());
        candidate
    };
    waiting().await.stop().await.unwrap();
    assert!(store.is_empty(), "stop awaits the release");

    drop(waiting().await);
    sleep(2 * crate::LATENCY).await;
    assert!(store.is_empty(), "the handle was dropped");

    timeout(SECOND, election.run(async |_| ()))
        .await
        .unwrap_err();
    sleep(2 * crate::LATENCY).await;
    assert!(store.is_empty(), "the future was dropped");

    let mut candidate = waiting().await;
    let other = locks.election("other").with_takeover_delay(TTL);
    let mut run = Box::pin(other.run(async |_| ()));
    timeout(SECOND, &mut run).await.unwrap_err();
    assert!(locks.shutdown().await && store.is_empty());
    let ended = timeout(SECOND, run).await.unwrap();
    assert_matches!(ended, Err(LockError::Closed { .. }));
    assert!(
        timeout(SECOND, candidate.next_term())
            .await
            .unwrap()
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
async fn a_delay_that_cannot_work_is_rejected_before_any_request() {
    let store = crate::store();
    store.partition();
    let valid = || {
        Locks::new(store.clone())
            .election("k")
            .with_takeover_delay(TTL)
    };
    let limited = RenewalPolicy::default().hold_at_most(TTL + SECOND);
    for (election, advice) in [
        (
            valid().with_takeover_delay(Duration::ZERO),
            "the ttl of 30s",
        ),
        (valid().with_ttl(TTL + SECOND), "the ttl of 31s"),
        (valid().with_renewal(RenewalPolicy::never()), "renewal"),
        (valid().with_renewal(limited), "above 36s"),
    ] {
        let ended = timeout(SECOND, election.run(async |_| ())).await.unwrap();
        let mut candidate = election.spawn();
        assert!(candidate.next_term().await.is_none());
        for error in [ended, candidate.stop().await].map(Result::unwrap_err) {
            assert_matches!(error, LockError::Invalid { .. });
            assert!(error.to_string().contains(advice), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_shortest_valid_hold_limit_allows_a_term_on_a_slow_store() {
    let store = MemoryBackend::new().with_latency(SECOND);
    let limited = RenewalPolicy::default().hold_at_most(36 * SECOND + SECOND / 10);
    let election = Locks::new(store).election("k").with_renewal(limited);
    assert_eq!(
        seconds_to_lead(election.with_takeover_delay(TTL), true).await,
        31
    );
}
