//! Candidates with a standby interval, which wait outside the store's queue.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use lock_core::{
    Candidate, Capabilities, Election, LockBackend, LockError, LockGuard, LockOptions, Locks,
    Quorum, Term,
};
use lock_testkit::{Effect, Faulty, LeakCheck, Op, Scripted, cancel_sweep};
use tokio::time::{sleep, timeout};

use crate::common::*;

const INTERVAL: Duration = Duration::from_secs(10);
const MINUTE: Duration = Duration::from_secs(60);

/// The connection of one process, which records its requests.
type Client = Faulty<Scripted>;

fn store_with(change: impl FnOnce(Capabilities) -> Capabilities) -> Scripted {
    let usual = Scripted::honest().capabilities().with_order(true);
    let store = Scripted::honest().with_capabilities(change(usual.with_unqueued_waiters(true)));
    // A queued waiter polls each second, and loses its place after three.
    store
        .inner()
        .with_model(|model| model.set_patience(3 * SECOND));
    store
}

/// A store that is like Redis and PostgreSQL.
fn store() -> Scripted {
    store_with(|usual| usual)
}

fn process(store: &Scripted) -> (Client, Locks) {
    let client = Faulty::around(store.clone());
    (client.clone(), Locks::new(client))
}

fn standby(locks: &Locks) -> Election {
    locks.election("k").with_standby_interval(INTERVAL)
}

async fn leader(store: &Scripted) -> LockGuard {
    lock(store).acquire().await.unwrap()
}

async fn next_term(candidate: &mut Candidate) -> (Term, Duration) {
    let (term, took) = timed(timeout(HOUR, candidate.next_term())).await;
    (term.unwrap().unwrap(), took)
}

/// The requests of all kinds that `client` sends in the next minute.
async fn requests_in_a_minute(client: &Client) -> usize {
    let before = client.calls().len();
    sleep(MINUTE).await;
    client.calls().len() - before
}

/// Returns just after the next attempt of `client`, when a standby begins its longest sleep.
async fn after_an_attempt(client: &Client) {
    let before = client.calls_of(Op::Acquire).len();
    while client.calls_of(Op::Acquire).len() == before {
        sleep(10 * MS).await;
    }
}

fn has_used_a_place(client: &Client) -> bool {
    client.calls().iter().any(|call| call.place.is_some())
}

#[tokio::test(start_paused = true)]
async fn an_idle_standby_polls_at_its_interval_without_a_place_whatever_the_recheck() {
    for recheck in [100 * MS, SECOND, HOUR] {
        let store = store();
        let _leader = leader(&store).await;
        let (client, locks) = process(&store);
        let locks = locks.with_options(LockOptions::default().with_recheck(recheck));
        let _candidate = standby(&locks).spawn();
        sleep(SECOND).await;
        for _ in 0..10 {
            let requests = requests_in_a_minute(&client).await;
            assert!((6..=8).contains(&requests), "{recheck:?}: {requests}");
        }
        assert!(!has_used_a_place(&client));
    }
}

#[tokio::test(start_paused = true)]
async fn without_an_interval_a_candidate_keeps_its_place_each_second_whatever_the_recheck() {
    for recheck in [SECOND, HOUR] {
        let store = store();
        let _leader = leader(&store).await;
        let (client, locks) = process(&store);
        let locks = locks.with_options(LockOptions::default().with_recheck(recheck));
        let _candidate = locks.election("k").spawn();
        assert!(requests_in_a_minute(&client).await >= 60);
        assert!(has_used_a_place(&client));
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_leads_right_after_a_resignation_and_its_takeover_delay() {
    for delay in [None, Some(TTL)] {
        let store = store();
        let leader = leader(&store).await;
        let (client, locks) = process(&store);
        let election = delay
            .into_iter()
            .fold(standby(&locks), Election::with_takeover_delay);
        let resign = async {
            sleep(MINUTE).await;
            assert!(client.calls().len() <= 11);
            leader.release().await.unwrap();
        };
        let ((led, took), ()) = tokio::join!(timed(election.run(async |_| ())), resign);
        led.unwrap();
        assert!(
            is_about(took, MINUTE + delay.unwrap_or_default()),
            "{took:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_leads_when_the_lock_of_a_dead_leader_expires() {
    // With the short ttl, each poll is at a reported expiry, and some find little time left.
    for ttl in [2 * SECOND, TTL] {
        for step in 0..20 {
            let store = store();
            let (connection, locks) = process(&store);
            let _leader = locks.lock("k").with_ttl(ttl).acquire().await.unwrap();
            let mut candidate = standby(&process(&store).1).spawn();
            sleep(MINUTE + step * ttl / 20).await;
            connection.on(Op::Renew).always(Effect::HangBefore);
            connection.on(Op::Release).always(Effect::HangBefore);
            let renewed = connection.calls_of(Op::Renew).pop().unwrap().at;
            next_term(&mut candidate).await;
            let took = renewed.elapsed();
            assert!(is_about(took, ttl), "{ttl:?}, step {step}: {took:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_wakeup_delays_the_takeover_by_at_most_the_interval() {
    let store = store();
    let leader = leader(&store).await;
    let (client, locks) = process(&store);
    client.lose_wakeups(true);
    let mut candidate = standby(&locks).spawn();
    after_an_attempt(&client).await;
    leader.release().await.unwrap();
    let (_, took) = next_term(&mut candidate).await;
    assert!((7 * SECOND..=INTERVAL).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_standby_polls_each_second_while_the_lock_is_reserved_for_a_frozen_waiter() {
    let store = store();
    let leader = leader(&store).await;
    let options = LockOptions::default().with_recheck(HOUR);
    let mut candidate = standby(&process(&store).1.with_options(options)).spawn();
    let mut frozen = acquiring(&lock(&store));
    timeout(100 * MS, &mut frozen).await.unwrap_err();
    leader.release().await.unwrap();
    let (_, took) = next_term(&mut candidate).await;
    assert!((2 * SECOND..=4 * SECOND).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_standby_without_wakeups_polls_as_any_candidate() {
    for has_wakeups in [false, true] {
        let store = store_with(|usual| usual.with_wakeups(has_wakeups).with_order(has_wakeups));
        let leader = leader(&store).await;
        let (client, locks) = process(&store);
        client
            .on(Op::Subscribe)
            .always(Effect::FailBefore(refused()));
        let mut candidate = standby(&locks).spawn();
        assert!(requests_in_a_minute(&client).await >= 60);
        leader.release().await.unwrap();
        assert!(next_term(&mut candidate).await.1 <= SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn the_interval_has_no_effect_on_other_stores() {
    // The first store is like etcd, and the second like MySQL.
    for has_queue in [true, false] {
        let store = store_with(|usual| usual.with_unqueued_waiters(false).with_order(has_queue));
        let leader = leader(&store).await;
        let (client, locks) = process(&store);
        let mut candidate = standby(&locks).spawn();
        assert!(requests_in_a_minute(&client).await >= 60);
        assert_eq!(has_used_a_place(&client), has_queue);
        leader.release().await.unwrap();
        assert!(next_term(&mut candidate).await.1 < SLACK);
    }
}

/// A quorum has no elections, but `fencelock lead` waits for its lock as a candidate.
#[tokio::test(start_paused = true)]
async fn the_interval_has_no_effect_on_a_quorum() {
    let stores = [store(), store(), store()];
    let quorum = || {
        let members = stores
            .clone()
            .map(|store| Arc::new(store) as Arc<dyn LockBackend>);
        Locks::new(Quorum::new(members).unwrap()).lock("k")
    };
    let leader = quorum().acquire().await.unwrap();
    let options = LockOptions::default().with_wait(HOUR);
    let options = lock_core::__cli::as_candidate(options, Some(HOUR));
    let waiting = waiter(&quorum().with_options(options));
    sleep(MINUTE).await;
    assert!(
        stores
            .iter()
            .map(|store| count(store, Op::Acquire))
            .sum::<usize>()
            >= 60
    );
    leader.release().await.unwrap();
    drop(timeout(SLACK, waiting).await.unwrap().unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn an_overtaken_standby_writes_no_claim_and_leads_in_the_end() {
    // The second store is like PostgreSQL with a table that is not migrated.
    for has_queue in [true, false] {
        let store = store_with(|usual| usual.with_order(has_queue));
        let leader = leader(&store).await;
        let client = Faulty::around(store.clone()).with_latency(10 * MS);
        let mut candidate = standby(&Locks::new(client.clone())).spawn();
        sleep(SECOND).await;
        let later = waiter(&lock(&store));
        sleep(SECOND).await;
        leader.release().await.unwrap();
        let later = later.await.unwrap().unwrap();
        sleep(SECOND).await;
        assert!(requests_in_a_minute(&client).await <= 8);
        assert!(client.calls().iter().all(|call| call.key == "k"));
        later.release().await.unwrap();
        assert!(next_term(&mut candidate).await.1 < SLACK);
    }
}

#[tokio::test(start_paused = true)]
async fn the_other_waiters_of_a_standbys_process_still_rely_on_the_stores_queue() {
    let store = store();
    let _leader = leader(&store).await;
    let (client, locks) = process(&store);
    let _candidate = standby(&locks).spawn();
    sleep(SECOND).await;
    // A process that doubts the store's queue pauses between its own holders, to let others in.
    let other = locks
        .lock("other")
        .with_local_handoff(lock_core::LocalHandoff::never());
    let mut guard = other.acquire().await.unwrap();
    for next in waiters(&other, 20).await {
        sleep(10 * MS).await;
        guard.release().await.unwrap();
        let (next, took) = timed(next).await;
        assert_eq!(took, Duration::ZERO);
        guard = next.unwrap().unwrap();
    }
    assert!(!has_used_a_place(&client));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_behind_a_standby_in_the_same_process_is_not_starved() {
    let store = store();
    let leader = leader(&store).await;
    let (_, locks) = process(&store);
    let mut candidate = standby(&locks).spawn();
    sleep(SECOND).await;
    let behind = waiter(&locks.lock("k").with_wait(HOUR));
    sleep(INTERVAL).await;
    let later = waiter(&lock(&store).with_wait(HOUR));
    sleep(SECOND).await;
    leader.release().await.unwrap();
    assert!(next_term(&mut candidate).await.1 < SLACK);
    candidate.stop().await.unwrap();
    drop(later.await.unwrap().unwrap());
    drop(soon("its turn", behind).await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_standby_leaves_the_queue_when_the_other_waiter_of_its_process_gives_up() {
    for is_standby_first in [true, false] {
        let store = store();
        let leader = leader(&store).await;
        let (client, locks) = process(&store);
        let first = is_standby_first.then(|| standby(&locks).spawn());
        sleep(SECOND).await;
        let plain = waiter(&locks.lock("k"));
        sleep(SECOND).await;
        let mut candidate = first.unwrap_or_else(|| standby(&locks).spawn());
        plain.await.unwrap().unwrap_err();
        sleep(3 * SECOND).await;
        assert_eq!(client.calls_of(Op::Leave).len(), 1);
        assert_eq!(client.calls_of(Op::Subscribe).pop().unwrap().place, None);
        assert!(requests_in_a_minute(&client).await <= 8);
        leader.release().await.unwrap();
        assert!(next_term(&mut candidate).await.1 < SLACK);
    }
}

#[tokio::test(start_paused = true)]
async fn a_listed_standby_is_in_the_list_and_is_idle_again_after_its_term() {
    let store = store();
    let (client, locks) = process(&store);
    let election = standby(&locks).with_label("a").listed();
    let mut candidate = election.spawn();
    next_term(&mut candidate).await;
    let _next = standby(&process(&store).1).spawn();
    sleep(SECOND).await;
    candidate.resign().await;
    sleep(3 * SECOND).await;
    assert!(!candidate.is_leader());
    assert!(store.entries().contains_key("{k}:fencelock:candidates"));
    // The list's entry is renewed every 10 s.
    assert!(requests_in_a_minute(&client).await <= 8 + 7);
}

#[tokio::test(start_paused = true)]
async fn a_standby_can_be_dropped_at_any_point() {
    let store = store().with_latency(MS);
    let leaks = LeakCheck::start();
    let cuts = cancel_sweep(
        |_| {
            store.steal("k", 20 * MS);
            let election = standby(&locks(&store));
            async move { election.run(async |_| ()).await }
        },
        async |_| assert_quiet(&store, &leaks, CLEAN).await,
    )
    .await;
    assert!(cuts > 8, "{cuts}");
}

#[tokio::test(start_paused = true)]
async fn an_interval_out_of_range_is_rejected_before_any_request() {
    let store = store();
    let election = |interval| locks(&store).election("k").with_standby_interval(interval);
    for interval in [Duration::ZERO, 999 * MS, 24 * HOUR + MS, Duration::MAX] {
        let ended = election(interval).run(async |_| ()).await;
        let mut candidate = election(interval).spawn();
        assert!(candidate.next_term().await.is_none());
        for error in [ended, candidate.stop().await].map(Result::unwrap_err) {
            assert_matches!(error, LockError::Invalid { .. });
            assert!(
                error
                    .to_string()
                    .contains("standby interval: must be 1 s to 24 h"),
                "{error}"
            );
        }
    }
    assert!(store.calls().is_empty());
    for interval in [SECOND, 24 * HOUR] {
        election(interval).run(async |_| ()).await.unwrap();
    }
}
