//! Checks the rules of a reclaim on a model of one lock, over many seeds. Each rule is also left
//! out once, and the model must then show the fault that the rule prevents.
//!
//! The server restarts empty, and its clock may then be slow. Holders have a ttl above the pause,
//! and sometimes stop renewing. Their reclaims can arrive again much later.

use super::*;

/// All times are steps of 100 ms since the start of the run.
type Time = u64;

const STEP: Duration = Duration::from_millis(100);
const PAUSE: Time = 300;
const TTL: Time = 1000;
const SETTING: RecoveryPause = RecoveryPause::new(Duration::from_secs(30));

#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    ReportFirst,
    OnlyAfterRecovery,
    RequestEnds,
    NoLaterToken,
    NeedsRoom,
    RaisesCounter,
    EntryEndsWithRequest,
    LowersDeadline,
    ForceRaisesCounter,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    /// A holder that could have had its entry back has lost the lock.
    NeedlessLoss,
    /// A holder goes on, although a rival or an operator has had the lock.
    FalseSuccess,
    FlushUndone,
    LiveEntryReplaced,
    TokenFell,
    /// A late copy blocks a released lock for longer than the pause.
    LockBlocked,
    DeadlineAfterExpiry,
}

#[derive(Clone, Copy)]
struct Lease {
    id: u64,
    token: u64,
    confirmed: Time,
    deadline: Time,
    /// The truth that the holder cannot see.
    has_overlapped: bool,
    was_flushed: bool,
}

#[derive(Default)]
struct Client {
    lease: Option<Lease>,
    /// The identity of the server at the last report, and the time of that report.
    memory: Option<(u32, Time)>,
    stalled_until: Time,
}

#[derive(Default)]
struct Server {
    identity: u32,
    start: Time,
    /// The first sight of this identity, and the last use of another one.
    marker: Option<(Time, Option<Time>)>,
    /// The lease and its expiry. Another library has the ID 0.
    entry: Option<(u64, Time)>,
    counter: u64,
    clock_lag: Time,
    greatest_reclaimed: u64,
}

struct World {
    random: fastrand::Rng,
    without: Option<Rule>,
    /// Whether operators and clients without the pause take part. Their traces are lost in a second
    /// restart within one pause, which is a known limit. So restarts are then further apart.
    has_outsiders: bool,
    now: Time,
    server: Server,
    clients: [Client; 3],
    /// Reclaims that may arrive again, and the server to which they were sent.
    late_copies: Vec<(Lease, u32)>,
    faults: Vec<Fault>,
    reclaims: u32,
}

fn duration(steps: Time) -> Duration {
    STEP * u32::try_from(steps).unwrap()
}

impl World {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn happens(&mut self, odds: u32) -> bool {
        self.random.u32(..odds) == 0
    }

    fn entry(&self) -> Option<u64> {
        let live = self.server.entry.filter(|(_, expiry)| self.now < *expiry);
        live.map(|(id, _)| id)
    }

    fn leases(&mut self) -> impl Iterator<Item = &mut Lease> {
        self.clients.iter_mut().flat_map(|client| &mut client.lease)
    }

    /// Updates the marker, with the memory of `client` if there is one.
    fn inspect(&mut self, client: Option<usize>) -> ServerHistory {
        let present = (self.server.identity, self.now);
        let memory = client.and_then(|client| self.clients[client].memory.replace(present));
        let reported = memory.filter(|(identity, _)| *identity != self.server.identity);
        let (first_seen, previous_use) = self.server.marker.get_or_insert((self.now, None));
        *previous_use = (*previous_use).max(reported.map(|(_, time)| time));
        ServerHistory {
            first_seen: duration(self.now - *first_seen),
            previous_use: previous_use.map(|time| duration(self.now - time)),
            restart: Some(duration(self.now - self.server.start)),
            promotion: previous_use.map(|_| Duration::ZERO),
        }
    }

    /// Issues the next token, and records that each holder has overlapped with its recipient.
    fn issue_token(&mut self) -> u64 {
        let clock = (self.now + TTL - self.server.clock_lag) * 1000;
        self.server.counter = clock.max(self.server.counter + 1);
        if self.server.counter <= self.server.greatest_reclaimed {
            self.faults.push(Fault::TokenFell);
        }
        self.leases().for_each(|lease| lease.has_overlapped = true);
        self.server.counter
    }

    fn attempt(&mut self, client: usize) {
        let history = self.inspect(Some(client));
        if SETTING.decide(&history, &Moment::now()).is_some() || self.entry().is_some() {
            return;
        }
        let lease = Lease {
            id: self.random.u64(1..),
            token: self.issue_token(),
            confirmed: self.now,
            deadline: self.now + TTL,
            has_overlapped: false,
            was_flushed: false,
        };
        self.server.entry = Some((lease.id, lease.deadline));
        self.clients[client].lease = Some(lease);
    }

    /// The server's part of a reclaim.
    fn restore(&mut self, lease: Lease) -> bool {
        let end = lease.confirmed + PAUSE;
        if self.has(Rule::RequestEnds) && self.now >= end
            || self.has(Rule::NoLaterToken) && self.server.counter > lease.token
            || self.has(Rule::NeedsRoom) && self.entry().is_some()
        {
            return false;
        }
        if self.entry().is_some_and(|id| id != lease.id) {
            self.faults.push(Fault::LiveEntryReplaced);
        }
        if self.has(Rule::RaisesCounter) {
            self.server.counter = self.server.counter.max(lease.token);
        }
        self.server.greatest_reclaimed = self.server.greatest_reclaimed.max(lease.token);
        let ends_with_request = self.has(Rule::EntryEndsWithRequest) && self.now < end;
        let expiry = if ends_with_request {
            end
        } else {
            self.now + TTL
        };
        self.server.entry = Some((lease.id, expiry));
        true
    }

    /// Returns the lease if it survives the renewal.
    fn renew(&mut self, client: usize, mut lease: Lease) -> Option<Lease> {
        if self.entry() != Some(lease.id) {
            let history = self.inspect(self.has(Rule::ReportFirst).then_some(client));
            let is_recovery = SETTING.explains_loss(&history, duration(self.now - lease.confirmed));
            if self.has(Rule::LowersDeadline) && self.has(Rule::RequestEnds) {
                lease.deadline = lease.deadline.min(lease.confirmed + PAUSE);
            }
            let is_deserved = !lease.has_overlapped && !lease.was_flushed;
            if !((is_recovery || !self.has(Rule::OnlyAfterRecovery)) && self.restore(lease)) {
                let is_in_time = self.now < lease.confirmed + PAUSE;
                if is_deserved && is_in_time && self.entry().is_none() {
                    self.faults.push(Fault::NeedlessLoss);
                }
                return None;
            }
            self.reclaims += 1;
            self.late_copies.push((lease, self.server.identity));
            if lease.has_overlapped {
                self.faults.push(Fault::FalseSuccess);
            } else if lease.was_flushed {
                self.faults.push(Fault::FlushUndone);
            }
            if self
                .server
                .entry
                .is_some_and(|(_, expiry)| expiry < lease.deadline)
            {
                self.faults.push(Fault::DeadlineAfterExpiry);
            }
        }
        lease.confirmed = self.now;
        lease.deadline = self.now + TTL;
        self.server.entry = Some((lease.id, lease.deadline));
        Some(lease)
    }

    fn step_client(&mut self, client: usize) {
        let lease = self.clients[client]
            .lease
            .filter(|lease| self.now < lease.deadline);
        self.clients[client].lease = lease;
        let Some(lease) = lease else {
            if self.happens(10) {
                self.attempt(client);
            }
            return;
        };
        if self.now.is_multiple_of(5) {
            self.inspect(Some(client));
        }
        if self.now < self.clients[client].stalled_until {
            return;
        }
        if self.happens(500) {
            self.clients[client].stalled_until = self.now + self.random.u64(..TTL);
        } else if self.happens(30) {
            self.clients[client].lease = self.renew(client, lease);
        } else if self.happens(150) {
            self.server.entry.take_if(|(id, _)| *id == lease.id);
            self.clients[client].lease = None;
        }
    }

    /// Outsiders act without the pause. They assume a clock that is right, as tokens always do.
    fn step_outsiders(&mut self) {
        let is_free = self.entry().is_none();
        if is_free && self.happens(100) {
            // A client without the pause takes and releases the lock.
            self.issue_token();
        } else if is_free && self.happens(300) {
            self.server.entry = Some((0, self.now + 50));
        } else if self.happens(200) {
            if !is_free || self.has(Rule::ForceRaisesCounter) {
                self.issue_token();
            }
            self.server.entry = None;
            self.leases().for_each(|lease| lease.has_overlapped = true);
        } else if self.now > self.server.start + 2 * PAUSE && self.happens(1000) {
            // A flush is a loss of data too, so no restart follows it soon.
            self.server = Server {
                identity: self.server.identity,
                start: self.now,
                ..Server::default()
            };
            self.leases().for_each(|lease| lease.was_flushed = true);
        }
    }

    fn step(&mut self) {
        self.now += 1;
        // A known limit: a restart hides an overlap or a forced release that the holder has not
        // noticed yet.
        let is_calm = self.leases().all(|lease| !lease.has_overlapped);
        let may_restart = is_calm && self.now > self.server.start + 2 * PAUSE;
        if (may_restart || !self.has_outsiders) && self.happens(300) {
            let is_slow = !self.has_outsiders && self.happens(4);
            self.server = Server {
                identity: self.server.identity + 1,
                start: self.now,
                clock_lag: if is_slow { TTL } else { 0 },
                ..Server::default()
            };
        }
        if self.has_outsiders {
            self.step_outsiders();
        }
        for client in 0..self.clients.len() {
            self.step_client(client);
        }
        if self.happens(50)
            && let Some((lease, identity)) = self.late_copies.pop()
            && identity == self.server.identity
            && self.leases().all(|held| held.id != lease.id)
            && self.restore(lease)
            && self
                .server
                .entry
                .is_some_and(|(_, expiry)| expiry > lease.confirmed + PAUSE)
        {
            self.faults.push(Fault::LockBlocked);
        }
    }
}

/// Runs for ten minutes.
fn run(seed: u64, without: Option<Rule>) -> World {
    let mut world = World {
        random: fastrand::Rng::with_seed(seed),
        without,
        has_outsiders: seed.is_multiple_of(2),
        now: 0,
        server: Server::default(),
        clients: Default::default(),
        late_copies: Vec::new(),
        faults: Vec::new(),
        reclaims: 0,
    };
    (0..6000).for_each(|_| world.step());
    world
}

#[test]
fn holders_get_their_entries_back_without_a_fault() {
    let mut reclaims = 0;
    for seed in simulation::seeds() {
        let world = run(seed, None);
        assert_eq!(world.faults, [], "seed {seed}");
        reclaims += world.reclaims;
    }
    assert!(reclaims > 100, "{reclaims}");
}

#[test]
fn each_rule_prevents_a_fault() {
    for (rule, fault) in [
        (Rule::ReportFirst, Fault::NeedlessLoss),
        (Rule::OnlyAfterRecovery, Fault::FlushUndone),
        (Rule::RequestEnds, Fault::FalseSuccess),
        (Rule::NoLaterToken, Fault::FalseSuccess),
        (Rule::NeedsRoom, Fault::LiveEntryReplaced),
        (Rule::RaisesCounter, Fault::TokenFell),
        (Rule::EntryEndsWithRequest, Fault::LockBlocked),
        (Rule::LowersDeadline, Fault::DeadlineAfterExpiry),
        (Rule::ForceRaisesCounter, Fault::FalseSuccess),
    ] {
        let shows_fault = |seed| run(seed, Some(rule)).faults.contains(&fault);
        assert!((0..2000).any(shows_fault), "{rule:?}");
    }
}
