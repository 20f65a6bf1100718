//! `keep_for`: work that runs once per period.

use std::assert_matches;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::{MS, SECOND, SLACK, cut, entry_left, hold, options, refused};
use crate::common::{HOUR, paused, poll_once};
use lock_core::{Capabilities, LockError, Locks, LossReason, Moment};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::time::sleep;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[tokio::test(start_paused = true)]
async fn a_kept_lock_is_busy_until_the_period_after_the_grant_is_over() {
    // The job takes shorter and longer than the ttl.
    for (period, job) in [
        (30 * DAY, 90 * SECOND),
        (HOUR, SECOND),
        (8 * SECOND, SECOND),
    ] {
        let backend = Scripted::honest();
        let leaks = LeakCheck::start();
        let guard = hold(&backend, "k", options(10 * SECOND)).await;
        let start = Moment::now();
        sleep(job).await;
        assert!(entry_left(&backend, "k") <= 10 * SECOND);
        let loss = guard.loss();
        guard.keep_for(period).await.unwrap();
        assert!(!loss.is_held());

        let renewals = backend.calls_of(Op::Renew).len();
        for locks in [Locks::new(backend.clone()), Locks::new(backend.clone())] {
            sleep(SECOND).await;
            let busy = locks.lock("k").try_acquire().await;
            assert!(busy.unwrap_err().is_busy());
        }
        let left = entry_left(&backend, "k") + start.elapsed();
        assert!(left.abs_diff(period) < SLACK, "{left:?}");
        sleep(entry_left(&backend, "k")).await;
        hold(&backend, "k", options(SECOND))
            .await
            .release()
            .await
            .unwrap();
        assert_eq!(backend.calls_of(Op::Renew).len(), renewals);
        leaks.assert_none(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_released_if_its_period_is_over() {
    let backend = Scripted::honest();
    for period in [Duration::ZERO, SECOND] {
        let guard = hold(&backend, "k", options(10 * SECOND)).await;
        sleep(SECOND).await;
        guard.keep_for(period).await.unwrap();
        assert!(backend.entries().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn keeping_is_tried_again_until_the_lock_would_have_ended() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(30 * SECOND)).await;
    let renewals = backend.on(Op::Renew);
    for effect in [
        Effect::LoseReply(cut()),
        Effect::FailBefore(refused()),
        Effect::HangBefore,
    ] {
        renewals.next(effect);
    }
    guard.keep_for(DAY).await.unwrap();
    assert!(entry_left(&backend, "k") > DAY - 20 * SECOND);

    let guard = hold(&backend, "other", options(30 * SECOND)).await;
    backend.on(Op::Renew).always(Effect::FailBefore(refused()));
    let start = Moment::now();
    let error = guard.keep_for(DAY).await.unwrap_err();
    assert_matches!(error, LockError::Backend { .. });
    let elapsed = start.elapsed();
    assert!((25 * SECOND..30 * SECOND).contains(&elapsed), "{elapsed:?}");
    sleep(SECOND).await;
    assert_eq!(entry_left(&backend, "other"), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn an_error_says_that_an_earlier_request_may_have_kept_the_lock() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(10 * SECOND)).await;
    let renewals = backend.on(Op::Renew);
    renewals.next(Effect::LoseReply(cut()));
    renewals.always(Effect::FailBefore(refused()));
    let error = guard.keep_for(DAY).await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    assert!(entry_left(&backend, "k") > DAY - 20 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn keeping_a_lost_lock_reports_the_loss() {
    for (is_stolen, expected) in [(true, LossReason::Taken), (false, LossReason::Absent)] {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(10 * SECOND)).await;
        backend.evict("k");
        if is_stolen {
            backend.steal("k", HOUR);
        }
        match guard.keep_for(DAY).await {
            Err(LockError::Lost { reason, .. }) => assert_eq!(reason, expected),
            other => panic!("{other:?}"),
        }
        assert!(entry_left(&backend, "k") <= HOUR);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_call_keeps_the_lock_in_the_background() {
    let backend = Scripted::honest().with_latency(50 * MS);
    let guard = hold(&backend, "k", options(10 * SECOND)).await;
    let mut keeping = Box::pin(guard.keep_for(DAY));
    poll_once(&mut keeping).await;
    drop(keeping);
    sleep(SECOND).await;
    assert!(entry_left(&backend, "k") > DAY - 2 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_never_polled_keeps_the_lock_in_the_background() {
    let backend = Scripted::honest().with_latency(50 * MS);
    for period in [Duration::ZERO, DAY] {
        let guard = hold(&backend, "k", options(10 * SECOND)).await;
        let loss = guard.loss();
        drop(guard.keep_for(period));
        assert!(!loss.is_held());
        sleep(SECOND).await;
        let left = entry_left(&backend, "k");
        assert!(left.abs_diff(period) < 2 * SECOND, "{left:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_dropped_call_and_keeps_its_lock() {
    for is_polled in [false, true] {
        let backend = Scripted::honest().with_latency(50 * MS);
        let locks = Locks::new(backend.clone());
        let guard = super::take(&backend, &locks.lock("k")).await;
        // The call must wait for this update.
        poll_once(&mut Box::pin(guard.extend(SECOND))).await;
        let mut keeping = Box::pin(guard.keep_for(DAY));
        if is_polled {
            poll_once(&mut keeping).await;
        }
        drop(keeping);
        assert!(locks.shutdown().await);
        assert!(entry_left(&backend, "k") > DAY - 2 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_cannot_be_kept_ends_with_its_ttl() {
    let fixed = Scripted::honest().with_capabilities(Capabilities::new());
    let locks = Locks::new(fixed.clone()).lock("k").with_ttl(10 * SECOND);
    let error = locks.acquire().await.unwrap().keep_for(DAY).await;
    assert_matches!(error, Err(LockError::Unsupported { .. }));
    assert!(entry_left(&fixed, "k") > 9 * SECOND);
    sleep(10 * SECOND).await;
    assert!(fixed.entries().is_empty());
}

#[test]
fn keeping_needs_a_runtime() {
    let (backend, runtime) = (Scripted::honest(), paused());
    let guard = runtime.block_on(hold(&backend, "k", options(10 * SECOND)));
    let mut context = Context::from_waker(Waker::noop());
    let kept = pin!(guard.keep_for(DAY)).poll(&mut context);
    let is_refused = matches!(kept, Poll::Ready(Err(LockError::NoRuntime { .. })));
    assert!(is_refused, "{kept:?}");
}

#[tokio::test(start_paused = true)]
async fn a_period_is_not_confirmed_while_a_shortening_may_still_arrive() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(10 * SECOND)).await;
    backend.on(Op::Renew).next(Effect::HangBefore);
    guard.renew_for(5 * SECOND).await.unwrap_err();
    let kept = guard.keep_for(HOUR).await;
    assert_matches!(kept, Err(LockError::Unknown { .. }));
    assert!(entry_left(&backend, "k") > HOUR / 2);
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_ends_with_its_period_while_a_reply_is_missing_is_no_loss() {
    for is_taken in [false, true] {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(30 * SECOND)).await;
        backend.on(Op::Renew).next(Effect::HangAfter);
        let next_holder = async {
            sleep(2 * SECOND).await;
            if is_taken {
                backend.steal("k", HOUR);
            }
        };
        let (kept, ()) = tokio::join!(guard.keep_for(SECOND), next_holder);
        assert_matches!(kept, Err(LockError::Unknown { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_ends_before_its_period_while_a_reply_is_missing_is_lost() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(30 * SECOND)).await;
    backend.on(Op::Renew).next(Effect::HangAfter);
    backend.evict("k");
    let kept = guard.keep_for(HOUR).await;
    assert_matches!(kept, Err(LockError::Lost { .. }));
}
