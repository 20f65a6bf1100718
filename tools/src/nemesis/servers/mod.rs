//! The servers of a run. Only those that the nemesis has started get faults of their own.

mod etcd;
mod sentinel;

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fencelock::backend::kit::RecoveryPause;
use lock_testkit::History;
use lock_testkit::nemesis::{self, Done, Processes, Schedule};
use lock_testkit::proxy::Proxy;
use lock_testkit::server::RedisServer;

use super::options::{Client, Options};
use super::plan::QUIET_TTL;
use crate::Result;
use etcd::Members;
use sentinel::Sentinels;

/// The longest time that Redis keeps a wait queue after the last attempt of a waiter.
const LONGEST_QUEUE: Duration = Duration::from_secs(3);

pub(super) enum Servers {
    /// The URLs of servers that belong to somebody else.
    Given(Vec<String>),
    Redis {
        server: Arc<Mutex<RedisServer>>,
        /// It knows the protocol, so it can lose single replies and wake-ups.
        proxy: Proxy,
        client: Client,
        /// The end of each URL.
        query: String,
    },
    Sentinel(Sentinels),
    Etcd(Members),
}

impl Servers {
    pub(super) async fn start(options: &Options) -> Self {
        if !options.urls.is_empty() {
            return Self::Given(options.urls.clone());
        }
        if options.etcd {
            return Self::Etcd(Members::start());
        }
        if options.sentinel {
            return Self::Sentinel(Sentinels::start(options.client));
        }
        let server = RedisServer::start();
        let query = |pause: Duration| format!("?recovery_pause={}s", pause.as_secs());
        Self::Redis {
            proxy: Proxy::start(server.port()).await,
            server: Arc::new(Mutex::new(server)),
            client: options.client,
            query: options.recovery_pause().map(query).unwrap_or_default(),
        }
    }

    /// The URLs for the client with this number.
    pub(super) fn urls(&self, number: usize) -> Vec<String> {
        match self {
            Self::Given(urls) => urls.clone(),
            Self::Redis {
                proxy,
                client,
                query,
                ..
            } => {
                let scheme = client.scheme_prefix(number);
                vec![format!("{scheme}{}{query}", proxy.url())]
            }
            Self::Sentinel(sentinels) => sentinels.urls(number),
            Self::Etcd(members) => members.urls(number),
        }
    }

    /// Injects the faults of `schedule` that these servers may get, and those of the processes.
    pub(super) async fn unleash(
        &self,
        schedule: &Schedule,
        processes: &mut Processes,
    ) -> io::Result<Vec<Done>> {
        match self {
            Self::Redis { server, proxy, .. } => {
                nemesis::unleash(schedule, processes, proxy, server).await
            }
            _ => nemesis::unleash_on_processes(schedule, processes).await,
        }
    }

    /// Runs a blocking action on the single Redis that the nemesis has started, if there is one.
    pub(super) async fn with_redis(&self, act: fn(&mut RedisServer)) -> Result<()> {
        let Self::Redis { server, .. } = self else {
            return Ok(());
        };
        let server = Arc::clone(server);
        let act = move || act(&mut server.lock().unwrap_or_else(PoisonError::into_inner));
        Ok(tokio::task::spawn_blocking(act).await?)
    }

    /// Disturbs the members of etcd for `time`. Returns the kinds of the faults, and the flaws.
    pub(super) async fn disturb_members(
        &self,
        seed: u64,
        time: Duration,
    ) -> Result<(Vec<&'static str>, Vec<String>)> {
        match self {
            Self::Etcd(members) => members.disturb(seed, time).await,
            _ => Ok(Default::default()),
        }
    }

    /// Changes the primary, if these servers have sentinels. Records the holds in `history`.
    pub(super) async fn fail_over(&self, prefix: &str, history: &History) -> Result<()> {
        match self {
            Self::Sentinel(sentinels) => sentinels.fail_over(prefix, history).await,
            _ => Ok(()),
        }
    }

    /// Describes the keys that last too long after the processes have ended, helper entries
    /// included. The nemesis looks only into its own server.
    pub(super) fn lasting_keys(&self) -> Vec<String> {
        let Self::Redis { server, .. } = self else {
            return Vec::new();
        };
        let server = server.lock().unwrap_or_else(PoisonError::into_inner);
        let keys = server.cli(&["KEYS", "*"]);
        let keys = keys.array().iter().map(|key| key.text());
        keys.filter(|key| !key.ends_with(":fence"))
            .filter_map(|key| {
                let left = server.cli(&["PTTL", &key]).integer();
                let longest = if key.ends_with(":queue") {
                    LONGEST_QUEUE
                } else if key.ends_with(":recovery") {
                    RecoveryPause::MARKER_LIFETIME
                } else {
                    QUIET_TTL
                };
                let longest = i64::try_from(longest.as_millis()).unwrap_or(i64::MAX);
                // -2: the key has expired since.
                let ends = left == -2 || (0..=longest).contains(&left);
                (!ends).then(|| format!("the entry {key:?} was left for {left} ms"))
            })
            .collect()
    }
}
