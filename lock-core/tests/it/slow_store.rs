//! A store that answers each request, but later than the operation timeout. All settings are the
//! defaults, unless a test names one.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use lock_core::{LockBackend, LockError, Locks, LossReason, Quorum};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::time::sleep;

use crate::common::*;

const MINUTE: Duration = Duration::from_secs(60);

/// A request whose caller gives up is never applied, as one that needs several round trips.
fn slow_down(backend: &Scripted, latency: Duration) {
    for op in [Op::Acquire, Op::Renew, Op::Release, Op::Inspect] {
        backend.on(op).always(Effect::DelayBefore(latency));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_outlasts_a_latency_of_a_sixth_of_its_ttl_and_causes_no_more_load() {
    for (ttl, latency) in [
        (3_000, 500),
        (15_000, 2_500),
        (30_000, 5_000),
        (600_000, 8_000),
    ] {
        let (backend, ttl) = (Scripted::honest(), ttl * MS);
        let guard = lock(&backend).with_ttl(ttl).acquire().await.unwrap();
        slow_down(&backend, latency * MS);
        sleep(10 * ttl).await;
        assert!(guard.is_held(), "ttl {ttl:?}: {:?}", guard.check());
        let renewals = backend.calls_of(Op::Renew).len();
        assert!(renewals <= 33, "ttl {ttl:?}: {renewals} renewals");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_quorum_keeps_and_grants_locks() {
    let stores = [(); 3].map(|()| Scripted::honest());
    let members = stores
        .clone()
        .map(|it| Arc::new(it) as Arc<dyn LockBackend>);
    let locks = Locks::new(Quorum::new(members).unwrap());
    let held = locks.lock("held").acquire().await.unwrap();
    stores.iter().for_each(|it| slow_down(it, 4 * SECOND));
    let taken = locks.lock("free").acquire().await.unwrap();
    sleep(2 * MINUTE).await;
    assert!(held.is_held() && taken.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_waiting_caller_gets_a_free_lock_and_its_release_gets_through() {
    let backend = Scripted::honest();
    slow_down(&backend, 4 * SECOND);
    let guard = lock(&backend).acquire().await.unwrap();
    assert!(guard.remaining() < TTL - 4 * SECOND, "counted from sending");
    let (released, took) = timed(guard.release()).await;
    assert!(released.is_err() && is_about(took, OP), "{took:?}");
    sleep(4 * SECOND + SLACK).await;
    assert!(is_free(&backend));
}

#[tokio::test(start_paused = true)]
async fn only_the_queue_head_asks_a_slow_store() {
    let backend = Scripted::honest();
    slow_down(&backend, 4 * SECOND);
    let mut waiting = waiters(&lock(&backend), 10).await;
    let _guard = waiting.remove(0).await.unwrap().unwrap();
    assert_eq!(backend.calls_of(Op::Acquire).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_callers_stay_and_their_errors_name_the_setting() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    slow_down(&backend, HOUR);
    for _ in 0..2 {
        let (tried, took) = timed(lock.try_acquire()).await;
        assert!(tried.unwrap_err().to_string().contains("operation timeout"));
        assert!(is_about(took, OP), "{took:?}");
        assert!(is_about(timed(lock.status()).await.1, OP));
    }
    for wait in (0..20).map(|it| it * SECOND) {
        let (result, took) = timed(lock.clone().with_wait(wait).acquire()).await;
        assert_matches!(result, Err(LockError::Unknown { .. }));
        assert!(took <= wait + OP + SLACK, "{took:?} for {wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_that_the_user_has_set_is_obeyed() {
    let backend = Scripted::honest();
    let guard = lock(&backend).with_op_timeout(OP).acquire().await.unwrap();
    slow_down(&backend, 4 * SECOND);
    sleep(TTL).await;
    assert!(!guard.is_held());
    assert_eq!(guard.lost().await, LossReason::Unconfirmed);
}

#[tokio::test(start_paused = true)]
async fn the_usual_timeout_applies_again_when_the_store_has_recovered() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    for _ in 0..2 {
        backend.on(Op::Acquire).next(Effect::HangBefore);
        let (guard, took) = timed(lock.acquire()).await;
        assert!(is_about(took, OP), "{took:?}");
        drop(guard.unwrap());
        sleep(5 * MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_renewal_does_not_undo_a_shortening() {
    for delay in (0..30).map(|it| it * SECOND) {
        let backend = Scripted::honest();
        let guard = lock(&backend).acquire().await.unwrap();
        backend.on(Op::Renew).always(Effect::DelayAfter(5 * SECOND));
        sleep(delay).await;
        backend
            .on(Op::Renew)
            .next(Effect::Honest)
            .always(Effect::HangBefore);
        let _ = guard.renew_for(6 * SECOND).await;
        while !is_free(&backend) {
            sleep(100 * MS).await;
        }
        assert!(!guard.is_held(), "after {delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_kept_for_its_period() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    slow_down(&backend, 4 * SECOND);
    guard.keep_for(HOUR).await.unwrap();
    sleep(HOUR - MINUTE).await;
    assert!(!is_free(&backend));
}

#[cfg(feature = "calendar")]
#[tokio::test(start_paused = true)]
async fn a_job_starts_and_its_success_is_recorded() {
    use lock_core::{Per, Period};

    let (backend, period) = (Scripted::honest(), Period::now(Per::Day).unwrap());
    slow_down(&backend, 4 * SECOND);
    let job = || lock(&backend).once_in(period.clone());
    job()
        .acquire()
        .await
        .unwrap()
        .unwrap()
        .done()
        .await
        .unwrap();
    assert!(job().acquire().await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_lands_after_a_stall_does_not_block_its_own_process() {
    for timeout in [100 * MS, OP] {
        let backend = Scripted::honest();
        let lock = lock(&backend)
            .with_ttl(10 * MINUTE)
            .with_op_timeout(timeout);
        let stalled = Effect::DelayBeforeDetached(20 * SECOND);
        backend.on(Op::Acquire).next(stalled);
        lock.try_acquire().await.unwrap_err();
        sleep(20 * SECOND).await;
        assert!(!is_free(&backend));
        drop(lock.with_wait(SECOND).acquire().await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_lands_after_a_stall_is_released_without_another_call() {
    let (backend, leaks) = (Scripted::honest(), LeakCheck::start());
    let lock = lock(&backend).with_ttl(10 * MINUTE);
    let stalled = Effect::DelayBeforeDetached(20 * SECOND);
    backend.on(Op::Acquire).next(stalled);
    lock.try_acquire().await.unwrap_err();
    sleep(19 * SECOND).await;
    assert!(!is_free(&backend));
    assert_quiet(&backend, &leaks, 20 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_attempt_causes_few_releases_and_delays_no_shutdown() {
    let (backend, leaks) = (Scripted::honest(), LeakCheck::start());
    let locks = locks(&backend).with_ttl(HOUR);
    backend.on(Op::Acquire).next(Effect::HangBefore);
    locks.lock("k").try_acquire().await.unwrap_err();
    sleep(HOUR / 2).await;
    assert!(backend.calls_of(Op::Release).len() <= 12);
    assert!(soon("the shutdown", locks.shutdown()).await);
    leaks.assert_none(SLACK).await;
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_with_an_attempt() {
    let backend = Scripted::honest().with_wakeups(false);
    backend.steal("k", HOUR);
    let waiting = waiter(&lock(&backend).with_retry(every(HOUR)).with_wait(MINUTE));
    sleep(MINUTE - SECOND).await;
    backend.evict("k");
    assert!(waiting.await.unwrap().unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_behind_an_unanswered_attempt_reports_no_holder() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    slow_down(&backend, 4 * SECOND);
    lock.try_acquire().await.unwrap_err();
    let _head = waiters(&lock, 1).await;
    let error = lock.with_wait(3 * SECOND).acquire().await.unwrap_err();
    assert!(!error.is_busy() && error.is_retryable(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_standby_stops_writing_one_ttl_after_a_change_of_leader() {
    let backend = Scripted::honest();
    let unordered = backend.capabilities().with_order(false);
    let backend = backend.with_capabilities(unordered);
    backend.steal("k", HOUR);
    let _standby = locks(&backend).election("k").spawn();
    sleep(5 * SECOND).await;
    backend.steal("k", HOUR);
    sleep(5 * SECOND).await;
    assert_eq!(backend.entries().len(), 2, "it claims the next turn");
    sleep(TTL).await;
    let renewals = backend.calls_of(Op::Renew).len();
    sleep(MINUTE).await;
    assert_eq!(backend.entries().len(), 1);
    assert_eq!(backend.calls_of(Op::Renew).len(), renewals);
}

#[tokio::test(start_paused = true)]
async fn longer_timeouts_cost_no_lock_in_an_outage_of_17_s() {
    let backend = Scripted::honest();
    let guard = lock(&backend).acquire().await.unwrap();
    for phase in 0..100 {
        backend.on(Op::Renew).always(Effect::HangBefore);
        sleep(17 * SECOND).await;
        backend.on(Op::Renew).clear();
        sleep(TTL + phase * 100 * MS).await;
        assert!(guard.is_held(), "phase {phase}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_that_succeeds_leaves_no_entry_at_the_slow_member_of_a_quorum() {
    // The first release overtakes the attempt. Together, the attempt and the second release take
    // longer than one background request may.
    for (attempt, release) in [(4, 2), (6, 2)] {
        let stores = [(); 3].map(|()| Scripted::honest());
        let members = stores
            .clone()
            .map(|it| Arc::new(it) as Arc<dyn LockBackend>);
        let (locks, slow) = (Locks::new(Quorum::new(members).unwrap()), &stores[2]);
        slow.on(Op::Acquire)
            .always(Effect::DelayBeforeDetached(attempt * SECOND));
        slow.on(Op::Release)
            .always(Effect::DelayBefore(release * SECOND));
        drop(locks.lock("k").acquire().await.unwrap());
        sleep(3 * SECOND).await;
        assert!(locks.shutdown().await);
        sleep(2 * SECOND).await;
        assert!(is_free(slow), "an attempt of {attempt} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_quorum_waits_for_its_last_member_if_another_one_has_no_entry() {
    let stores = [(); 3].map(|()| Scripted::honest());
    let refusal = lock_core::BackendError::transient("full");
    stores[0]
        .on(Op::Acquire)
        .always(Effect::FailBefore(refusal));
    let members = stores
        .clone()
        .map(|it| Arc::new(it) as Arc<dyn LockBackend>);
    let locks = Locks::new(Quorum::new(members).unwrap());
    let held = locks.lock("held").acquire().await.unwrap();
    for (store, latency) in stores.iter().zip([3800, 3900, 4000]) {
        store
            .on(Op::Renew)
            .always(Effect::DelayBefore(latency * MS));
    }
    sleep(2 * MINUTE).await;
    assert!(held.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_set_of_free_locks_takes_a_few_round_trips() {
    let backend = Scripted::honest();
    slow_down(&backend, 2_200 * MS);
    let set = locks(&backend).all((0..10).map(|it| format!("k{it}")));
    let (guard, took) = timed(set.acquire()).await;
    assert!(guard.is_ok() && took < 10 * SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_gets_the_longer_timeout() {
    let backend = Scripted::honest();
    backend.steal("k", HOUR);
    slow_down(&backend, 2_200 * MS);
    backend
        .on(Op::Subscribe)
        .always(Effect::DelayBefore(4_400 * MS));
    let _waiting = waiter(&lock(&backend));
    sleep(15 * SECOND).await;
    assert_eq!(
        (backend.subscriptions(), count(&backend, Op::Subscribe)),
        (1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_lands_late_is_released_also_with_a_short_timeout() {
    for (timeout, delay) in [(500, 1_500), (100, 900), (100, 10_000)] {
        let backend = Scripted::honest();
        let lock = lock(&backend).with_op_timeout(timeout * MS);
        backend
            .on(Op::Acquire)
            .next(Effect::DelayBeforeDetached(delay * MS));
        lock.try_acquire().await.unwrap_err();
        sleep(3 * delay * MS).await;
        assert!(is_free(&backend), "{timeout} ms, applied after {delay} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_release_makes_the_store_count_as_slow() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    backend.on(Op::Release).next(Effect::DelayAfter(1_500 * MS));
    lock.acquire().await.unwrap().release().await.unwrap();
    slow_down(&backend, 4 * SECOND);
    let (guard, took) = timed(lock.acquire()).await;
    assert!(guard.is_ok() && is_about(took, 4 * SECOND), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn thousands_of_guards_that_are_dropped_in_an_outage_leave_no_entry() {
    let (backend, mut guards) = (Scripted::honest(), Vec::new());
    let locks = locks(&backend);
    for index in 0..3_000 {
        guards.push(locks.lock(index.to_string()).acquire().await.unwrap());
    }
    backend
        .on(Op::Release)
        .always(Effect::FailBefore(refused()));
    drop(guards);
    sleep(3 * SECOND).await;
    backend.on(Op::Release).clear();
    sleep(4 * SECOND).await;
    assert_eq!(backend.entries().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_after_a_long_outage_repeats_a_release_at_once() {
    let backend = Scripted::honest();
    let locks = locks(&backend).with_ttl(HOUR);
    backend
        .on(Op::Release)
        .always(Effect::FailBefore(refused()));
    drop(locks.lock("k").acquire().await.unwrap());
    sleep(10 * MINUTE).await;
    backend.on(Op::Release).clear();
    assert!(soon("the shutdown", locks.shutdown()).await);
    assert!(is_free(&backend));
}
