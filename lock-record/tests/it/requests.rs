//! The number of requests, and writes that are refused although they were applied.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::{
    AcquireRequest, ForceRelease as _, LockBackend as _, LockKey, Owner, Ownership, Renew,
    RenewRequest,
};
use tokio::time::{sleep, timeout};

use crate::sim::{CERTAIN, Config, MS, SECOND, Sim, USUAL};

/// Reads, writes and samples of the clock since the last call.
fn counts(sim: &Sim) -> [u32; 3] {
    std::mem::take(&mut sim.state().counts)
}

#[tokio::test(start_paused = true)]
async fn each_call_takes_the_requests_that_the_guide_names() {
    let sim = Sim::new(CERTAIN, 1);
    let (one, other) = (sim.process().lock("k"), sim.process().lock("k"));
    let guard = one.try_acquire().await.unwrap();
    assert_eq!(counts(&sim), [1, 1, 1], "without a record");
    guard.renew_for(30 * SECOND).await.unwrap();
    assert_eq!(counts(&sim), [0, 1, 0], "renew");
    for samples in [1, 0] {
        assert!(other.try_acquire().await.unwrap_err().is_busy());
        assert_eq!(counts(&sim), [1, 0, samples], "busy");
    }
    guard.release().await.unwrap();
    assert_eq!(counts(&sim), [0, 1, 0], "release");
    one.try_acquire().await.unwrap().release().await.unwrap();
    assert_eq!(counts(&sim), [0, 2, 0], "again");
    let _guard = sim.process().lock("k").try_acquire().await.unwrap();
    assert_eq!(counts(&sim), [1, 1, 1], "a free lock");
}

#[tokio::test(start_paused = true)]
async fn a_release_reads_first_if_the_store_proves_no_rejection() {
    let sim = Sim::new(USUAL, 1);
    let guard = sim.process().lock("k").try_acquire().await.unwrap();
    counts(&sim);
    guard.release().await.unwrap();
    assert_eq!(counts(&sim), [1, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_thousand_first_attempts_share_one_sample_and_stay_held() {
    let sim = Sim::new(USUAL, 1);
    let locks = sim.process();
    let take = async |number: u32| locks.lock(("k", number)).try_acquire().await.unwrap();
    let guards = join_all((0..1000).map(take)).await;
    assert_eq!(counts(&sim), [1000, 1000, 1]);
    sleep(35 * SECOND).await;
    assert!(guards.iter().all(|guard| guard.is_held()));
}

#[tokio::test(start_paused = true)]
async fn fifty_readers_that_start_together_keep_their_lock() {
    let sim = Sim::new(USUAL, 1);
    let take = async |_| sim.process().lock("k").shared().acquire().await.unwrap();
    let guards = join_all((0..50).map(take)).await;
    sleep(35 * SECOND).await;
    assert!(guards.iter().all(|guard| guard.is_held()));
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_taken_and_kept_at_a_round_trip_of_400_ms() {
    let sim = Sim::new(
        Config {
            latency: 400 * MS,
            ..USUAL
        },
        1,
    );
    let guard = sim.process().lock("k").try_acquire().await.unwrap();
    sleep(100 * SECOND).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_silent_key_does_not_cost_the_others_their_answers() {
    let (sim, owner) = (Sim::new(USUAL, 1), Owner::fresh(None).unwrap());
    let keys = ["silent", "other"].map(|name| LockKey::new(name).unwrap());
    sim.state().silent_key = Some("silent".to_owned());
    let renewals = keys.each_ref().map(|key| {
        RenewRequest::new(key, &owner, SECOND, Renew::AtLeast).with_patience(Some(SECOND))
    });
    let backend = sim.backend(0);
    let answers = timeout(999 * MS, backend.renew(&renewals)).await.unwrap();
    assert!(answers[0].as_ref().unwrap_err().may_have_been_applied());
    assert_matches!(answers[1], Ok(Ownership::Absent));
}

#[tokio::test(start_paused = true)]
async fn renewals_that_are_all_answered_just_before_the_timeout_count() {
    let (sim, owner) = (
        Sim::new(
            Config {
                latency: Duration::ZERO,
                ..USUAL
            },
            1,
        ),
        Owner::fresh(None).unwrap(),
    );
    let (backend, keys) = (
        sim.backend(0),
        ["a", "b"].map(|name| LockKey::new(name).unwrap()),
    );
    for key in &keys {
        let request = AcquireRequest::new(key, &owner, 30 * SECOND);
        backend.try_acquire(request).await.unwrap();
    }
    let renewals = keys.each_ref().map(|key| {
        RenewRequest::new(key, &owner, 60 * SECOND, Renew::AtLeast).with_patience(Some(SECOND))
    });
    sim.state().is_stalled = true;
    let (answers, ()) = tokio::join!(timeout(SECOND, backend.renew(&renewals)), async {
        sleep(950 * MS).await;
        sim.state().is_stalled = false;
    });
    let answers = answers.unwrap();
    assert_matches!(
        answers[..],
        [Ok(Ownership::Held), Ok(Ownership::Held)],
        "{answers:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_error_after_a_refused_write_is_unknown() {
    let sim = Sim::new(USUAL, 1);
    let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
    sim.state().slow_refusal = Some(2 * SECOND);
    let stop = async {
        sleep(SECOND).await;
        sim.state().is_stopped = true;
    };
    let (backend, request) = (sim.backend(0), AcquireRequest::new(&key, &owner, SECOND));
    let (answer, ()) = tokio::join!(backend.try_acquire(request), stop);
    assert!(answer.unwrap_err().may_have_been_applied());
}

#[tokio::test(start_paused = true)]
async fn a_force_that_is_refused_late_leaves_the_next_holder_alone() {
    let (sim, key) = (Sim::new(USUAL, 1), LockKey::new("k").unwrap());
    let lock = sim.process().lock("k");
    lock.try_acquire().await.unwrap().leave_to_expire();
    sim.state().slow_refusal = Some(5 * SECOND);
    // These writes push the id of the force out of the record.
    let others = async {
        sleep(SECOND).await;
        let lock = sim.process().lock("k");
        for _ in 0..2 {
            lock.try_acquire().await.unwrap().release().await.unwrap();
        }
        lock.try_acquire().await.unwrap()
    };
    let operator = sim.backend(0);
    let (forced, _guard) = tokio::join!(operator.force_release(&key), others);
    assert!(forced.unwrap_err().may_have_been_applied());
    assert!(operator.inspect(&key).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_force_that_lost_to_many_renewals_is_repeated() {
    let (sim, key) = (Sim::new(USUAL, 1), LockKey::new("k").unwrap());
    let guard = sim.process().lock("k").try_acquire().await.unwrap();
    sim.state().slow_write = Some(5 * SECOND);
    // These writes push the version that the force has read out of the record.
    let renewals = async {
        sleep(SECOND).await;
        for _ in 0..5 {
            guard.extend(SECOND).await.unwrap();
        }
    };
    let operator = sim.backend(0);
    let (forced, ()) = tokio::join!(operator.force_release(&key), renewals);
    assert!(forced.unwrap().is_some());
    assert_eq!(operator.inspect(&key).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_list_has_the_held_locks_of_a_prefix_in_order() {
    let sim = Sim::new(USUAL, 1);
    let locks = sim.process();
    let take = async |name| locks.lock(name).try_acquire().await.unwrap();
    take("a:dead").await.leave_to_expire();
    take("a:free").await.release().await.unwrap();
    sim.put("a:data", "no lock");
    sleep(40 * SECOND).await;
    let _guards = join_all(["a:3", "b:1", "a:1", "a:2"].map(take)).await;
    for (at_most, expected) in [(9, &["a:1", "a:2", "a:3"][..]), (1, &["a:1"])] {
        let listed = sim.backend(0).list("a:", at_most).await.unwrap();
        let keys: Vec<_> = listed.iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(keys, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_write_without_an_answer_a_renewal_takes_two_requests() {
    let sim = Sim::new(USUAL, 1);
    let lock = sim.process().lock("k").with_ttl(600 * SECOND);
    let guard = lock.try_acquire().await.unwrap();
    sleep(100 * SECOND).await;
    sim.state().slow_refusal = Some(60 * SECOND);
    guard.renew_for(600 * SECOND).await.unwrap_err();
    counts(&sim);
    sleep(150 * SECOND).await;
    assert_eq!(counts(&sim), [1, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_readers_of_one_process_share_their_requests() {
    for latency in [50 * MS, 100 * MS] {
        let sim = Sim::new(Config { latency, ..USUAL }, 1);
        let lock = sim.process().lock("k").shared();
        let guards = join_all((0..50).map(async |_| lock.try_acquire().await.unwrap())).await;
        assert!(counts(&sim).iter().sum::<u32>() <= 20);
        let churn = async |_| {
            for _ in 0..60 {
                lock.try_acquire().await.unwrap().release().await.unwrap();
                sleep(300 * MS).await;
            }
        };
        join_all((0..40).map(churn)).await;
        assert!(guards.iter().all(|guard| guard.is_held()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_readers_takes_no_longer_than_one_reader() {
    let mut times = Vec::new();
    for readers in [1, 20] {
        let sim = Sim::new(
            Config {
                latency: 400 * MS,
                ..USUAL
            },
            1,
        );
        let (lock, start) = (sim.process().lock("k").shared(), lock_core::Moment::now());
        let guards = join_all((0..readers).map(async |_| lock.try_acquire().await.unwrap())).await;
        join_all(
            guards
                .into_iter()
                .map(async |it| it.release().await.unwrap()),
        )
        .await;
        times.push(start.elapsed());
    }
    assert!(times[1] < times[0] + 100 * MS, "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn a_reader_with_a_short_timeout_fails_no_other_reader() {
    let latency = 100 * MS;
    let sim = Sim::new(Config { latency, ..USUAL }, 1);
    let lock = sim.process().lock("k").shared();
    let hasty = lock.clone().with_op_timeout(MS);
    let (late, guard) = tokio::join!(biased; hasty.try_acquire(), lock.try_acquire());
    late.expect_err("the store needs longer");
    guard.unwrap().release().await.unwrap();
}
