//! The arguments of the program.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use lexopt::prelude::*;

use super::broken::Broken;
use super::plan::QUIET_TTL;
use crate::{NO_OPTION, Result, number};

pub(super) const HELP: &str = "\
Runs several processes that use each kind of lock that a store declares, and
injects faults. It pauses and kills the processes, and its proxies add delays,
silent connections, disconnects and late copies of requests. Linux only.

It checks that no lock has too many holders, that fencing tokens grow, that no
stale write is accepted, and that each process acquires each kind of lock after
the faults.

No lock may be lost in the slow phases, in which an operation takes up to 4 s,
or in the capacity phases, in which the store serves one write at a time. In a
capacity phase, a client holds 30 locks, or 300 if the store declares
merged_renewals.

Usage: nemesis [--url URL..] [--seconds N] [--processes N] [--seed N]
               [--patience N] [--linger] [--broken HOW] [--schedule]
               [--client redis|fred|both]
               [--restarts | --lose-data | --sentinel] [--etcd]

  --url URL      the store. Repeat it for a quorum. A proxy is put in front of
                 each host:port, so include the port, and for TLS use a
                 certificate for 127.0.0.1. The servers get only lock requests,
                 with a random prefix, and the store's table if it is missing.
                 fred+redis:// selects the client library fred. Kubernetes and
                 object stores need the feature cloud. On Kubernetes, the
                 proxies need ?kubeconfig=FILE, and temporary copies of that
                 file are written to its directory.
                 Default: a Redis server that this program starts and disturbs
  --seconds N    the duration of the faults, 1 to 86400. Default: 60. The run
                 continues until it has enough events
  --processes N  the number of processes, 2 to 64. Default: 5
  --seed N       reproduces the faults and the actions of each task, with the
                 same other arguments, but not how the operating system
                 schedules them. Default: random
  --patience N   the timeout in seconds for each process to acquire each
                 kind of lock after the faults, 1 to 3600. Default: 120
  --linger       the processes keep a contended lock for a moment after its
                 release, with LocalHandoff::with_linger
  --broken HOW   breaks a rule, to show that the check finds it:
                   lock        no locks are taken
                   clock       holders do not renew, and ignore their deadlines
                   token       fencing tokens repeat and decrease
                   limit       all locks are shared
                   set         holders rely on a set after its release
                   leader      leaders continue after their term
                   keep        locks are released instead of kept
                   shortening  holders ignore that they have shortened a lock
                   progress    one process never gets a set
                   leak        one process leaves a lock behind
                   timeout     holders give up on slow responses
                   pause       no recovery pause. Needs --restarts
  --schedule     only prints the faults and their times
  -h, --help     this text

Without --url:
  --client NAME  redis, fred or both. Default: redis
  --restarts     also kills the server, and restarts it empty or from a
                 snapshot. The clients have a recovery pause of 4 s, so no lock
                 may have too many holders. Further restarts hit holders with
                 a ttl of 10 minutes or a blocked runtime, and the run reports
                 how many of them keep their locks
  --lose-data    also flushes the server, and restarts it empty, without a
                 recovery pause. Then two processes can hold a lock until the
                 first one's deadline, but the register still accepts no stale
                 write
  --sentinel     starts a primary, a replica and three sentinels. In the end it
                 triggers a failover, and makes one sentinel stale
  --etcd         starts three members of the etcd in FENCELOCK_ETCD_SERVER, in
                 place of Redis, and kills, stops and cuts off one at a time.
                 No lock with a ttl of 10 s may be lost. Needs the feature
                 etcd, and the path of etcdctl in FENCELOCK_ETCDCTL

Examples:
  cargo run --release -p tools --bin nemesis -- --seconds 60 --processes 5
  cargo run --release -p tools --bin nemesis -- --url file:///tmp/nemesis-locks
  cargo run --release -p tools --bin nemesis -- \\
      --url postgres://postgres@127.0.0.1:5432/postgres

Exit code: 0 if every check passed, 1 if one failed or on an error, 2 for
invalid arguments. Without --url it needs redis-server. It prints the command
that repeats the run, and keeps the histories of a run that failed.";

const DEFAULT_PATIENCE: Duration = Duration::from_secs(120);

/// The options of a run. It has no `Debug`, because URLs can contain passwords.
pub(super) struct Options {
    /// Empty if the nemesis starts its own servers.
    pub(super) urls: Vec<String>,
    pub(super) seconds: u32,
    pub(super) processes: usize,
    pub(super) seed: u64,
    pub(super) patience: Duration,
    pub(super) linger: bool,
    pub(super) broken: Option<Broken>,
    pub(super) only_schedule: bool,
    pub(super) client: Client,
    pub(super) restarts: bool,
    pub(super) lose_data: bool,
    pub(super) sentinel: bool,
    pub(super) etcd: bool,
}

impl Options {
    /// `None` for `--help`.
    pub(super) fn parse() -> Result<Option<Self>> {
        let mut parser = lexopt::Parser::from_env();
        let mut options = Self {
            urls: Vec::new(),
            seconds: 60,
            processes: 5,
            // Short enough to type.
            seed: fastrand::u64(..1_000_000),
            patience: DEFAULT_PATIENCE,
            linger: false,
            broken: None,
            only_schedule: false,
            client: Client::Redis,
            restarts: false,
            lose_data: false,
            sentinel: false,
            etcd: false,
        };
        while let Some(argument) = parser.next()? {
            match argument {
                Long("url") => {
                    let urls = parser.value()?.into_string().unwrap_or_default();
                    if urls.trim().is_empty() {
                        return Err("--url is empty, or not UTF-8".into());
                    }
                    let urls = urls.split_whitespace().map(str::to_owned);
                    options.urls.extend(urls);
                }
                Long("seconds") => options.seconds = number("--seconds", &mut parser, 1..=86_400)?,
                Long("processes") => {
                    options.processes = number("--processes", &mut parser, 2..=64)?;
                }
                Long("seed") => options.seed = number("--seed", &mut parser, 0..=u64::MAX)?,
                Long("patience") => {
                    let seconds = number("--patience", &mut parser, 1..=3600)?;
                    options.patience = Duration::from_secs(seconds);
                }
                Long("linger") => options.linger = true,
                Long("broken") => options.broken = Some(parser.value()?.string()?.parse()?),
                Long("schedule") => options.only_schedule = true,
                Long("client") => options.client = parser.value()?.string()?.parse()?,
                Long("restarts") => options.restarts = true,
                Long("lose-data") => options.lose_data = true,
                Long("sentinel") => options.sentinel = true,
                Long("etcd") => options.etcd = true,
                Short('h') | Long("help") => return Ok(None),
                Value(_) => return Err(NO_OPTION.into()),
                other => return Err(other.unexpected().into()),
            }
        }
        let modes = [options.restarts, options.lose_data, options.sentinel];
        let modes = modes.into_iter().filter(|is_set| *is_set).count();
        let needs_own_servers = modes > 0 || options.client != Client::Redis;
        if needs_own_servers && !options.urls.is_empty() {
            return Err(
                "--client, --restarts, --lose-data and --sentinel cannot be used with --url: \
                        they are for servers that the nemesis starts"
                    .into(),
            );
        }
        if options.etcd && (needs_own_servers || !options.urls.is_empty()) {
            return Err("--etcd cannot be used with --url, or with the options for Redis".into());
        }
        if modes > 1 {
            return Err("use only one of --restarts, --lose-data and --sentinel".into());
        }
        if options.broken == Some(Broken::Pause) && !options.restarts {
            return Err("--broken pause needs --restarts".into());
        }
        Ok(Some(options))
    }

    /// The recovery pause of the clients, if it is not the default.
    pub(super) fn recovery_pause(&self) -> Option<Duration> {
        if self.lose_data || self.broken == Some(Broken::Pause) {
            return Some(Duration::ZERO);
        }
        self.restarts.then_some(QUIET_TTL)
    }

    /// Whether the server is paused and disturbed during the storms.
    pub(super) const fn has_server_faults(&self) -> bool {
        self.urls.is_empty() && !self.sentinel && !self.etcd
    }
}

/// The options as arguments, without the text of the URLs.
impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "--seconds {} --processes {} --seed {}",
            self.seconds, self.processes, self.seed
        )?;
        if self.restarts {
            f.write_str(" --restarts")?;
        }
        if self.lose_data {
            f.write_str(" --lose-data")?;
        }
        if self.sentinel {
            f.write_str(" --sentinel")?;
        }
        if self.etcd {
            f.write_str(" --etcd")?;
        }
        match self.client {
            Client::Redis => {}
            Client::Fred => f.write_str(" --client fred")?,
            Client::Both => f.write_str(" --client both")?,
        }
        if self.linger {
            f.write_str(" --linger")?;
        }
        if let Some(broken) = self.broken {
            write!(f, " --broken {broken}")?;
        }
        if self.patience != DEFAULT_PATIENCE {
            write!(f, " --patience {}", self.patience.as_secs())?;
        }
        f.write_str(&" --url URL".repeat(self.urls.len()))
    }
}

/// The client library for the Redis servers that the nemesis starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    Redis,
    Fred,
    /// Two clients use redis-rs, the next two use fred, and so on. So both are used in both kinds
    /// of runtime.
    Both,
}

impl Client {
    /// The beginning of a URL that chooses the library for the client with this number.
    pub(super) const fn scheme_prefix(self, number: usize) -> &'static str {
        match self {
            Self::Redis => "",
            Self::Both if (number / 2).is_multiple_of(2) => "",
            Self::Fred | Self::Both => "fred+",
        }
    }
}

impl FromStr for Client {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "redis" => Ok(Self::Redis),
            "fred" | "both" if !cfg!(feature = "fred") => Err(format!(
                "--client {text}: this was built without the feature fred"
            )),
            "fred" => Ok(Self::Fred),
            "both" => Ok(Self::Both),
            _ => Err(format!("--client {text:?}: use redis, fred or both")),
        }
    }
}
