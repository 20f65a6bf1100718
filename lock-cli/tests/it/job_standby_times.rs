//! How long a standby of `fencelock run --once-per` waits. The clock is virtual.

use std::assert_matches;
use std::time::Duration;

use fencelock::__cli::{AfterBackoff, acquire_after_backoff, as_standby};
use fencelock::backend::kit::{Pause, SetBy};
use fencelock::{BackendError, LockError, Locks, Moment, OncePer, Per, Period};
use lock_testkit::{Effect, Op, Scripted};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::common::SECOND;

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

fn this_hour() -> Period {
    Period::now_in(Per::Hour, "UTC").unwrap()
}

/// A store, a second after an hour has begun.
async fn store() -> Scripted {
    sleep(this_hour().remaining() + SECOND).await;
    Scripted::honest()
}

/// The job on a machine of its own.
fn job(store: &Scripted) -> OncePer {
    Locks::new(store.clone()).lock("k").once_in(this_hour())
}

/// Whether a standby gets the job, and after how many seconds it knows that.
async fn stand_by(store: &Scripted) -> (Result<bool, LockError>, u64) {
    let start = Moment::now();
    let guard = as_standby(job(store)).acquire().await;
    (
        guard.map(|guard| guard.is_some()),
        start.elapsed().as_secs(),
    )
}

fn down() -> Effect {
    Effect::FailBefore(BackendError::transient("the server is down"))
}

async fn outage(store: &Scripted, effect: Effect, length: Duration) {
    for op in Op::ALL {
        store.on(op).always(effect.clone());
    }
    sleep(length).await;
    for op in Op::ALL {
        store.on(op).clear();
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_holder_ends_the_wait_with_the_period_but_not_before_the_usual_wait() {
    let store = store().await;
    store.steal("k", 2 * HOUR);
    let late = async {
        sleep(HOUR - 5 * SECOND).await;
        stand_by(&store).await
    };
    let (early, late) = tokio::join!(stand_by(&store), late);
    assert_matches!(&early, (Err(error), 3598..=3599) if error.is_busy());
    assert_matches!(&late, (Err(error), 30) if error.is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_call_of_the_library_keeps_its_wait() {
    let store = store().await;
    store.steal("k", HOUR);
    let start = Moment::now();
    assert!(job(&store).acquire().await.unwrap_err().is_busy());
    assert_eq!(start.elapsed().as_secs(), 30);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_down_or_grants_nothing_ends_the_wait() {
    for ops in [&Op::ALL[..], &[Op::Acquire]] {
        let store = store().await;
        for op in ops {
            store.on(*op).always(down());
        }
        let (result, seconds) = stand_by(&store).await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .contains("the server is down")
        );
        assert_eq!(seconds, 30);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_outage_behind_a_holder_ends_the_wait() {
    for effect in [down(), Effect::HangBefore] {
        let store = store().await;
        store.steal("k", HOUR);
        let fault = async {
            sleep(605 * SECOND).await;
            outage(&store, effect, 2 * MINUTE).await;
        };
        let (waited, ()) = tokio::join!(stand_by(&store), fault);
        assert_matches!(&waited, (Err(error), 635..=655) if !error.is_busy());
    }
}

#[tokio::test(start_paused = true)]
async fn short_outages_do_not_end_the_wait_whenever_they_begin() {
    let store = store().await;
    store.steal("k", 30 * MINUTE);
    let faults = async {
        for _ in 0..20 {
            sleep(13 * SECOND).await;
            outage(&store, down(), 28 * SECOND).await;
        }
    };
    let (waited, ()) = tokio::join!(stand_by(&store), faults);
    assert_matches!(waited, (Ok(true), 1800));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_slower_than_the_usual_timeout_does_not_end_the_wait() {
    for latency in [2.5, 4.0].map(Duration::from_secs_f64) {
        let store = store().await;
        store.steal("k", 30 * MINUTE);
        let fault = async {
            sleep(MINUTE).await;
            outage(&store, Effect::DelayBefore(latency), 20 * MINUTE).await;
        };
        let (waited, ()) = tokio::join!(stand_by(&store), fault);
        assert_matches!(waited, (Ok(true), 1800), "{latency:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_pause_does_not_end_the_wait() {
    let store = store().await;
    store.steal("k", HOUR);
    let restart = async {
        sleep(5 * MINUTE).await;
        store.evict("k");
        let end = Moment::now().after(10 * MINUTE);
        let pause = Pause {
            end,
            is_recovery: true,
            set_by: SetBy::Url,
        }
        .error("db");
        store.on(Op::Acquire).always(Effect::FailBefore(pause));
        sleep(10 * MINUTE - SECOND).await;
        store.on(Op::Acquire).clear();
    };
    let (waited, ()) = tokio::join!(stand_by(&store), restart);
    assert_matches!(waited, (Ok(true), 899..=901));
}

#[tokio::test(start_paused = true)]
async fn a_success_ends_the_wait_although_another_client_gets_the_lock() {
    let store = store().await;
    let running = job(&store).acquire().await.unwrap().unwrap();
    let first = async {
        sleep(5 * MINUTE).await;
        store.steal("k", HOUR);
        // The success is recorded, and only the release reveals the other client.
        assert!(running.done().await.unwrap_err().is_lost());
    };
    let (waited, ()) = tokio::join!(stand_by(&store), first);
    assert_matches!(waited, (Ok(false), 300..=310));
}

#[tokio::test(start_paused = true)]
async fn ten_machines_wait_for_slow_failures_and_their_backoffs() {
    let store = store().await;
    let start = Moment::now();
    let mut machines = JoinSet::new();
    for _ in 0..10 {
        let job = as_standby(job(&store).with_max_starts(3));
        machines.spawn(async move {
            let guard = match acquire_after_backoff(&job, true).await.unwrap() {
                AfterBackoff::Started(guard) => guard,
                AfterBackoff::Done => return "done",
                AfterBackoff::NotDue(time) => panic!("due in {time:?}"),
            };
            sleep(MINUTE).await;
            if start.elapsed() < 5 * MINUTE {
                guard.failed().await;
                return "failed";
            }
            guard.done().await.unwrap();
            "succeeded"
        });
    }
    let mut results = machines.join_all().await;
    results.sort_unstable();
    assert_eq!(results[..7], ["done"; 7]);
    assert_eq!(results[7..], ["failed", "failed", "succeeded"]);
    assert!(start.elapsed() < 9 * MINUTE);
}
