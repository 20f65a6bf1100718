//! A job in the background, and its handle.

use std::assert_matches;

use fencelock::{JobEnd, JobHandle};

use super::repeat::{MINUTE, into_next, job};
use super::*;

fn spawn(job: &OncePer) -> JobHandle {
    job.spawn(async |_| {
        sleep(MINUTE).await;
        Ok::<_, LockError>(())
    })
}

#[tokio::test(start_paused = true)]
async fn a_job_outlives_its_handle_and_no_drain_waits_while_it_is_idle() {
    let locks = Locks::new(crate::store());
    drop(spawn(&job(&locks, Per::Hour)));
    for _ in 0..3 {
        into_next(Per::Hour, 2 * MINUTE).await;
        assert!(!runs(job(&locks, Per::Hour)).await);
        assert!(locks.drain(SECOND / 1000).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_the_body_and_for_its_refused_note() {
    into_next(Per::Hour, SECOND).await;
    let store = Scripted::honest();
    let locks = Locks::new(store.clone());
    let handle = spawn(&job(&locks, Per::Hour));
    sleep(SECOND).await;
    store
        .on(Op::Acquire)
        .always(Effect::FailBefore(BackendError::transient("full")));
    handle.stop();
    assert!(!locks.drain(80 * SECOND).await && !handle.has_ended());
    store.on(Op::Acquire).clear();
    assert!(locks.drain(20 * SECOND).await && locks.shutdown().await);
    assert_eq!(handle.ended().await.unwrap(), JobEnd::Stopped);
    assert!(!runs(job(&Locks::new(store), Per::Hour)).await);
}

#[tokio::test(start_paused = true)]
async fn a_stop_at_any_step_leaves_a_whole_run_or_none() {
    for step in 0..16 {
        into_next(Per::Hour, SECOND).await;
        let store = crate::store();
        let locks = Locks::new(store.client());
        let handle = spawn(&job(&locks, Per::Hour).any_result());
        sleep(step * crate::LATENCY / 2).await;
        let start = Moment::now();
        handle.stop();
        assert!(locks.drain(HOUR).await && locks.shutdown().await);
        let has_run = start.elapsed() > MINUTE / 2;
        assert_ne!(runs(job(&Locks::new(store), Per::Hour)).await, has_run);
    }
}

#[tokio::test(start_paused = true)]
async fn the_handle_tells_why_the_job_has_ended() {
    let locks = Locks::new(crate::store());
    let daily = job(&locks, Per::Day);
    let invalid = spawn(&daily.clone().with_offset(25 * HOUR));
    assert_matches!(invalid.ended().await, Err(LockError::Invalid { .. }));
    let elsewhere = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        let outside = spawn(&daily);
        let _entered = runtime.enter();
        (outside, spawn(&daily))
    };
    let (outside, dropped) = std::thread::scope(|it| it.spawn(elsewhere).join().unwrap());
    assert_matches!(outside.ended().await, Err(LockError::NoRuntime { .. }));
    assert_eq!(dropped.ended().await.unwrap(), JobEnd::Cancelled);
    let running = spawn(&daily);
    sleep(SECOND).await;
    locks.shutdown().await;
    for handle in [running, spawn(&daily)] {
        assert_eq!(handle.ended().await.unwrap(), JobEnd::ShutDown);
    }
}
