//! The tests that run on both kinds of lock.

use std::assert_matches;
use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Subject, subject};
use crate::common::{MS, SECOND, SLACK, cut, flag, refused};
use lock_core::{
    BackendError, DistributedLock, LockError, LockGuard, Locks, LossReason, Moment, suspend,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

/// The ttl of the locks here, with its renewal interval and its op timeout.
const TTL: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_secs(1);
const OP: Duration = Duration::from_millis(600);

#[derive(Debug)]
enum Failure {
    Lock(LockError),
    Body,
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

fn concrete(backend: &Scripted) -> DistributedLock {
    Locks::new(backend.clone()).lock("k").with_ttl(TTL)
}

fn lock(backend: &Scripted) -> Subject {
    subject(concrete(backend))
}

fn entry_left(backend: &Scripted, key: &str) -> Duration {
    backend.entries()[key].remaining
}

#[track_caller]
fn assert_body_lost(answer: Result<u32, Failure>, why: LossReason) {
    match answer {
        Err(Failure::Lock(LockError::Lost { reason, .. })) => assert_eq!(reason, why),
        other => panic!("not lost: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn with_releases_the_lock_whatever_its_body_does() {
    let backend = Scripted::honest().with_latency(10 * MS);
    let leaks = LeakCheck::start();
    let answer: Result<u32, Failure> = lock(&backend).with(async |_| Ok(7)).await;
    assert_eq!(answer.unwrap(), 7);
    assert!(backend.entries().is_empty());

    let answer: Result<u32, Failure> = lock(&backend).with(async |_| Err(Failure::Body)).await;
    assert_matches!(answer, Err(Failure::Body));
    assert!(backend.entries().is_empty());

    let panicking = lock(&backend);
    let task = Handle::current().spawn(async move {
        let body = async |_: &LockGuard| -> Result<u32, LockError> { panic!("a body that panics") };
        panicking.with(body).await
    });
    assert!(task.await.unwrap_err().is_panic());
    sleep(20 * MS).await;
    assert!(backend.entries().is_empty(), "after a panic");

    for aborted in [true, false] {
        let (dropped, seen) = flag();
        let cancelled = lock(&backend);
        let running = async move {
            let body = async |_: &LockGuard| -> Result<u32, LockError> {
                let _dropped = dropped;
                pending().await
            };
            cancelled.with(body).await
        };
        if aborted {
            let task = Handle::current().spawn(running);
            sleep(SECOND).await;
            assert!(!backend.entries().is_empty());
            task.abort();
            assert!(task.await.unwrap_err().is_cancelled());
        } else {
            assert!(timeout(SECOND, running).await.is_err());
        }
        assert!(seen.load(Ordering::SeqCst));
        sleep(20 * MS).await;
        assert!(backend.entries().is_empty(), "after it was cancelled");
    }
    leaks.assert_none(TTL).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_release_does_not_replace_the_result_of_the_body() {
    let failures = [
        Effect::FailBefore(refused()),
        Effect::FailBefore(BackendError::permanent("no")),
        Effect::LoseReply(cut()),
        Effect::HangBefore,
        Effect::HangAfter,
    ];
    for failure in failures {
        for good in [true, false] {
            let backend = Scripted::honest();
            backend.on(Op::Release).next(failure.clone());
            let start = Moment::now();
            let body = async |_: &LockGuard| if good { Ok(7) } else { Err(Failure::Body) };
            let answer: Result<u32, Failure> = lock(&backend).with(body).await;
            match answer {
                Ok(7) if good => {}
                Err(Failure::Body) if !good => {}
                other => panic!("{other:?} after {failure:?}"),
            }
            assert!(start.elapsed() <= OP + SLACK);
            sleep(TTL / 2).await;
            assert!(backend.entries().is_empty(), "retried in the background");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_stops_its_body_when_the_lock_is_lost() {
    for why in [
        LossReason::Absent,
        LossReason::Taken,
        LossReason::Unconfirmed,
    ] {
        let backend = Scripted::honest();
        // Also if no release is ever answered.
        backend.on(Op::Release).always(Effect::HangBefore);
        let (dropped, seen) = flag();
        let start = Moment::now();
        let body = async |guard: &LockGuard| -> Result<u32, Failure> {
            let _dropped = dropped;
            match why {
                LossReason::Absent => drop(backend.evict("k")),
                LossReason::Taken => drop(backend.steal("k", 60 * SECOND)),
                _ => drop(backend.on(Op::Renew).always(Effect::HangBefore)),
            }
            assert!(guard.is_held());
            pending().await
        };
        assert_body_lost(lock(&backend).with(body).await, why);
        assert!(seen.load(Ordering::SeqCst));
        let limit = match why {
            LossReason::Unconfirmed => TTL,
            _ => INTERVAL + OP,
        };
        assert!(start.elapsed() <= limit, "{:?} for {why}", start.elapsed());
        if why == LossReason::Taken {
            assert!(entry_left(&backend, "k") > 50 * SECOND);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_reports_a_loss_even_if_its_body_returned_ok() {
    // The release notices the loss.
    for why in [LossReason::Absent, LossReason::Taken] {
        let backend = Scripted::honest();
        let body = async |_: &LockGuard| {
            if why == LossReason::Taken {
                backend.steal("k", 60 * SECOND);
            } else {
                backend.evict("k");
            }
            Ok(7)
        };
        assert_body_lost(lock(&backend).with(body).await, why);
        let body = async |_: &LockGuard| {
            backend.steal("j", 60 * SECOND);
            Err(Failure::Body)
        };
        let other = subject(Locks::new(backend.clone()).lock("j").with_ttl(TTL));
        let answer: Result<u32, Failure> = other.with(body).await;
        assert_matches!(answer, Err(Failure::Body));
    }
    // The clock notices the loss.
    let backend = Scripted::honest();
    let brief = subject(concrete(&backend).with_ttl(40 * MS).with_min_validity(MS));
    let body = async |_: &LockGuard| {
        suspend(40 * MS);
        Ok(7)
    };
    let answer: Result<u32, Failure> = brief.with(body).await;
    assert_body_lost(answer, LossReason::Unconfirmed);
}

#[tokio::test(start_paused = true)]
async fn with_reports_a_shutdown() {
    let backend = Scripted::honest();
    let locks = Locks::new(backend.clone());
    let body = async |_: &LockGuard| -> Result<u32, Failure> { pending().await };
    let lock = subject(locks.lock("k"));
    let (answer, ()) = tokio::join!(lock.with(body), async {
        sleep(SECOND).await;
        assert!(locks.shutdown().await);
        assert!(backend.entries().is_empty());
    });
    assert_body_lost(answer, LossReason::ShutDown);
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Call {
    Run,
    TryRun,
    With,
    TryWith,
}

const CALLS: [Call; 4] = [Call::Run, Call::TryRun, Call::With, Call::TryWith];

impl Call {
    async fn on(
        self,
        lock: Subject,
        work: impl Future<Output = Result<u32, Failure>>,
    ) -> Result<u32, Failure> {
        let body = async |_: &LockGuard| work.await;
        match self {
            Self::Run => lock.run(body).await?,
            Self::TryRun => lock.try_run(body).await?,
            Self::With => lock.with(body).await,
            Self::TryWith => lock.try_with(body).await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_run_and_with_wait_for_a_busy_lock() {
    for call in CALLS {
        let backend = Scripted::honest();
        backend.steal("k", SECOND);
        match (call, call.on(lock(&backend), async { Ok(7) }).await) {
            (Call::Run | Call::With, Ok(7)) => assert!(backend.entries().is_empty()),
            (Call::TryRun | Call::TryWith, Err(Failure::Lock(LockError::Busy { .. }))) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn try_run_keeps_the_busy_error_of_an_inner_lock_apart() {
    let backend = Scripted::honest();
    let body = async |_: &LockGuard| lock(&backend).try_run(async |_| ()).await;
    let result = lock(&backend).try_run(body).await;
    assert_matches!(result, Ok(Err(LockError::Busy { .. })));
}

#[tokio::test(start_paused = true)]
async fn each_call_drops_its_body_after_a_loss() {
    for call in CALLS {
        let backend = Scripted::honest();
        let (dropped, seen) = flag();
        let work = async {
            let _dropped = dropped;
            backend.evict("k");
            pending().await
        };
        assert_body_lost(call.on(lock(&backend), work).await, LossReason::Absent);
        assert!(seen.load(Ordering::SeqCst), "{call:?}");
    }
}
