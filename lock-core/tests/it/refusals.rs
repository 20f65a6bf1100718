//! A store that refuses a client that it has accepted before.

use lock_core::{BackendError, LockError};
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::sleep;

use crate::common::*;

fn refuse(backend: &Scripted, op: Op) {
    let refusal = BackendError::permanent("WRONGPASS");
    backend.on(op).always(Effect::FailBefore(refusal));
}

fn is_refusal(error: &LockError) -> bool {
    !error.is_retryable() && error.to_string().contains("WRONGPASS")
}

#[tokio::test(start_paused = true)]
async fn a_refusal_at_the_start_fails_at_once() {
    let backend = Scripted::honest();
    refuse(&backend, Op::Acquire);
    let result = soon("the error", lock(&backend).acquire()).await;
    assert!(is_refusal(&result.unwrap_err()));
}

#[tokio::test(start_paused = true)]
async fn a_candidate_outlasts_each_refusal_of_a_minute_and_backs_off() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let candidate = locks(&backend).election("k").spawn();
    for _ in 0..3 {
        sleep(5 * SECOND).await;
        let before = backend.calls_of(Op::Acquire).len();
        refuse(&backend, Op::Acquire);
        sleep(60 * SECOND).await;
        assert!(backend.calls_of(Op::Acquire).len() - before < 60);
        backend.on(Op::Acquire).clear();
    }
    backend.evict("k");
    sleep(5 * SECOND).await;
    assert!(candidate.is_leader() && !candidate.has_ended());
}

#[tokio::test(start_paused = true)]
async fn a_refusal_of_two_minutes_ends_a_candidate_visibly() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let mut candidate = locks(&backend).election("k").spawn();
    sleep(SECOND).await;
    refuse(&backend, Op::Acquire);
    let (term, took) = timed(candidate.next_term()).await;
    assert!(
        term.is_none() && (120..125).contains(&took.as_secs()),
        "{took:?}"
    );
    assert!(candidate.has_ended() && format!("{candidate:?}").contains("WRONGPASS"));
    assert!(is_refusal(&candidate.stop().await.unwrap_err()));
}

#[tokio::test(start_paused = true)]
async fn a_caller_gets_the_refusal_at_the_end_of_its_wait() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_wait(10 * SECOND);
    lock.acquire().await.unwrap().release().await.unwrap();
    refuse(&backend, Op::Acquire);
    let tried = soon("the error", lock.try_acquire()).await;
    assert!(is_refusal(&tried.unwrap_err()));
    let (result, took) = timed(lock.acquire()).await;
    assert!(is_refusal(&result.unwrap_err()) && is_about(took, 10 * SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_watch_outlasts_a_refusal_and_sees_the_leader_on_a_slow_store() {
    let backend = Scripted::honest();
    let election = locks(&backend).election("k");
    let mut watch = election.watch();
    assert_eq!(watch.changed().await.unwrap(), None);
    refuse(&backend, Op::Inspect);
    let (changed, _leader) = (
        spawn(async move { watch.changed().await }),
        election.spawn(),
    );
    sleep(60 * SECOND).await;
    backend
        .on(Op::Inspect)
        .always(Effect::DelayAfter(4 * SECOND));
    sleep(15 * SECOND).await;
    assert!(
        soon("the leader", changed)
            .await
            .unwrap()
            .unwrap()
            .is_some()
    );
}

#[tokio::test(start_paused = true)]
async fn an_outage_between_two_short_refusals_ends_no_candidate() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let candidate = locks(&backend).election("k").spawn();
    sleep(SECOND).await;
    refuse(&backend, Op::Acquire);
    sleep(3 * SECOND).await;
    backend
        .on(Op::Acquire)
        .always(Effect::FailBefore(refused()));
    sleep(125 * SECOND).await;
    refuse(&backend, Op::Acquire);
    sleep(3 * SECOND).await;
    backend.on(Op::Acquire).clear();
    backend.evict("k");
    sleep(5 * SECOND).await;
    assert!(candidate.is_leader());
}

#[tokio::test(start_paused = true)]
async fn other_errors_between_refusals_do_not_make_a_candidate_wait_for_ever() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    let candidate = locks(&backend).election("k").spawn();
    sleep(SECOND).await;
    refuse(&backend, Op::Acquire);
    for _ in 0..15 {
        sleep(10 * SECOND).await;
        backend.on(Op::Acquire).next(Effect::FailBefore(refused()));
    }
    assert!(candidate.has_ended());
}

#[tokio::test(start_paused = true)]
async fn a_set_outlasts_a_refusal_that_begins_in_a_batch() {
    let backend = Scripted::honest();
    let set = locks(&backend).all(["a", "b", "c"]);
    backend.on(Op::Acquire).next(Effect::Honest);
    refuse(&backend, Op::Acquire);
    let waiting = spawn(async move { set.acquire().await });
    sleep(3 * SECOND).await;
    backend.on(Op::Acquire).clear();
    assert!(waiting.await.unwrap().unwrap().is_held());
}

#[cfg(feature = "calendar")]
#[tokio::test(start_paused = true)]
async fn a_job_outlasts_a_refusal_that_begins_after_its_grant() {
    let backend = Scripted::honest();
    let job = lock(&backend).once_per(lock_core::Per::Day);
    refuse(&backend, Op::Inspect);
    let waiting = spawn(async move { job.acquire().await });
    sleep(3 * SECOND).await;
    backend.on(Op::Inspect).clear();
    assert!(waiting.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_dropped_in_a_long_outage_is_released_soon_after_it() {
    let backend = Scripted::honest();
    let guard = lock(&backend).with_ttl(HOUR).acquire().await.unwrap();
    backend
        .on(Op::Release)
        .always(Effect::FailBefore(refused()));
    drop(guard);
    sleep(520 * SECOND).await;
    backend.on(Op::Release).always(Effect::Honest);
    sleep(30 * SECOND).await;
    assert!(is_free(&backend));
}
