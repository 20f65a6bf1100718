//! The graceful stop: `Locks::stop`.
#![allow(clippy::disallowed_methods, reason = "a rule for the library alone")]

use std::assert_matches;
use std::future::{Pending, pending};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use fencelock::{
    GuardPolicy, JobEnd, JobFailure, JobOutcome, LockError, Locks, LossReason, MemoryBackend,
    Moment, Per, PeriodGuard, locked,
};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const WORK: Duration = Duration::from_secs(10);
const LIMIT: Duration = Duration::from_secs(20);

async fn work() -> Result<(), LockError> {
    sleep(WORK).await;
    Ok(())
}

#[locked("k", locks = locks)]
async fn decorated(locks: &Locks) -> Result<(), LockError> {
    work().await
}

async fn is_free(store: &MemoryBackend, name: &str) -> bool {
    let lock = Locks::new(store.client()).lock(name);
    lock.status().await.unwrap().is_none()
}

fn is_shut_down<T>(result: &Result<T, LockError>) -> bool {
    matches!(
        result,
        Err(LockError::Lost {
            reason: LossReason::ShutDown,
            ..
        })
    )
}

/// Stops a second after `call` has begun. The call must succeed, and the stop must end with it.
async fn assert_is_awaited<T>(call: impl AsyncFnOnce(&Locks) -> Result<T, LockError>) {
    let locks = Locks::new(crate::store());
    let start = Moment::now();
    let stop = async {
        sleep(SECOND).await;
        assert!(locks.stop(LIMIT).await);
        assert_eq!(start.elapsed().as_secs(), WORK.as_secs());
    };
    let (result, ()) = tokio::join!(Box::pin(call(&locks)), stop);
    assert!(result.is_ok(), "{:?}", result.err());
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_for_each_way_to_run_work() {
    assert_is_awaited(async |locks| locks.run("k", async |_| work().await).await).await;
    assert_is_awaited(async |locks| locks.try_with("k", async |_| work().await).await).await;
    assert_is_awaited(decorated).await;
    assert_is_awaited(async |locks| locks.all(["a", "b"]).with(async |_| work().await).await).await;
    assert_is_awaited(async |locks| {
        let kept = locks.lock("k").keep_for(3 * WORK);
        kept.with(async |_| work().await).await
    })
    .await;
    assert_is_awaited(async |locks| locks.lock("k").acquire().await?.run(work()).await).await;
    assert_is_awaited(async |locks| locks.all(["a", "b"]).acquire().await?.run(work()).await).await;
    assert_is_awaited(async |locks| {
        let guard = locks.lock("k").acquire().await?;
        guard.spawn(async |_| work().await).await
    })
    .await;
    assert_is_awaited(async |locks| {
        let job = locks.lock("k").once_per(Per::Day);
        let guard = job.acquire().await?.unwrap();
        work().await?;
        guard.done().await
    })
    .await;
}

#[cfg(feature = "blocking")]
#[tokio::test]
async fn a_stop_waits_for_a_blocking_body() {
    let locks = Locks::new(MemoryBackend::new());
    let blocking = fencelock::blocking::Locks::new(locks.clone()).unwrap();
    let (start, started) = tokio::sync::oneshot::channel();
    let (finish, finished) = std::sync::mpsc::channel::<()>();
    let call = tokio::task::spawn_blocking(move || {
        blocking.run("k", |_| {
            start.send(()).unwrap();
            finished.recv().unwrap();
        })
    });
    started.await.unwrap();
    let mut stop = Box::pin(locks.stop(Duration::MAX));
    assert!(timeout(SECOND / 20, &mut stop).await.is_err());
    finish.send(()).unwrap();
    assert!(stop.await);
    call.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_service_with_requests_a_job_and_a_leader_stops_with_one_call() {
    let store = crate::store();
    let locks = Locks::new(store.client());
    let job = locks.lock("job").once_per(Per::Day);
    let handle = job.spawn(async |_| work().await);
    let election = locks.election("leader");
    let leader = tokio::spawn(async move { election.run(async |_| pending::<()>().await).await });
    let request = tokio::spawn({
        let locks = locks.clone();
        // The inner lock is acquired during the stop.
        async move {
            let outer = locks.with("outer", async |_| {
                work().await?;
                locks.with("inner", async |_| work().await).await
            });
            outer.await
        }
    });
    sleep(SECOND).await;
    let rival = Locks::new(store.client()).election("leader").spawn();

    let watch_rival = async {
        sleep(2 * WORK - 2 * SECOND).await;
        assert!(!rival.is_leader(), "the term ends last");
    };
    let (has_finished, ()) = tokio::join!(locks.stop(2 * LIMIT), watch_rival);
    assert!(has_finished);
    request.await.unwrap().unwrap();
    assert_matches!(leader.await.unwrap(), Err(LockError::Closed { .. }));
    assert_eq!(handle.ended().await.unwrap(), JobEnd::ShutDown);
    sleep(SECOND / 10).await;
    assert!(rival.is_leader());
    for name in ["job", "outer", "inner"] {
        assert!(is_free(&store, name).await, "{name}");
    }
    let history = Locks::new(store).lock("job").job_history().await.unwrap();
    assert_eq!(history.latest().unwrap().outcome, JobOutcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_for_no_plain_guard_no_waiter_and_no_leader() {
    let store = crate::store();
    let locks = Locks::new(store.client());
    let guard = locks.lock("k").acquire().await.unwrap();
    guard.run(sleep(SECOND)).await.unwrap();
    let mut candidate = locks.election("leader").spawn();
    let term = candidate.next_term().await.unwrap();
    let stop = async {
        sleep(SECOND).await;
        let start = Moment::now();
        assert!(locks.stop(LIMIT).await && start.elapsed() < SECOND);
    };
    let waiter = locks.run("k", async |_| panic!("the lock is held"));
    let (led, waited, ()) = tokio::join!(term.run(pending::<()>()), waiter, stop);
    assert!(is_shut_down(&led) && !guard.is_held());
    assert_matches!(waited, Err(LockError::Closed { .. }));
    assert!(store.is_empty());
}

/// Spawns a body that runs for `WORK`, and returns when it has begun.
async fn begin_body(locks: &Locks) -> JoinHandle<Result<(), LockError>> {
    let locks = locks.clone();
    let body = tokio::spawn(async move { locks.with("k", async |_| work().await).await });
    sleep(SECOND).await;
    body
}

#[tokio::test(start_paused = true)]
async fn a_standby_withdraws_first_and_its_call_returns_last() {
    let store = crate::store();
    let elsewhere = Locks::new(store.client()).election("leader");
    let mut leader = elsewhere.spawn();
    leader.next_term().await.unwrap();
    let locks = Locks::new(store.client());
    let election = locks.election("leader").listed();
    let candidate = election.clone().with_label("spawned").spawn();
    let body = begin_body(&locks).await;

    let standby = election.run(async |_| panic!("a standby began a term during the stop"));
    let stop = async {
        sleep(SECOND).await;
        assert_eq!(elsewhere.candidates().await.unwrap().len(), 2);
        let resign = async {
            sleep(SECOND).await;
            assert!(elsewhere.candidates().await.unwrap().is_empty());
            leader.stop().await.unwrap();
            sleep(3 * SECOND).await;
            assert!(is_free(&store, "leader").await && !candidate.has_ended());
        };
        tokio::join!(locks.stop(LIMIT), resign);
        pending().await
    };
    // A program that ends with its election must not cut the body short.
    let ended: Result<(), _> = tokio::select! { ended = standby => ended, ended = stop => ended };
    assert_matches!(ended, Err(LockError::Closed { .. }));
    body.now_or_never().unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn no_term_begins_after_a_takeover_delay_that_ends_during_the_stop() {
    let store = crate::store();
    let locks = Locks::new(store.client());
    let election = locks.election("leader").with_ttl(3 * SECOND);
    let mut candidate = election.with_takeover_delay(3 * SECOND).spawn();
    let _body = begin_body(&locks).await;
    assert!(!is_free(&store, "leader").await);
    let (has_finished, term) = tokio::join!(locks.stop(LIMIT), candidate.next_term());
    assert!(has_finished && term.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_job_gets_the_stop_signal_and_its_start_is_not_counted() {
    for is_single_call in [true, false] {
        let store = crate::store();
        let daily = |locks: &Locks| locks.lock("job").once_per(Per::Day).with_max_starts(1);
        let locks = Locks::new(store.client());
        let body = async |guard: &PeriodGuard| Err::<(), _>(guard.stopped().await);
        let run = async {
            match is_single_call {
                true => assert!(daily(&locks).with(body).await.is_err()),
                false => daily(&locks).repeat(pending::<()>(), body).await.unwrap(),
            }
        };
        let stop = async {
            sleep(SECOND).await;
            assert!(timeout(SECOND, locks.stop(LIMIT)).await.unwrap());
        };
        tokio::join!(run, stop);
        let other = Locks::new(store);
        let history = other.lock("job").job_history().await.unwrap();
        let cancelled = JobOutcome::Failed(JobFailure::Cancelled);
        assert_eq!(history.latest().unwrap().outcome, cancelled);
        assert!(daily(&other).acquire().await.unwrap().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_until_the_success_of_a_single_call_is_recorded() {
    let store = crate::store();
    let client = store.client();
    let locks = Locks::new(client.clone());
    let job = locks.lock("job").once_per(Per::Day);
    let run = job.with(async |_| {
        sleep(2 * SECOND).await;
        client.partition();
        Ok::<_, LockError>(())
    });
    let stop = async {
        sleep(SECOND).await;
        locks.stop(LIMIT).await
    };
    let heal = async {
        sleep(WORK).await;
        client.heal();
    };
    let (ran, has_finished, ()) = tokio::join!(run, stop, heal);
    assert!(has_finished && ran.unwrap().is_some());
    let next = Locks::new(store).lock("job").once_per(Per::Day);
    assert!(next.try_acquire().await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_stop_reports_work_that_another_shutdown_has_cancelled() {
    let locks = Locks::new(crate::store());
    let body = begin_body(&locks).await;
    let shutdown = async {
        sleep(SECOND).await;
        locks.shutdown().await
    };
    assert_eq!(tokio::join!(locks.stop(LIMIT), shutdown), (false, true));
    assert!(is_shut_down(&body.await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_job_starts_no_run_during_the_stop() {
    let locks = Locks::new(crate::store());
    let body = begin_body(&locks).await;
    let late_job = async {
        sleep(SECOND).await;
        let job = locks.lock("job").once_per(Per::Day);
        job.spawn(async |_| work().await).ended().await.unwrap();
        assert!(!body.is_finished());
        assert!(
            locks
                .lock("job")
                .job_history()
                .await
                .unwrap()
                .latest()
                .is_none()
        );
    };
    assert!(tokio::join!(locks.stop(LIMIT), late_job).0);
}

#[tokio::test(start_paused = true)]
async fn work_past_the_limit_is_cancelled_and_its_lock_is_released() {
    let store = crate::store();
    let locks = Locks::new(store.client());
    let body = begin_body(&locks).await;
    let start = Moment::now();
    assert!(!locks.stop(3 * SECOND).await);
    assert_eq!(start.elapsed().as_secs(), 3);
    assert!(is_shut_down(&body.await.unwrap()) && store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_stop_inside_a_body_ends_by_its_limit_and_releases_everything() {
    for is_job in [false, true] {
        let store = crate::store();
        let locks = Locks::new(store.client());
        let _guard = locks.lock("other").acquire().await.unwrap();
        let start = Moment::now();
        let stop = async || Ok::<_, LockError>(locks.stop(LIMIT).await);
        let lock = locks.lock("k");
        let result = match is_job {
            true => lock
                .once_per(Per::Day)
                .with(async |_| stop().await)
                .await
                .map(drop),
            false => lock.with(async |_| stop().await).await.map(drop),
        };
        assert!(is_shut_down(&result), "{result:?}");
        assert_eq!(start.elapsed().as_secs(), LIMIT.as_secs());
        sleep(SECOND).await;
        assert!(is_free(&store, "k").await && is_free(&store, "other").await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_continues_when_its_future_is_dropped() {
    let store = crate::store();
    let locks = Locks::new(store.client());
    let _guard = locks.lock("other").acquire().await.unwrap();
    let body = begin_body(&locks).await;
    assert!(locks.stop(LIMIT).now_or_never().is_none());
    body.await.unwrap().unwrap();
    sleep(SECOND).await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_stop_cuts_no_body_of_queued_callers_and_of_loops() {
    let store = crate::store();
    let locks = Locks::new(store.client());
    let running = Arc::new(AtomicU32::new(0));
    let call = |name: u32| {
        let locks = locks.clone();
        let running = Arc::clone(&running);
        async move {
            let call = locks.run(("lock", name), async |_| {
                running.fetch_add(1, SeqCst);
                sleep(SECOND / 2 - name * SECOND / 100).await;
                running.fetch_sub(1, SeqCst);
            });
            call.await
        }
    };
    let callers = (0..200).map(|caller| call(caller % 8));
    let in_a_loop = async |name| loop {
        if let Err(error) = call(name).await {
            return error;
        }
    };
    let election = locks.election("leader");
    let leader = election.run(async |_| in_a_loop(9).await);
    let stop = async {
        sleep(SECOND).await;
        locks.stop(5 * SECOND).await
    };
    let (called, looped, led, has_finished) =
        tokio::join!(join_all(callers), in_a_loop(8), leader, stop);
    assert_eq!(running.load(SeqCst), 0, "bodies were cut");
    assert!(has_finished && store.is_empty());
    let errors = called.into_iter().filter_map(Result::err);
    for error in errors.chain([looped, led.unwrap()]) {
        assert_matches!(error, LockError::Closed { .. });
    }
}

#[locked("decorated", locks = locks)]
async fn decorated_and_brief(locks: &Locks) -> Result<(), LockError> {
    Ok(())
}

/// Starts work in each possible way, and returns the results.
async fn start_each_kind_of_work(locks: &Locks) -> Vec<Result<(), LockError>> {
    let expiring = locks.lock("e").with_guard(GuardPolicy::LeaveToExpire);
    let job = locks.lock("job").once_per(Per::Day);
    let guard = locks.lock("guard").acquire().await.unwrap();
    let set_guard = locks.all(["c", "d"]).acquire().await.unwrap();
    let of_guard = guard.run(async {}).await;
    let of_set_guard = set_guard.run(async {}).await;
    vec![
        locks.run("closure", async |_| ()).await,
        expiring.run(async |_| ()).await,
        locks.all(["a", "b"]).run(async |_| ()).await,
        decorated_and_brief(locks).await,
        of_guard,
        of_set_guard,
        guard.spawn(async |_| ()).await,
        job.with(async |_| Ok(())).await.map(drop),
    ]
}

#[tokio::test(start_paused = true)]
async fn the_second_half_of_a_stop_refuses_each_kind_of_work() {
    let store = crate::store();
    let locks = Locks::new(store.client());
    let body = begin_body(&locks).await;
    let late = async {
        sleep(WORK * 3 / 4).await;
        let results = Box::pin(start_each_kind_of_work(&locks)).await;
        // This closure starts its work before its future is polled.
        let eager = locks.run("eager", |_: &_| -> Pending<()> { panic!("it was called") });
        for result in results.into_iter().chain([eager.await]) {
            assert_matches!(result, Err(LockError::Closed { .. }));
        }
    };
    let (has_finished, ()) = tokio::join!(locks.stop(WORK), late);
    assert!(has_finished && store.is_empty());
    body.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stop_refuses_no_call_from_inside_a_body() {
    for kind in 0..5 {
        let locks = Locks::new(crate::store());
        let inner = async || {
            sleep(3 * LIMIT).await;
            let results = Box::pin(start_each_kind_of_work(&locks)).await;
            results.into_iter().collect::<Result<(), _>>()
        };
        let lock = locks.lock("outer");
        let set = locks.all(["outer", "other"]);
        let job = lock.clone().once_per(Per::Day);
        let outer = Box::pin(async {
            match kind {
                0 => lock.with(async |_| inner().await).await,
                1 => set.with(async |_| inner().await).await,
                2 => lock.acquire().await?.run(inner()).await?,
                3 => set.acquire().await?.run(inner()).await?,
                _ => job.with(async |_| inner().await).await.map(drop),
            }
        });
        let stop = async {
            sleep(SECOND).await;
            locks.stop(4 * LIMIT).await
        };
        let (result, has_finished) = tokio::join!(outer, stop);
        assert!(result.is_ok() && has_finished, "{kind}: {result:?}");
    }
}

#[cfg(feature = "blocking")]
#[tokio::test(start_paused = true)]
async fn a_stop_refuses_a_blocking_call_unless_it_is_inside_a_body() {
    let locks = Locks::new(MemoryBackend::new());
    let blocking = fencelock::blocking::Locks::new(locks.clone()).unwrap();
    let (start, started) = std::sync::mpsc::channel();
    let (proceed, may_proceed) = std::sync::mpsc::channel();
    let outer = std::thread::spawn({
        let blocking = blocking.clone();
        move || {
            blocking.run("outer", |_| {
                start.send(()).unwrap();
                may_proceed.recv().unwrap();
                blocking.run("inner", |_| ())
            })
        }
    });
    started.recv().unwrap();
    assert!(timeout(LIMIT * 3 / 4, locks.stop(LIMIT)).await.is_err());
    let refused = std::thread::spawn(move || blocking.run("other", |_| ())).join();
    proceed.send(()).unwrap();
    outer.join().unwrap().unwrap().unwrap();
    assert_matches!(refused.unwrap(), Err(LockError::Closed { .. }));
}

/// The stop and the calls race on several threads.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_body_that_has_started_is_never_cancelled_or_reported_as_lost() {
    for round in 0..500 {
        let locks = Locks::new(MemoryBackend::new());
        let started = Arc::new(AtomicU32::new(0));
        let calls = ["a", "b"].map(|name| {
            let locks = locks.clone();
            let started = Arc::clone(&started);
            tokio::spawn(async move {
                let mut finished = 0;
                for _ in 0..20 {
                    let call = locks.run(name, async |_| {
                        started.fetch_add(1, SeqCst);
                        tokio::task::yield_now().await;
                    });
                    finished += u32::from(call.await.is_ok());
                }
                finished
            })
        });
        while started.load(SeqCst) < round % 20 {
            tokio::task::yield_now().await;
        }
        locks.stop(Duration::MAX).await;
        let [one, other] = calls;
        let finished = one.await.unwrap() + other.await.unwrap();
        assert_eq!(finished, started.load(SeqCst), "round {round}");
    }
}
