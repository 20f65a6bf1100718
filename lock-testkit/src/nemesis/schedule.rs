//! The faults of a run and their times, as a function of a seed.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;

const MS: Duration = Duration::from_millis(1);

/// What a schedule is made from. The same settings always give the same schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// The seed of all random choices.
    pub seed: u64,
    /// How long the run takes. Every fault ends within this time.
    pub time: Duration,
    /// The number of processes.
    pub processes: usize,
    /// The longest time that an entry lasts without renewal. Some processes are stopped for longer.
    pub longest_entry: Duration,
    /// Whether the server may lose its data, which breaks mutual exclusion.
    pub lose_data: bool,
    /// Whether the server sometimes restarts, empty or from a snapshot. The recovery pause covers
    /// these losses. It has no effect together with `lose_data`.
    pub restarts: bool,
}

impl Settings {
    /// Settings for faults among `processes` during `time`. No fault loses data, and entries last
    /// for at most a second.
    #[must_use]
    pub const fn new(seed: u64, time: Duration, processes: usize) -> Self {
        Self {
            seed,
            time,
            processes,
            longest_entry: Duration::from_secs(1),
            lose_data: false,
            restarts: false,
        }
    }

    /// Sets the longest time that an entry lasts without renewal.
    #[must_use]
    pub const fn with_longest_entry(mut self, longest: Duration) -> Self {
        self.longest_entry = longest;
        self
    }

    /// Sets whether the server may lose its data.
    #[must_use]
    pub const fn with_lost_data(mut self, lose_data: bool) -> Self {
        self.lose_data = lose_data;
        self
    }

    /// Sets whether the server sometimes restarts, empty or from a snapshot.
    #[must_use]
    pub const fn with_restarts(mut self, restarts: bool) -> Self {
        self.restarts = restarts;
        self
    }
}

/// One fault. If it has a duration, it ends after that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// A process is stopped (SIGSTOP), and continues after this time.
    StopProcess(usize, Duration),
    /// A process is killed (SIGKILL), and another one replaces it after this time.
    KillProcess(usize, Duration),
    /// All connections are reset.
    Cut,
    /// Requests and replies are delayed.
    Latency {
        /// The delay in each direction.
        each_way: Duration,
        /// The duration of the fault.
        time: Duration,
    },
    /// All connections, old and new, are silent for this time, and none of them closes.
    BlackHole(Duration),
    /// The next request of this kind within this time fails in this way.
    Request(Calls, Mishap, Duration),
    /// Pub/sub messages are lost, so no waiter is woken.
    LoseMessages(Duration),
    /// The server loses its cached scripts.
    FlushScripts,
    /// The server closes the connections of its clients.
    KillClients {
        /// Whether these are the connections of subscribers, or all others.
        subscribers: bool,
    },
    /// The server delays its clients.
    PauseClients {
        /// Whether this applies only to clients that write.
        writers: bool,
        /// The duration of the fault.
        time: Duration,
    },
    /// The server is stopped (SIGSTOP), and continues after this time.
    StopServer(Duration),
    /// The server loses all its data.
    FlushData,
    /// The server is killed and restarts without data.
    RestartServer,
    /// The server saves a snapshot. After this time it is killed, and restarts from that snapshot.
    RestartFromSnapshot(Duration),
}

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Calls {
    Acquire,
    Renew,
    Release,
}

/// What happens to a request. In all cases its connection closes or becomes silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    /// The server does not receive the request.
    RequestLost,
    /// The server applies the request, and the connection closes before the reply.
    ReplyLost,
    /// The server applies the request, and the reply never arrives on the open connection.
    Silence,
    /// The client sees the connection close. The server receives the request when the fault ends.
    Zombie,
}

impl Fault {
    /// The duration of the fault.
    #[must_use]
    pub const fn time(&self) -> Duration {
        match self {
            Self::StopProcess(_, time)
            | Self::KillProcess(_, time)
            | Self::Latency { time, .. }
            | Self::BlackHole(time)
            | Self::Request(_, _, time)
            | Self::LoseMessages(time)
            | Self::PauseClients { time, .. }
            | Self::StopServer(time)
            | Self::RestartFromSnapshot(time) => *time,
            Self::Cut
            | Self::FlushScripts
            | Self::KillClients { .. }
            | Self::FlushData
            | Self::RestartServer => Duration::ZERO,
        }
    }

    /// Whether the store loses its data, which breaks mutual exclusion.
    #[must_use]
    pub const fn loses_data(&self) -> bool {
        matches!(
            self,
            Self::FlushData | Self::RestartServer | Self::RestartFromSnapshot(_)
        )
    }

    /// The name of this kind of fault.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::StopProcess(..) => "process stopped",
            Self::KillProcess(..) => "process killed",
            Self::Cut => "connections reset",
            Self::Latency { .. } => "latency",
            Self::BlackHole(_) => "black hole",
            Self::Request(_, Mishap::RequestLost, _) => "request lost",
            Self::Request(_, Mishap::ReplyLost, _) => "reply lost",
            Self::Request(_, Mishap::Silence, _) => "silence",
            Self::Request(_, Mishap::Zombie, _) => "zombie request",
            Self::LoseMessages(_) => "wake-ups lost",
            Self::FlushScripts => "scripts flushed",
            Self::KillClients { .. } => "clients killed",
            Self::PauseClients { .. } => "clients paused",
            Self::StopServer(_) => "server stopped",
            Self::FlushData => "data flushed",
            Self::RestartServer => "server restarted empty",
            Self::RestartFromSnapshot(_) => "server restarted from a snapshot",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        match self {
            Self::StopProcess(which, _) | Self::KillProcess(which, _) => write!(f, ": {which}")?,
            Self::Latency { each_way, .. } => write!(f, ": {each_way:?} each way")?,
            Self::Request(calls, ..) => write!(f, ": {calls:?}")?,
            Self::KillClients { subscribers: true } => f.write_str(": subscribers")?,
            Self::PauseClients { writers: true, .. } => f.write_str(": writers")?,
            _ => {}
        }
        if self.time().is_zero() {
            return Ok(());
        }
        write!(f, ", {:?}", self.time())
    }
}

/// Faults and their start times, counted from the start of the run.
///
/// Processes, network and server have a track each. The tracks run in parallel, and the faults of
/// one track do not overlap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    pub(super) processes: Vec<(Duration, Fault)>,
    pub(super) network: Vec<(Duration, Fault)>,
    pub(super) server: Vec<(Duration, Fault)>,
}

impl Schedule {
    /// Creates the schedule for these settings.
    ///
    /// # Panics
    ///
    /// If there are no processes.
    #[must_use]
    pub fn new(settings: &Settings) -> Self {
        assert!(
            settings.processes > 0,
            "a schedule needs at least one process"
        );
        let mut rng = Rng::with_seed(settings.seed);
        Self {
            processes: track(settings, &mut rng, &[0, 0, 1, 2, 2], process_fault),
            network: track(
                settings,
                &mut rng,
                &[0, 0, 1, 1, 2, 3, 3, 3, 3, 4],
                network_fault,
            ),
            server: track(
                settings,
                &mut rng,
                if settings.lose_data {
                    &[0, 1, 2, 3, 4, 5, 6]
                } else if settings.restarts {
                    // Seldom, because no lock is granted during the pause that follows.
                    &[0, 0, 1, 1, 2, 2, 3, 4, 7]
                } else {
                    &[0, 0, 1, 2, 3, 4]
                },
                server_fault,
            ),
        }
    }

    /// All faults, in the order of their start times.
    #[must_use]
    pub fn faults(&self) -> Vec<(Duration, Fault)> {
        let mut all = [&self.processes[..], &self.network, &self.server].concat();
        all.sort_by_key(|(at, _)| *at);
        all
    }
}

/// Picks one fault after the other until the time is over. Kinds are drawn without replacement, so
/// that each kind occurs early.
fn track(
    settings: &Settings,
    rng: &mut Rng,
    kinds: &[u8],
    draw: fn(u8, &Settings, &mut Rng) -> Fault,
) -> Vec<(Duration, Fault)> {
    let mut faults = Vec::new();
    let mut deck = Vec::new();
    let mut at = between(rng, 50, 400);
    loop {
        if deck.is_empty() {
            deck = kinds.to_vec();
            rng.shuffle(&mut deck);
        }
        let fault = draw(deck.pop().unwrap_or_default(), settings, rng);
        if at + fault.time() > settings.time {
            return faults;
        }
        faults.push((at, fault));
        at += fault.time() + between(rng, 100, 900);
    }
}

fn process_fault(kind: u8, settings: &Settings, rng: &mut Rng) -> Fault {
    let which = rng.usize(..settings.processes);
    match kind {
        0 => Fault::StopProcess(which, between(rng, 20, 300)),
        1 => Fault::StopProcess(which, settings.longest_entry + between(rng, 100, 1000)),
        _ => Fault::KillProcess(which, between(rng, 0, 400)),
    }
}

fn network_fault(kind: u8, _: &Settings, rng: &mut Rng) -> Fault {
    match kind {
        0 => Fault::Cut,
        1 => Fault::Latency {
            each_way: between(rng, 1, 80),
            time: between(rng, 300, 1500),
        },
        2 => Fault::BlackHole(between(rng, 100, 1200)),
        3 => {
            let calls = [Calls::Acquire, Calls::Renew, Calls::Release][rng.usize(..3)];
            let mishap = [
                Mishap::RequestLost,
                Mishap::ReplyLost,
                Mishap::Silence,
                Mishap::Zombie,
            ][rng.usize(..4)];
            Fault::Request(calls, mishap, between(rng, 50, 600))
        }
        _ => Fault::LoseMessages(between(rng, 100, 800)),
    }
}

fn server_fault(kind: u8, _: &Settings, rng: &mut Rng) -> Fault {
    match kind {
        0 => Fault::FlushScripts,
        1 => Fault::KillClients { subscribers: false },
        2 => Fault::KillClients { subscribers: true },
        3 => Fault::PauseClients {
            writers: rng.bool(),
            time: between(rng, 50, 800),
        },
        4 => Fault::StopServer(between(rng, 20, 600)),
        5 => Fault::FlushData,
        7 if rng.bool() => Fault::RestartFromSnapshot(between(rng, 100, 1000)),
        _ => Fault::RestartServer,
    }
}

fn between(rng: &mut Rng, least: u32, most: u32) -> Duration {
    rng.u32(least..=most) * MS
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn settings(seed: u64) -> Settings {
        Settings::new(seed, Duration::from_secs(60), 5)
    }

    #[test]
    fn a_seed_replays_its_schedule() {
        for seed in 0..20 {
            assert_eq!(
                Schedule::new(&settings(seed)),
                Schedule::new(&settings(seed))
            );
            assert_ne!(
                Schedule::new(&settings(seed)),
                Schedule::new(&settings(seed + 1))
            );
        }
    }

    #[test]
    fn faults_of_one_track_follow_each_other_and_end_in_time() {
        let schedule = Schedule::new(&settings(7));
        for track in [&schedule.processes, &schedule.network, &schedule.server] {
            assert!(track.len() > 20);
            let mut free = Duration::ZERO;
            for (at, fault) in track {
                assert!(*at >= free, "{fault} begins too early");
                free = *at + fault.time();
            }
            assert!(free <= Duration::from_secs(60));
        }
        let faults = schedule.faults();
        assert!(faults.windows(2).all(|pair| pair[0].0 <= pair[1].0));
    }

    #[test]
    fn every_kind_of_fault_occurs_and_data_is_lost_only_on_request() {
        let kinds = |settings: &Settings| -> BTreeSet<_> {
            let faults = Schedule::new(settings).faults();
            faults.iter().map(|(_, fault)| fault.kind()).collect()
        };
        assert_eq!(kinds(&settings(1)).len(), 14);
        let losing = settings(1).with_lost_data(true);
        assert_eq!(kinds(&losing).len(), 16);
        let restarting = kinds(&settings(1).with_restarts(true));
        assert!(restarting.len() == 16 && !restarting.contains("data flushed"));
        let lost = |settings: &Settings| {
            let faults = Schedule::new(settings).faults();
            faults
                .iter()
                .filter(|(_, fault)| fault.loses_data())
                .count()
        };
        assert_eq!(lost(&settings(1)), 0);
        assert!(lost(&losing) > 2);
    }

    #[test]
    fn some_process_is_stopped_for_longer_than_an_entry_lasts_in_the_first_seconds() {
        for seed in 0..50 {
            let settings = Settings::new(seed, Duration::from_secs(8), 3)
                .with_longest_entry(Duration::from_millis(1500));
            let faults = Schedule::new(&settings).faults();
            assert!(faults.iter().any(|(_, fault)| matches!(
                fault,
                Fault::StopProcess(_, time) if *time > settings.longest_entry
            )));
        }
    }
}
