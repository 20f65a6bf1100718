//! A held lock is renewed until it is released or lost, and no longer.

use std::sync::Arc;
use std::time::Duration;

use super::{
    INTERVAL, MS, OP, SECOND, SLACK, TTL, assert_safe, cut, entry_left, hold, lost_at_the_deadline,
    options, refused, renewals, watch,
};
use lock_core::{
    BackendError, LockBackend, Locks, LossReason, Moment, Ownership, Renew, RenewalPolicy,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::time::{sleep, timeout};

/// A task for each lock would wake another worker of the runtime each time.
#[tokio::test(start_paused = true)]
async fn short_locks_share_one_task_which_ends_after_the_last() {
    let backend = Scripted::honest();
    let lock = Locks::new(backend.clone()).lock("k").with_ttl(TTL);
    let leaks = LeakCheck::start();
    for _ in 0..100 {
        let guard = lock.acquire().await.unwrap();
        guard.release().await.unwrap();
        // The task runs, and finds nothing to do.
        for _ in 0..3 {
            tokio::task::yield_now().await;
        }
        assert_eq!(leaks.extra(), 1);
    }
    assert_eq!(renewals(&backend), 0);
    leaks.assert_none(SECOND).await;
}

// Staying held

#[tokio::test(start_paused = true)]
async fn a_held_lock_is_renewed_three_times_per_ttl() {
    for ttl in [100 * MS, 10 * SECOND] {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(ttl)).await;
        let other = Locks::new(backend.clone()).lock("k").with_ttl(ttl);
        for _ in 0..100 {
            sleep(ttl / 10).await;
            assert_safe(&backend, &guard);
            assert!(guard.is_held());
            assert!(other.try_acquire().await.unwrap_err().is_busy());
        }
        let count = renewals(&backend);
        assert!((28..=38).contains(&count), "{count} renewals in 10 {ttl:?}");
        assert!(
            backend
                .calls_of(Op::Renew)
                .iter()
                .all(|one| one.how == Some(Renew::AtLeast) && one.ttl == Some(ttl))
        );
        guard.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_renewal_is_retried() {
    let failures = [
        Effect::FailBefore(refused()),
        Effect::FailBefore(BackendError::permanent("no permission")),
        Effect::FailBefore(cut()),
        Effect::LoseReply(cut()),
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::Panic,
    ];
    for failure in failures {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(TTL)).await;
        backend.on(Op::Renew).next(failure.clone());
        watch(5 * TTL, TTL / 30, || {
            assert_safe(&backend, &guard);
            assert!(guard.is_held(), "{failure:?}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_without_an_answer_leaves_time_for_another() {
    let tight = |per_ttl| {
        options(TTL)
            .with_op_timeout(2900 * MS)
            .with_renewal(RenewalPolicy::per_ttl(per_ttl))
    };
    for options in [
        options(TTL),
        options(20 * MS),
        options(TTL).with_renewal(RenewalPolicy::per_ttl(2)),
        tight(3),
        tight(2),
        tight(20),
    ] {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options.clone()).await;
        backend.on(Op::Renew).always(Effect::HangBefore);
        assert_eq!(lost_at_the_deadline(&guard).await, LossReason::Unconfirmed);
        let count = renewals(&backend);
        assert!((2..20).contains(&count), "{count} attempts, {options:?}");
        // With an answer to the second attempt, the lock would not be lost.
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options.clone()).await;
        backend.on(Op::Renew).next(Effect::HangBefore);
        sleep(5 * options.ttl()).await;
        assert!(guard.is_held(), "{options:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_answered_renewal_moves_the_deadline() {
    for lost in [Effect::LoseReply(cut()), Effect::HangAfter] {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(TTL)).await;
        let before = (guard.remaining(), Moment::now());
        backend.on(Op::Renew).next(lost);
        let mut seen = false;
        watch(INTERVAL + OP, 10 * MS, || {
            assert_safe(&backend, &guard);
            if renewals(&backend) == 1 {
                seen = true;
                // First, so that a stall between the readings only reduces the remaining time.
                let elapsed = before.1.elapsed();
                assert!(guard.remaining() <= before.0.saturating_sub(elapsed) + MS);
                assert!(entry_left(&backend, "k") > guard.remaining() + 100 * MS);
            }
        })
        .await;
        assert!(seen);
        watch(3 * TTL, 100 * MS, || {
            assert_safe(&backend, &guard);
            assert!(guard.remaining() > INTERVAL);
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_counts_from_when_the_renewal_was_sent() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(TTL)).await;
    backend.on(Op::Renew).next(Effect::Ask);
    let call = backend.next_call().await;
    let sent = Moment::now();
    sleep(500 * MS).await;
    call.reply_honestly().await;
    sleep(MS).await;
    let (believed, passed) = (guard.remaining(), sent.elapsed());
    // The clock drift is 1 % of 3 s plus 2 ms.
    let right = TTL - 32 * MS - passed;
    assert!(
        believed <= right && right - believed < SLACK,
        "{believed:?} of {right:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_deadline_never_falls_however_long_renewals_take() {
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    let mut draw = |below: u64| {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed % below
    };
    for _ in 0..20 {
        let backend = Scripted::honest();
        for _ in 0..100 {
            let delay = u32::try_from(draw(500)).unwrap() * MS;
            backend.on(Op::Renew).next(match draw(6) {
                0 => Effect::DelayBefore(delay),
                1 => Effect::DelayAfter(delay),
                2 => Effect::DelayBoth(delay / 2),
                3 => Effect::DelayBeforeDetached(2 * delay),
                4 => Effect::FailBefore(refused()),
                _ => Effect::LoseReply(cut()),
            });
        }
        let guard = hold(&backend, "k", options(TTL)).await;
        let mut last = (guard.remaining(), Moment::now());
        watch(10 * TTL, 37 * MS, || {
            assert_safe(&backend, &guard);
            let next = (guard.remaining(), Moment::now());
            if guard.is_held() {
                let fallen = (last.0.saturating_sub(next.0)).saturating_sub(last.1.until(&next.1));
                assert!(fallen <= MS, "the deadline fell by {fallen:?}");
            }
            last = next;
        })
        .await;
        assert!(
            renewals(&backend) > 10 || !guard.is_held(),
            "nothing happened"
        );
    }
}

// Nothing is left behind

async fn cycles(backend: &Scripted, ttl: Duration) {
    let lock = Locks::new(backend.clone()).lock("k").with_ttl(ttl);
    let leaks = LeakCheck::start();
    for n in 0..1000 {
        let guard = lock.acquire().await.unwrap();
        if n % 2 == 0 {
            guard.release().await.unwrap();
        }
    }
    leaks.assert_none(60 * SECOND).await;
    assert!(backend.entries().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_thousand_locks_released_or_dropped_leave_no_task() {
    cycles(&Scripted::honest(), TTL).await;
    cycles(&Scripted::honest().with_latency(MS), TTL).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_locks_released_or_dropped_leave_no_task_on_many_threads() {
    // In real time, so no attempt may time out because the machine is busy.
    cycles(&Scripted::honest(), 3 * TTL).await;
}

#[tokio::test(start_paused = true)]
async fn a_thousand_locks_lost_leave_no_task() {
    let backend = Scripted::honest();
    let lock = Locks::new(backend.clone()).lock("k").with_ttl(TTL);
    let leaks = LeakCheck::start();
    for n in 0..1000 {
        let guard = lock.try_acquire().await.unwrap();
        match n % 3 {
            0 => drop(backend.evict("k")),
            1 => drop(backend.steal("k", MS)),
            _ => drop(backend.on(Op::Renew).always(Effect::FailBefore(refused()))),
        }
        guard.lost().await;
        backend.on(Op::Renew).clear();
        // After failed renewals, the store still has the entry.
        assert_eq!(guard.release().await.is_ok(), n % 3 == 2);
    }
    leaks.assert_none(TTL).await;
}

#[tokio::test(start_paused = true)]
async fn a_released_lock_keeps_no_reference_to_its_store() {
    let backend = Arc::new(Scripted::honest());
    let store: Arc<dyn LockBackend> = Arc::<Scripted>::clone(&backend);
    let locks = Locks::from_arc(store).with_ttl(3600 * SECOND);
    let (one, two) = (locks.lock("one"), locks.lock("two"));
    one.try_acquire().await.unwrap().release().await.unwrap();
    drop(two.try_acquire().await.unwrap());
    drop((locks, one, two));
    sleep(MS).await;
    assert_eq!(Arc::strong_count(&backend), 1);
}

// One update at a time

#[tokio::test(start_paused = true)]
async fn an_extension_waits_for_a_renewal_in_flight() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(TTL)).await;
    backend.on(Op::Renew).next(Effect::Ask);
    let call = backend.next_call().await;
    let (extended, ()) = tokio::join!(guard.extend(10 * SECOND), async {
        sleep(300 * MS).await;
        assert_eq!(renewals(&backend), 1, "sent beside a renewal");
        call.reply_honestly().await;
    });
    extended.unwrap();
    assert_eq!(renewals(&backend), 2);
    let left = entry_left(&backend, "k");
    assert!(left > 12 * SECOND && left < 13 * SECOND, "{left:?}");
    assert_safe(&backend, &guard);
    assert!(guard.remaining() > left - 300 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_waits_for_an_extension_in_flight() {
    let backend = Scripted::honest();
    // Four renewals are due within one operation timeout.
    let options = options(TTL)
        .with_op_timeout(2 * SECOND)
        .with_renewal(RenewalPolicy::per_ttl(6));
    let guard = hold(&backend, "k", options).await;
    backend.on(Op::Renew).next(Effect::Ask);
    let (extended, ()) = tokio::join!(guard.extend(10 * SECOND), async {
        let call = backend.next_call().await;
        sleep(1900 * MS).await;
        assert_eq!(renewals(&backend), 1, "renewed beside an extension");
        call.reply_honestly().await;
    });
    extended.unwrap();
    watch(20 * SECOND, 100 * MS, || {
        assert_safe(&backend, &guard);
        assert!(guard.is_held());
    })
    .await;
    assert!(renewals(&backend) > 10);
}

#[tokio::test(start_paused = true)]
async fn an_extension_behind_an_unanswered_renewal_ends_in_time() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(TTL)).await;
    backend.on(Op::Renew).always(Effect::HangBefore);
    while renewals(&backend) == 0 {
        sleep(MS).await;
    }
    for shorter in [false, true] {
        let start = Moment::now();
        let answer = if shorter {
            guard.renew_for(SECOND).await
        } else {
            guard.extend(SECOND).await
        };
        assert!(answer.is_err());
        assert!(start.elapsed() <= OP + SLACK, "{:?}", start.elapsed());
    }
    assert_safe(&backend, &guard);
}

#[tokio::test(start_paused = true)]
async fn a_release_does_not_wait_for_a_renewal() {
    for late in [true, false] {
        let backend = Scripted::honest();
        let guard = hold(&backend, "k", options(TTL)).await;
        let loss = guard.loss();
        backend.on(Op::Renew).always(Effect::Ask);
        let call = backend.next_call().await;
        let start = Moment::now();
        if late {
            guard.release().await.unwrap();
            assert!(start.elapsed() < SLACK, "waited for the renewal");
            call.reply_honestly().await;
        } else {
            call.apply().await;
            guard.release().await.unwrap();
            call.reply_ownership([Ownership::Held]);
        }
        sleep(4 * TTL).await;
        assert_eq!(renewals(&backend), 1, "renewed after it was released");
        assert!(backend.entries().is_empty());
        assert_eq!(loss.lost().await, LossReason::Released);
        assert!(!loss.is_held());
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_renewed_while_a_release_is_retried() {
    let backend = Scripted::honest();
    let guard = hold(&backend, "k", options(TTL)).await;
    backend.on(Op::Release).always(Effect::HangBefore);
    assert!(guard.release().await.is_err());
    sleep(4 * TTL).await;
    assert_eq!(renewals(&backend), 0);
    assert!(backend.entries().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_extension_is_not_retried_after_the_release() {
    let backend = Scripted::honest();
    let options = options(TTL).with_renewal(RenewalPolicy::never());
    let guard = hold(&backend, "k", options).await;
    backend.on(Op::Renew).always(Effect::FailBefore(refused()));
    assert!(timeout(MS, guard.extend(SECOND)).await.is_err());
    let count = renewals(&backend);
    assert!(count > 0);
    guard.release().await.unwrap();
    sleep(TTL).await;
    assert_eq!(renewals(&backend), count, "renewed after it was released");
}
