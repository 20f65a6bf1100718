//! How soon calls succeed again after a fault of their connection, and how many logins that costs.

use std::sync::Arc;

use lock_core::backend::kit::lock;
use lock_core::{LockGuard, LockOptions, Locks};

use super::clients::{in_virtual_time, run, send_traffic};
use super::named::library;
use super::schedule::Fault::{self, *};
use super::schedule::{Schedule, Shape};
use super::store::{Design, Store};
use super::world::{NEVER, Score, World, secs};

/// When the first fault begins.
const START: f64 = 10.0;
const CUT: (Fault, f64, f64) = (Cut, START, 0.0);
const HUNG_LOGIN: (Fault, f64, f64) = (NextLoginsHang(1), START, 0.0);

/// Returns a client. Its first logins do not count for the score.
async fn connect(schedule: &Schedule) -> (Arc<World>, Locks) {
    let world = World::new(schedule);
    let options = LockOptions::default().with_ttl(secs(schedule.ttl));
    let locks = Locks::new(Store::connect(&world, Design::Current).await).with_options(options);
    *lock(&world.score) = Score::default();
    (world, locks)
}

/// The score of a client that takes a free lock ten times a second.
fn busy_client(schedule: &Schedule) -> Score {
    in_virtual_time(0, async {
        let (world, locks) = connect(schedule).await;
        send_traffic(&world, &locks, 0, 0.1).await;
        lock(&world.score).clone()
    })
}

#[test]
fn redis_calls_succeed_within_one_and_a_half_seconds_after_a_hung_login() {
    for ttl in [3.0, 15.0, 30.0, 60.0] {
        let score = busy_client(&library(ttl, 0, &[CUT, HUNG_LOGIN]).on_redis());
        assert!(score.longest_gap <= 1.5, "ttl {ttl}: {score:?}");
        assert_eq!(score.logins, 2);
    }
}

/// With many clients on an overloaded server, such a login would cost more calls than it saves.
#[test]
fn no_extra_login_starts_shortly_before_a_regular_one() {
    let score = busy_client(&library(30.0, 0, &[CUT, (SlowLogins(4.0), START, 10.0)]));
    assert_eq!(score.logins, 1);
}

#[test]
fn a_short_ttl_hedges_sooner_than_the_store_asks() {
    let score = busy_client(&library(3.0, 0, &[CUT, HUNG_LOGIN]));
    assert!(score.longest_gap <= 1.0, "{score:?}");
}

/// The pace is 4.5 s at this ttl.
#[test]
fn the_early_login_does_not_delay_or_multiply_the_later_ones() {
    for (outage, gap, logins) in [(4.0, 5.0, 3), (8.5, 9.5, 4)] {
        let score = busy_client(&library(30.0, 0, &[CUT, (LoginsHang, START, outage)]).on_redis());
        assert!(score.longest_gap <= gap, "{score:?}");
        assert!(score.logins <= logins, "{score:?}");
    }
}

#[test]
fn a_stalled_server_gets_no_early_login() {
    let score = busy_client(&library(30.0, 0, &[(Stall, START, 6.0)]).on_redis());
    assert_eq!(score.logins, 1);
}

#[test]
fn a_renewal_starts_no_early_login() {
    let schedule = library(30.0, 1, &[CUT, (SlowLogins(3.0), START, 60.0)]).on_redis();
    let score = run(&schedule, Design::Current, 0);
    assert_eq!((score.lost, score.logins), (0, 1));
}

#[test]
fn a_slow_but_healthy_login_is_hedged_at_most_once() {
    for (login_delay, logins) in [(0.9, 1), (4.0, 2)] {
        let schedule = Schedule {
            login_delay,
            ..library(30.0, 0, &[CUT]).on_redis()
        };
        let score = busy_client(&schedule);
        assert!(score.logins <= logins, "{score:?}");
        assert!(score.longest_gap <= login_delay + 0.5, "{score:?}");
    }
}

/// Takes two locks, and lets the release of the first one time out. Returns the second guard.
async fn after_a_timeout(
    shape: Shape,
    login_delay: f64,
    faults: &[(Fault, f64, f64)],
) -> (Arc<World>, LockGuard) {
    let schedule = Schedule {
        shape,
        login_delay,
        ..library(60.0, 0, faults)
    };
    let (world, locks) = connect(&schedule).await;
    let first = locks.lock("first").acquire().await.unwrap();
    let second = locks.lock("second").acquire().await.unwrap();
    world.until(START).await;
    first.release().await.unwrap_err();
    (world, second)
}

#[test]
fn a_release_waits_for_a_slow_login_and_avoids_the_dead_connection() {
    for (shape, login_delay) in [
        (Shape::Redis, 0.6),
        (Shape::Redis, 0.85),
        (Shape::Postgres, 0.6),
        (Shape::Postgres, 1.4),
    ] {
        in_virtual_time(0, async {
            let (_, guard) = after_a_timeout(shape, login_delay, &[(Silence, START, 0.0)]).await;
            let released = guard.release().await;
            assert!(released.is_ok(), "{shape:?}, {login_delay}: {released:?}");
        });
    }
}

#[test]
fn a_release_uses_the_recovered_connection_while_the_login_hangs() {
    let faults = [(Stall, START, 2.1), (LoginsHang, START, NEVER)];
    for shape in [Shape::Redis, Shape::Postgres] {
        for login_delay in [0.0, 0.6, 0.85, 1.4, 1.6, 3.0] {
            in_virtual_time(0, async {
                let (_, guard) = after_a_timeout(shape, login_delay, &faults).await;
                let released = guard.release().await;
                assert!(released.is_ok(), "{shape:?}, {login_delay}: {released:?}");
            });
        }
    }
}

#[test]
fn a_release_does_not_wait_for_a_login_that_takes_too_long() {
    for (shape, login_delay) in [(Shape::Redis, 1.2), (Shape::Postgres, 1.7)] {
        in_virtual_time(0, async {
            let (world, guard) = after_a_timeout(shape, login_delay, &[(Stall, START, 2.1)]).await;
            let start = world.now();
            assert!(guard.release().await.is_ok());
            assert!(world.now() - start < 0.6, "{shape:?}");
        });
    }
}
