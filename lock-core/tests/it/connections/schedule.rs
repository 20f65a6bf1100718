//! The faults of a run. All times are seconds since its start.

use Fault::*;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    /// The connections that exist stay open, and nothing passes any more.
    Silence,
    /// The connections that exist are closed.
    Cut,
    /// The connections that exist lead to a former primary, which says so.
    Demotion,
    /// The connections that exist answer with an error that the store does not know.
    BrokenNode,
    /// The user of the connections that exist is dropped, so they lack all permissions.
    Rotation,
    /// All connections lack a permission, also new ones.
    MissingPermission,
    /// A login that begins during the fault never ends.
    LoginsHang,
    /// So many logins never end, whenever they begin.
    NextLoginsHang(u32),
    LoginsRefused,
    /// Each login takes this much longer, as with a slow name server.
    SlowLogins(f64),
    RoundTrip(f64),
    /// The server is paused, and answers afterwards.
    Stall,
    /// Each connection commits one write at a time. Logins stay quick.
    SlowCommits(f64),
    /// The server serves one message at a time, also if its sender has gone: the cost of a write,
    /// and of each message of a login.
    Serial(f64, f64),
    /// The server allows so many connections more than the clients need. A client frees a slot by
    /// closing its connection, even a silent one.
    Limit(usize),
}

/// How a store uses the kit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Shape {
    /// One connection, merged renewals, and a login of five round trips.
    Postgres,
    /// Renewals have a connection of their own, and a login has two round trips. A request waits
    /// for a connection for one second.
    Redis,
}

#[derive(Debug, Clone)]
pub(super) struct Schedule {
    pub(super) seed: u64,
    pub(super) shape: Shape,
    pub(super) ttl: f64,
    /// The options of `fencelock run`. The command stops its job with a third of the ttl left.
    pub(super) is_command: bool,
    pub(super) clients: usize,
    /// The locks that each client holds.
    pub(super) held: usize,
    /// Whether each client also takes and releases a free lock 20 times per ttl.
    pub(super) has_traffic: bool,
    pub(super) round_trip: f64,
    /// The time that each login takes in addition to its round trips, also without a fault.
    pub(super) login_delay: f64,
    /// Each fault with its start and its duration.
    pub(super) faults: Vec<(Fault, f64, f64)>,
}

/// The kinds of random schedules, in the order of their seeds.
pub(super) const FAMILIES: [&str; 12] = [
    "silence",
    "hung login",
    "slow reply",
    "restart",
    "failover",
    "slow logins",
    "limit",
    "latency",
    "commits",
    "serial",
    "herd",
    "mix",
];

impl Schedule {
    pub(super) fn random(seed: u64) -> Self {
        let mut picks = fastrand::Rng::with_seed(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut spans = picks.fork();
        let ttl = [3.0, 5.0, 10.0, 15.0, 30.0, 30.0, 30.0, 60.0][picks.usize(..8)];
        let is_command = picks.u8(..4) == 0;
        let mut it = Self {
            seed,
            shape: [Shape::Postgres, Shape::Redis][picks.usize(..2)],
            ttl,
            is_command,
            clients: 1,
            held: if is_command {
                1
            } else {
                [1, 1, 3, 8][picks.usize(..4)]
            },
            has_traffic: !is_command && picks.bool(),
            round_trip: [0.002, 0.002, 0.02, 0.1][picks.usize(..4)],
            login_delay: 0.0,
            faults: Vec::new(),
        };
        // A random part of the ttl.
        let mut part = |least: f64, most: f64| ttl * (least + spans.f64() * (most - least));
        let (at, long) = (5.0 + part(1.0, 1.4), 3.0 * ttl);
        let hung = match picks.u32(..4) {
            count @ 1..=2 => (NextLoginsHang(count), at, 0.0),
            _ => (LoginsHang, at, part(0.05, 0.7)),
        };
        let outage = [hung, (LoginsRefused, at, part(0.0, 0.6))][picks.usize(..2)];
        let end = ([Silence, Cut][picks.usize(..2)], at, 0.0);
        let stall = (Stall, at + part(0.0, 1.5), part(0.0, 0.4));
        let slow = part(0.02, 0.25).min(9.0);
        it.faults = match it.family() {
            "silence" => vec![(Silence, at, 0.0)],
            "hung login" => vec![(Silence, at, 0.0), hung],
            "slow reply" => vec![
                (RoundTrip(slow), at - ttl / 2.0, ttl / 2.0),
                (Silence, at, 0.0),
                hung,
            ],
            "restart" => vec![(Cut, at, 0.0), outage],
            "failover" => vec![([Demotion, BrokenNode][picks.usize(..2)], at, 0.0), outage],
            "slow logins" => {
                let hung = (NextLoginsHang(picks.u32(..2)), at, 0.0);
                vec![end, (SlowLogins(part(0.02, 0.4)), at, long), hung]
            }
            "limit" => vec![
                (Limit(picks.usize(..3)), at, long),
                (SlowLogins(part(0.0, 0.15)), at, long),
                [end, end, stall][picks.usize(..3)],
            ],
            "latency" => vec![(RoundTrip(slow), at, long), stall],
            "commits" => vec![(SlowCommits(slow / it.calls_at_once()), at, long), stall],
            "serial" => {
                it.clients = [1, 1, 2, 4][picks.usize(..4)];
                let write = slow / it.calls_at_once();
                vec![
                    (
                        Serial(write, [write, write, 0.0][picks.usize(..3)]),
                        at,
                        long,
                    ),
                    stall,
                ]
            }
            "herd" => {
                (it.clients, it.held) = (12, 1);
                let login = part(0.05, 0.6) / 12.0 / f64::from(it.login_messages());
                vec![
                    (Serial(ttl / 3000.0, login), at, long),
                    [end, stall][picks.usize(..2)],
                ]
            }
            _ => {
                let all = it.unrelated_faults(slow);
                let any = |_| {
                    (
                        all[picks.usize(..all.len())],
                        at + part(0.0, 0.8),
                        part(0.0, 0.6),
                    )
                };
                (0..4).map(any).collect()
            }
        };
        it
    }

    /// Like [`random`](Self::random). In a third of the schedules, logins are slow but healthy from
    /// the start, as with TLS to another continent.
    pub(super) fn random_with_slow_logins(seed: u64) -> Self {
        let mut schedule = Self::random(seed);
        let mut picks = fastrand::Rng::with_seed(seed.wrapping_mul(0xd1b5_4a32_d192_ed03));
        if picks.u8(..3) == 0 {
            schedule.login_delay = picks.f64() * (schedule.ttl / 10.0).min(1.5);
        }
        schedule
    }

    /// The faults of the family "mix". A `slow` step takes so long.
    fn unrelated_faults(&self, slow: f64) -> [Fault; 14] {
        let write = slow / self.calls_at_once();
        [
            Silence,
            Silence,
            Cut,
            Demotion,
            BrokenNode,
            LoginsHang,
            NextLoginsHang(1),
            LoginsRefused,
            SlowLogins(slow),
            RoundTrip(slow),
            Stall,
            SlowCommits(write),
            Serial(write, write),
            Limit(1),
        ]
    }

    pub(super) fn family(&self) -> &'static str {
        FAMILIES[self.seed as usize % FAMILIES.len()]
    }

    fn calls_at_once(&self) -> f64 {
        let renewals = if self.shape == Shape::Redis {
            self.held
        } else {
            1
        };
        (self.clients * (renewals + usize::from(self.has_traffic))) as f64
    }

    /// The messages of a login after the TCP handshake.
    pub(super) fn login_messages(&self) -> u32 {
        if self.shape == Shape::Redis { 1 } else { 4 }
    }

    pub(super) fn connections(&self) -> usize {
        if self.shape == Shape::Redis { 2 } else { 1 }
    }

    /// The end of the run. A lock that the last fault has doomed is lost by then.
    pub(super) fn end(&self) -> f64 {
        let calm = self.faults.iter().map(|it| it.1 + it.2).fold(0.0, f64::max);
        calm + 1.5 * self.ttl
    }
}
