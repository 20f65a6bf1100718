//! Checks the invariant on a model of a server, its marker and its clients, over many seeds.
//!
//! The model restarts and promotes the server at random, and loses any part of its data. It keeps
//! to the limits of the pause: a holder can reach a server that has lost the marker, and a promoted
//! replica has a marker, however old.

use super::*;

const STEP: Duration = Duration::from_millis(100);
const TTL: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);

/// All times count from the start of the run.
#[derive(Clone, Copy)]
struct Marker {
    identity: u32,
    first_seen: Duration,
    last_use: Duration,
    previous_use: Option<Duration>,
}

/// What a snapshot or a replica has.
#[derive(Clone, Copy, Default)]
struct Data {
    marker: Option<Marker>,
    /// The holder of the only lock, and the expiry of its entry.
    entry: Option<(usize, Duration)>,
}

#[derive(Default)]
struct Server {
    identity: u32,
    start: Duration,
    is_promoted: bool,
    data: Data,
}

#[derive(Default)]
struct Client {
    /// The identity at the last inspection, and the time of that inspection.
    memory: Option<(u32, Duration)>,
    pause_end: Duration,
    last_grant_or_renewal: Option<Duration>,
    deadline: Duration,
}

impl Server {
    /// Records a use in the marker, together with what the client remembers.
    fn inspect(&mut self, memory: Option<(u32, Duration)>, now: Duration) -> ServerHistory {
        let old = self.data.marker;
        let own = old.filter(|marker| marker.identity == self.identity);
        let stored = own.map_or(old.map(|old| old.last_use), |own| own.previous_use);
        let reported = memory.filter(|(identity, _)| *identity != self.identity);
        let marker = Marker {
            identity: self.identity,
            first_seen: own.map_or(now, |own| own.first_seen),
            last_use: now,
            previous_use: stored.max(reported.map(|(_, time)| time)),
        };
        self.data.marker = Some(marker);
        // Redis rounds both times down to seconds.
        let uptime = Duration::from_secs(now.as_secs().saturating_sub(self.start.as_secs()));
        ServerHistory {
            first_seen: now.saturating_sub(marker.first_seen),
            previous_use: marker.previous_use.map(|time| now.saturating_sub(time)),
            restart: Some(uptime.saturating_sub(SECOND)),
            promotion: self.is_promoted.then_some(Duration::ZERO),
        }
    }

    fn replace(&mut self, copies: &[Data], now: Duration, random: &mut fastrand::Rng) {
        let copy = random.choice(copies).copied().unwrap_or_default();
        self.identity = self.identity.saturating_add(1);
        self.is_promoted = copy.marker.is_some() && random.bool();
        if self.is_promoted {
            self.start = Duration::ZERO;
            self.data = copy;
        } else {
            self.start = now;
            self.data = if random.bool() { copy } else { Data::default() };
        }
    }
}

impl Client {
    /// Inspects the server if the connection is new, the decision is old, or a pause has ended.
    fn inspect(&mut self, server: &mut Server, setting: RecoveryPause, now: Duration) {
        let is_current = self.memory.is_some_and(|(identity, time)| {
            identity == server.identity
                && now.saturating_sub(time) < RecoveryPause::REFRESH_INTERVAL
                && !(time < self.pause_end && self.pause_end <= now)
        });
        if is_current {
            return;
        }
        let history = server.inspect(self.memory, now);
        let moment = Moment::now();
        let pause = setting.decide(&history, &moment);
        let wait = pause.map_or(Duration::ZERO, |pause| pause.end.left(&moment));
        self.pause_end = now.saturating_add(wait);
        self.memory = Some((server.identity, now));
    }

    fn hold(&mut self, index: usize, server: &mut Server, now: Duration) {
        self.last_grant_or_renewal = Some(now);
        self.deadline = now.saturating_add(TTL);
        server.data.entry = Some((index, self.deadline));
    }
}

#[derive(Default)]
struct Outcome {
    overlaps: u32,
    grants: u32,
    /// The longest time after a fault, or after the start, at which an attempt had to wait.
    latest_wait: Duration,
}

/// Runs four clients for 20 minutes. A holder never notices a loss before its deadline.
fn run(seed: u64, setting: RecoveryPause) -> Outcome {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut server = Server::default();
    let mut clients: [Client; 4] = Default::default();
    let mut copies = Vec::new();
    let mut last_fault = Duration::ZERO;
    let mut outcome = Outcome::default();
    let fault_odds = random.u32(50..3000);
    for step in 0..12_000_u32 {
        let now = STEP.saturating_mul(step);
        if random.u32(..300) == 0 {
            copies.push(server.data);
        }
        if random.u32(..fault_odds) == 0 {
            server.replace(&copies, now, &mut random);
            last_fault = now;
        }
        for index in 0..clients.len() {
            let has_holder = clients.iter().any(|client| now < client.deadline);
            let Some(client) = clients.get_mut(index) else {
                continue;
            };
            let idle = client
                .last_grant_or_renewal
                .map(|at| now.saturating_sub(at));
            let is_tick = (step as usize).wrapping_add(index).is_multiple_of(5);
            if is_tick && idle.is_some_and(|idle| idle < setting.length()) {
                client.inspect(&mut server, setting, now);
            }
            let entry = server.data.entry.filter(|(_, expiry)| now < *expiry);
            if now < client.deadline {
                let has_entry = entry.is_some_and(|(holder, _)| holder == index);
                if has_entry && random.u32(..100) == 0 {
                    client.hold(index, &mut server, now);
                } else if has_entry && random.u32(..300) == 0 {
                    client.deadline = now;
                    server.data.entry = None;
                }
            } else if random.u32(..10) == 0 {
                if random.bool() {
                    // A new process.
                    *client = Client::default();
                }
                client.inspect(&mut server, setting, now);
                if now < client.pause_end {
                    outcome.latest_wait = outcome.latest_wait.max(now.saturating_sub(last_fault));
                } else if entry.is_none() {
                    outcome.grants = outcome.grants.saturating_add(1);
                    outcome.overlaps = outcome.overlaps.saturating_add(has_holder.into());
                    client.hold(index, &mut server, now);
                }
            }
        }
    }
    outcome
}

pub(super) fn seeds() -> impl Iterator<Item = u64> {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    let count = if is_long { 5000 } else { 100 };
    let first = lock_testkit::seed().wrapping_mul(count);
    (0..count).map(move |offset| first.wrapping_add(offset))
}

#[test]
fn no_restart_or_promotion_gives_a_second_holder() {
    let mut grants = 0_u32;
    for seed in seeds() {
        let outcome = run(seed, RecoveryPause::new(TTL));
        assert_eq!(outcome.overlaps, 0, "seed {seed}");
        // The pause after a promotion begins with the first attempt or report.
        let limit = TTL.saturating_add(SECOND.saturating_mul(10));
        assert!(outcome.latest_wait < limit, "seed {seed}");
        grants = grants.saturating_add(outcome.grants);
    }
    assert!(grants > 1000, "{grants}");
}

#[test]
fn a_pause_below_the_ttl_gives_second_holders() {
    for setting in [RecoveryPause::OFF, RecoveryPause::new(TTL.mul_f64(0.9))] {
        assert!(seeds().any(|seed| run(seed, setting).overlaps > 0));
    }
}
