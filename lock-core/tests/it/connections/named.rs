//! Single schedules that an operator would call ordinary.

use lock_core::Locks;

use super::clients::{in_virtual_time, run};
use super::schedule::Fault::{self, *};
use super::schedule::{Schedule, Shape};
use super::store::{Design, Store};
use super::world::{NEVER, Score, World};

/// When the first fault begins.
const START: f64 = 40.0;
const SILENCE: (Fault, f64, f64) = (Silence, START, 0.0);
const HUNG_LOGIN: (Fault, f64, f64) = (NextLoginsHang(1), START, 0.0);

pub(super) fn library(ttl: f64, held: usize, faults: &[(Fault, f64, f64)]) -> Schedule {
    Schedule {
        seed: 0,
        shape: Shape::Postgres,
        ttl,
        is_command: false,
        clients: 1,
        held,
        has_traffic: false,
        round_trip: 0.002,
        login_delay: 0.0,
        faults: faults.to_vec(),
    }
}

fn command(ttl: f64, faults: &[(Fault, f64, f64)]) -> Schedule {
    Schedule {
        is_command: true,
        ..library(ttl, 1, faults)
    }
}

impl Schedule {
    pub(super) fn on_redis(mut self) -> Self {
        self.shape = Shape::Redis;
        self
    }

    fn with_traffic(mut self) -> Self {
        self.has_traffic = true;
        self
    }

    fn scores(&self) -> impl Iterator<Item = Score> {
        (0..5).map(|jitter| run(self, Design::Current, jitter))
    }

    #[track_caller]
    fn assert_no_loss(&self) {
        let lost: Vec<_> = self.scores().map(|it| it.lost).collect();
        assert!(lost.iter().all(|it| *it == 0), "{lost:?} in {self:?}");
    }
}

#[test]
fn locks_outlast_a_silent_connection() {
    for ttl in [3.0, 30.0] {
        library(ttl, 8, &[SILENCE]).assert_no_loss();
        command(ttl, &[SILENCE]).on_redis().assert_no_loss();
    }
}

#[test]
fn a_command_outlasts_a_silent_connection_and_one_hung_login() {
    for ttl in [12.0, 15.0, 30.0] {
        command(ttl, &[SILENCE, HUNG_LOGIN]).assert_no_loss();
    }
    command(4.0, &[SILENCE, HUNG_LOGIN])
        .on_redis()
        .assert_no_loss();
}

#[test]
fn a_slow_reply_does_not_stop_the_hedging_of_logins() {
    let slow = (RoundTrip(1.2), START - 10.0, 10.0);
    command(30.0, &[slow, SILENCE, HUNG_LOGIN]).assert_no_loss();
}

#[test]
fn a_command_outlasts_logins_that_hang_during_a_failover() {
    command(30.0, &[(Cut, START, 0.0), (LoginsHang, START, 7.0)]).assert_no_loss();
    command(30.0, &[SILENCE, (LoginsHang, START, 13.0)])
        .on_redis()
        .assert_no_loss();
}

#[test]
fn a_silent_connection_frees_the_last_slot_of_the_server() {
    library(30.0, 1, &[SILENCE, (Limit(0), START, 90.0)]).assert_no_loss();
}

#[test]
fn locks_outlast_a_high_latency() {
    for (ttl, round_trip) in [(30.0, 4.0), (30.0, 7.0), (5.0, 1.1)] {
        library(ttl, 30, &[(RoundTrip(round_trip), START, 4.0 * ttl)]).assert_no_loss();
    }
    command(30.0, &[(RoundTrip(4.0), START, 60.0)])
        .on_redis()
        .assert_no_loss();
}

#[test]
fn the_timeouts_of_other_calls_do_not_close_a_working_connection() {
    library(30.0, 1, &[(RoundTrip(7.0), START, 120.0)])
        .with_traffic()
        .assert_no_loss();
}

#[test]
fn locks_outlast_a_server_that_serves_one_message_at_a_time() {
    library(30.0, 300, &[(Serial(1.0, 1.0), START, 45.0)]).assert_no_loss();
}

#[test]
fn a_black_hole_gets_at_most_ten_logins_at_once() {
    let outage = library(120.0, 1, &[SILENCE, (LoginsHang, START, 120.0)]);
    for score in outage.on_redis().with_traffic().scores() {
        assert!((2..=10).contains(&score.logins_at_once), "{score:?}");
    }
}

#[test]
fn locks_outlast_three_rotations_to_a_new_user() {
    for ttl in [3.0, 30.0] {
        let rotations = [0.0, 1.0, 2.0].map(|it| (Rotation, START + it * ttl, 0.0));
        library(ttl, 8, &rotations).with_traffic().assert_no_loss();
        command(ttl, &rotations).assert_no_loss();
    }
}

#[test]
fn a_missing_permission_causes_at_most_ten_logins_a_minute() {
    let missing = (MissingPermission, START, 60.0);
    for score in library(3.0, 1, &[missing]).with_traffic().scores() {
        assert!((5..=10).contains(&score.logins), "{score:?}");
    }
}

#[test]
fn a_command_outlasts_a_new_user_that_comes_late() {
    command(12.0, &[(Rotation, START, 0.0), (LoginsRefused, START, 4.0)]).assert_no_loss();
}

#[test]
fn a_waiter_polls_while_its_subscription_hangs() {
    let from_release_to_grant = async || {
        let world = World::new(&library(30.0, 1, &[(LoginsHang, 1.0, NEVER)]));
        let client = async || Locks::new(Store::connect(&world, Design::Current).await).lock("k");
        let (guard, waiter) = (client().await.acquire().await.unwrap(), client().await);
        world.until(2.0).await;
        let released = 2.0 + 20.0 * fastrand::f64();
        let release = async {
            world.until(released).await;
            drop(guard);
        };
        drop(tokio::join!(waiter.acquire(), release).0.unwrap());
        world.now() - released
    };
    for seed in 0..30 {
        let delay = in_virtual_time(seed, Box::pin(from_release_to_grant()));
        assert!(delay < 2.0, "{delay} s with the seed {seed}");
    }
}
