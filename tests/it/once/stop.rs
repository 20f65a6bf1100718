//! The stop signal for the body of a job.

use std::assert_matches;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use fencelock::{JobFailure, JobHandle, JobOutcome, PeriodGuard};
use futures_util::FutureExt as _;

use super::max_starts::{count, history};
use super::repeat::{MINUTE, into_next, job};
use super::*;

const CANCELLED: JobOutcome = JobOutcome::Failed(JobFailure::Cancelled);

fn daily(store: &MemoryBackend) -> OncePer {
    job(&Locks::new(store.client()), Per::Day).with_max_starts(1)
}

async fn latest(store: &MemoryBackend) -> JobOutcome {
    sleep(SECOND).await;
    history(store.client()).await.latest().unwrap().outcome
}

/// Stops a job after a minute. Returns the recorded outcome, and the number of counted starts.
async fn stop(body: impl AsyncFnMut(&PeriodGuard) -> Result<(), String>) -> (JobOutcome, u32) {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    let daily = daily(&store);
    let stopped = timeout(3 * MINUTE, daily.repeat(sleep(MINUTE), body));
    stopped.await.unwrap().unwrap();
    (latest(&store).await, count(store).await)
}

#[tokio::test(start_paused = true)]
async fn any_error_after_the_signal_cancels_the_run_and_gives_its_start_back() {
    let awaits = async |guard: &PeriodGuard| {
        let start = Moment::now();
        let error = guard.stopped().await;
        assert_matches!(error, LockError::Stopped { .. });
        assert!(start.elapsed() > MINUTE / 2);
        sleep(MINUTE).await;
        assert!(guard.is_held());
        Err("an error of its own".to_owned())
    };
    assert_eq!(stop(awaits).await, (CANCELLED, 0));
    let checks = async |guard: &PeriodGuard| loop {
        guard.check_stop().map_err(|error| error.to_string())?;
        sleep(SECOND).await;
    };
    assert_eq!(stop(checks).await, (CANCELLED, 0));
}

#[tokio::test(start_paused = true)]
async fn ok_is_a_success_only_if_the_body_has_not_seen_the_signal() {
    let sees = async |guard: &PeriodGuard| {
        guard.stopped().await;
        Ok(())
    };
    assert_eq!(stop(sees).await, (CANCELLED, 0));
    let looks_too_early = async |guard: &PeriodGuard| {
        assert!(guard.check_stop().is_ok() && timeout(SECOND, guard.stopped()).await.is_err());
        sleep(2 * MINUTE).await;
        Ok(())
    };
    assert_eq!(stop(looks_too_early).await, (JobOutcome::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn a_job_finishes_once_while_its_replicas_are_stopped_halfway_and_replaced() {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    let finished = Arc::new(AtomicU32::new(0));
    let replica = |number: usize| {
        let (started, finished) = (started.clone(), Arc::clone(&finished));
        daily(&store).spawn(async move |guard| {
            started.send(number).unwrap();
            tokio::select! {
                () = sleep(10 * MINUTE) => drop(finished.fetch_add(1, SeqCst)),
                _ = guard.stopped() => {}
            }
            Ok::<_, LockError>(())
        })
    };
    let mut replicas = [0, 1, 2].map(replica);
    for _ in 0..3 {
        let start = timeout(HOUR, starts.recv()).await;
        let running = start.expect("another replica takes over").unwrap();
        sleep(5 * MINUTE).await;
        replicas[running].stop();
        replicas[running].ended().await.unwrap();
        replicas[running] = replica(running);
    }
    sleep(10 * HOUR).await;
    assert_eq!((finished.load(SeqCst), starts.len()), (1, 1));
    assert_eq!(latest(&store).await, JobOutcome::Done);
}

/// Only a shutdown on another thread can reach the body of a single call before it is dropped.
#[tokio::test(start_paused = true)]
async fn a_single_call_whose_body_has_seen_a_shutdown_is_no_success() {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    let locks = Locks::new(store.client());
    let mut shutdown = Box::pin(locks.shutdown());
    let daily_job = job(&locks, Per::Day);
    let call = daily_job.run(async |guard| {
        assert!(shutdown.as_mut().now_or_never().is_none());
        guard.check_stop().unwrap_err();
        Ok::<_, LockError>(())
    });
    let result = call.await;
    assert_matches!(result, Err(LockError::Stopped { .. }));
    assert!(runs(daily(&store)).await);
}

#[tokio::test(start_paused = true)]
async fn a_panic_is_a_failure_also_after_the_signal() {
    let panics = async |guard: &PeriodGuard| panic!("on purpose: {}", guard.stopped().await);
    let failed = JobOutcome::Failed(JobFailure::Panic);
    assert_eq!(stop(panics).await, (failed, 1));
}

#[tokio::test(start_paused = true)]
async fn an_error_of_a_body_that_has_not_seen_the_signal_is_a_failure() {
    let body = async |guard: &PeriodGuard| {
        assert!(guard.check_stop().is_ok() && timeout(SECOND, guard.stopped()).await.is_err());
        sleep(2 * MINUTE).await;
        Err("disk full".to_owned())
    };
    assert_eq!(stop(body).await, (JobOutcome::Failed(JobFailure::Error), 1));
}

#[tokio::test(start_paused = true)]
async fn a_waiting_replica_takes_over_a_stopped_run_unless_any_result_has_used_it_up() {
    for any_result in [false, true] {
        into_next(Per::Day, SECOND).await;
        let store = crate::store();
        let mut first = daily(&store);
        if any_result {
            first = first.any_result();
        }
        let handle = first.spawn(async |guard| Err::<(), _>(guard.stopped().await));
        sleep(SECOND).await;
        let stop = async {
            sleep(SECOND).await;
            handle.stop();
        };
        let (has_run, ()) = tokio::join!(runs(daily(&store)), stop);
        assert_eq!(has_run, !any_result);
        sleep(SECOND).await;
        let failure = history(store).await.last_failure;
        assert_eq!(failure.unwrap().outcome, CANCELLED);
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_never_yields_sees_the_stop_of_its_handle() {
    let (store, shared) = (crate::store(), Arc::<OnceLock<JobHandle>>::default());
    let own = Arc::clone(&shared);
    let handle = daily(&store).spawn(async move |guard| {
        own.get().unwrap().stop();
        guard.check_stop()
    });
    shared.get_or_init(|| handle).ended().await.unwrap();
    assert_eq!(latest(&store).await, CANCELLED);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_gives_the_start_back_and_signals_a_single_call() {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    let locks = Locks::new(store.client());
    let limited = job(&locks, Per::Day).with_max_starts(1);
    limited.spawn(async |_| pending::<Result<(), LockError>>().await);
    let single = locks.lock("other").once_per(Per::Day).acquire().await;
    let guard = single.unwrap().unwrap();
    sleep(SECOND).await;
    let (signal, is_clean) = tokio::join!(timeout(SECOND, guard.stopped()), locks.shutdown());
    assert!(signal.is_ok() && guard.check_stop().is_err() && is_clean);
    assert!(runs(daily(&store)).await);
}

#[tokio::test(start_paused = true)]
async fn a_replica_at_the_limit_uses_a_start_that_is_given_back_late() {
    into_next(Per::Day, SECOND).await;
    let store = Scripted::honest();
    let replica = || job(&Locks::new(store.clone()), Per::Day).with_max_starts(1);
    let releases = || store.on(Op::Release).of("{job}:fencelock:starts");
    let first = replica().spawn(async |guard| Err::<(), _>(guard.stopped().await));
    sleep(SECOND).await;
    replica().spawn(async |_| Ok::<_, LockError>(()));
    releases().always(Effect::FailBefore(BackendError::transient("down")));
    first.stop();
    sleep(MINUTE).await;
    assert!(history(store.clone()).await.is_out_of_starts());
    releases().clear();
    sleep(5 * MINUTE).await;
    assert!(history(store).await.last_success.is_some());
}
