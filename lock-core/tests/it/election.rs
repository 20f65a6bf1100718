//! Leader election, in virtual time. `property/elections.rs` has random traces.

use std::assert_matches;
use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::common::*;
use lock_core::{
    BackendError, Election, GuardPolicy, LockBackend, LockError, LossReason, Moment, RenewalPolicy,
    RetryPolicy, Term,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted, cancel_sweep};
use tokio::time::sleep;

/// A candidate in a process of its own.
fn candidate(backend: &Scripted, label: &str) -> Election {
    locks(backend).with_label(label).election("k")
}

/// Leads until it is lost or dropped.
async fn forever(_: Term) {
    pending().await
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_resigns_is_followed_at_once() {
    // Without a queue, an overtaken candidate's claim would use up a token.
    let with_queue = Scripted::honest().capabilities().with_order(true);
    let backend = Scripted::honest().with_capabilities(with_queue);
    let (start, terms) = (Moment::now(), Mutex::new(Vec::new()));
    let lead = async |election: Election| {
        let body = async |term: Term| {
            terms.lock().unwrap().push(term.token().get());
            assert!(term.is_held());
            sleep(SECOND).await;
            (term, start.elapsed())
        };
        let (term, resigned) = election.run(body).await.unwrap();
        assert!(!term.is_held());
        assert_eq!(term.lost().await, LossReason::Released);
        resigned
    };
    let process = candidate(&backend, "a");
    let resigned = tokio::join!(
        lead(process.clone()),
        lead(process),
        lead(candidate(&backend, "b")),
    );
    let mut resigned = <[Duration; 3]>::from(resigned);
    resigned.sort_unstable();
    for (resigned, seconds) in resigned.into_iter().zip(1..) {
        assert!(is_about(resigned, SECOND * seconds), "{resigned:?}");
    }
    // One token for each grant, also where a waiter of the same process is next.
    assert_eq!(*terms.lock().unwrap(), [1, 2, 3]);
    assert!(is_free(&backend));
}

/// Sets whether the store still had the leader's entry when the work was dropped.
struct Work<'a>(&'a Scripted, &'a AtomicBool);

impl Drop for Work<'_> {
    fn drop(&mut self) {
        self.1.store(!is_free(self.0), Ordering::SeqCst);
    }
}

#[tokio::test(start_paused = true)]
async fn the_work_of_a_lost_leader_is_dropped_before_its_lease_ends() {
    let backend = Scripted::honest();
    let in_time = AtomicBool::new(false);
    let lead = async |term: Term| {
        if term.token().get() > 1 {
            return term.token().get();
        }
        let _work = Work(&backend, &in_time);
        backend.on(Op::Renew).always(Effect::HangBefore);
        pending().await
    };
    let (next, took) = timed(candidate(&backend, "a").run(lead)).await;
    assert!(in_time.load(Ordering::SeqCst));
    assert_eq!(
        next.unwrap(),
        2,
        "the candidate leads again, in a later term"
    );
    assert!(took <= TTL + SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_reports_its_progress_is_not_replaced() {
    let backend = Scripted::honest();
    let renewal = RenewalPolicy::default().while_progressing(60 * SECOND);
    let work = async |term: Term| {
        for _ in 0..100 {
            sleep(30 * SECOND).await;
            term.checkpoint();
        }
        term.token().get()
    };
    let works = candidate(&backend, "works").with_renewal(renewal);
    assert_eq!(works.run(work).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_hangs_is_replaced() {
    let limits = [
        RenewalPolicy::default().while_progressing(60 * SECOND),
        RenewalPolicy::default().hold_at_most(60 * SECOND),
    ];
    // Without an order, the first candidate that finds the lock free gets it.
    for (wakeups, in_order) in [(true, true), (true, false), (false, false)] {
        for renewal in limits {
            let backend = Scripted::honest().with_wakeups(wakeups);
            let capabilities = backend.capabilities().with_order(in_order);
            let backend = backend.with_capabilities(capabilities);
            let hangs = candidate(&backend, "hangs").with_renewal(renewal);
            let hanging = spawn(async move { hangs.run(forever).await });
            sleep(SECOND).await;
            let next = candidate(&backend, "next");
            let (term, waited) = timed(next.run(async |term| term.token().get())).await;
            assert_eq!(term.unwrap(), 2, "{wakeups} {in_order} {renewal:?}");
            assert!(waited <= 60 * SECOND + TTL + SLACK, "{waited:?}");
            hanging.abort();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_needs_fencing_tokens() {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_fencing(false);
    let election = candidate(&backend.clone().with_capabilities(capabilities), "a");
    let refused = [
        election.run(forever).await,
        election.watch().changed().await.map(drop),
    ];
    for refused in refused {
        assert_matches!(refused, Err(LockError::Unsupported { .. }));
    }
    assert_eq!(backend.calls().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn options_for_single_locks_do_not_apply_to_elections() {
    let backend = Scripted::honest();
    let locks = locks(&backend)
        .with_retry(RetryPolicy::never())
        .with_guard(GuardPolicy::LeaveToExpire);
    let busy = lock(&backend).acquire().await.unwrap();
    let waiting = spawn({
        let election = locks.election("k");
        async move { election.run(forever).await }
    });
    sleep(HOUR).await;
    busy.release().await.unwrap();
    sleep(SECOND).await;
    assert!(!is_free(&backend) && !waiting.is_finished());
    waiting.abort();
    sleep(SECOND).await;
    assert!(is_free(&backend), "a cancelled leader resigns");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_election() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let leading = spawn({
        let election = locks.election("k");
        async move { election.run(forever).await }
    });
    sleep(SECOND).await;
    assert!(locks.shutdown().await);
    let ended = leading.await.unwrap();
    assert_matches!(ended, Err(LockError::Closed { .. }));
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_each_leader() {
    let backend = Scripted::honest();
    let mut watch = candidate(&backend, "watches").watch();
    assert_eq!(watch.changed().await.unwrap(), None);
    for (term, label) in [(1, "a"), (2, "b")] {
        let election = candidate(&backend, label);
        let leading = spawn(async move { election.run(forever).await });
        // It waits while the store does not answer.
        backend.on(Op::Inspect).next(Effect::FailBefore(refused()));
        let (leader, waited) = timed(watch.changed()).await;
        let leader = leader.unwrap().unwrap();
        assert_eq!(
            (leader.term.get(), leader.label.as_deref()),
            (term, Some(label))
        );
        assert!(waited <= 2 * SECOND + SLACK, "{waited:?}");
        leading.abort();
        assert_eq!(watch.changed().await.unwrap(), None);
    }
    let failure = BackendError::permanent("no permission");
    backend.on(Op::Inspect).always(Effect::FailBefore(failure));
    assert!(watch.changed().await.is_err());
}

/// A leader usually has a task of its own, and works with values from outside.
#[tokio::test(start_paused = true)]
async fn a_spawned_leader_can_borrow_and_move_values() {
    let backend = Scripted::honest();
    let count = Arc::new(AtomicUsize::new(0));
    let borrows = spawn({
        let (election, count) = (candidate(&backend, "a"), Arc::clone(&count));
        async move {
            let name = "a".to_owned();
            let lead = async |_: Term| {
                sleep(SECOND).await;
                count.fetch_add(name.len(), Ordering::SeqCst);
            };
            election.run(lead).await
        }
    });
    let moves = spawn({
        let (election, count) = (candidate(&backend, "b"), Arc::clone(&count));
        let lead = async move |_: Term| {
            sleep(SECOND).await;
            count.fetch_add(1, Ordering::SeqCst);
        };
        async move { election.run(lead).await }
    });
    borrows.await.unwrap().unwrap();
    moves.await.unwrap().unwrap();
    assert_eq!(count.load(Ordering::SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_that_is_dropped_at_any_point_leaves_nothing() {
    let backend = Scripted::honest().with_latency(5 * MS);
    let leaks = LeakCheck::start();
    let cuts = cancel_sweep(
        |_| {
            let election = candidate(&backend, "a");
            async move { election.run(async |_| sleep(5 * MS).await).await }
        },
        async |_| assert_quiet(&backend, &leaks, CLEAN).await,
    )
    .await;
    assert!(cuts > 8, "{cuts}");
}
