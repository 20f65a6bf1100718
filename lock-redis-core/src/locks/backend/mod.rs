//! The backend type, with its settings and capabilities.

mod batches;
mod details;
mod diagnosis;
mod facts;
mod grouping;
mod operations;
mod queue;
mod reads;
mod recovery;
mod renewals;
mod requests;
mod traits;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use lock_core::backend::kit::{RecoveryPause, Watcher};
use lock_core::backend::{BackendError, LockKey, Moment};

use crate::locks::keys;
use crate::locks::native::Native;
use crate::locks::replicas::Replicas;
use crate::scripts::arguments::milliseconds;
use crate::scripts::{self, Publish};
use crate::topology::Deployment;
use crate::topology::admission::Conditions;
use crate::topology::memory::Recovery;
use crate::wakeups::RedisWakeups;
use batches::Batches;
use grouping::LearnedGrouping;
use reads::Reads;

/// How long a fencing counter outlives its lock by default.
const COUNTER_LIFETIME: Duration = Duration::from_mins(15);

/// The maximum counter lifetime, 100 years. Servers reject an expiry that overflows their clock.
const MAX_COUNTER_LIFETIME: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// A lock backend on Redis or Valkey. Clones share their connections.
#[derive(Clone)]
pub struct Backend {
    deployment: Arc<Deployment>,

    // The settings.
    tokens: Tokens,
    publish: Publish,
    survives_restart: bool,
    /// Whether a server that may evict locks gets attempts.
    allows_eviction: bool,
    recovery: Recovery,

    // The parts that only some backends have.
    /// Wakes the waiters of this backend. Without it, they poll.
    wakeups: Option<Arc<RedisWakeups>>,
    /// Sends native commands instead of scripts.
    native: Option<Arc<Native>>,
    /// Waits until replicas have acknowledged a grant.
    replicas: Option<Arc<Replicas>>,

    // The state that clones share.
    learned: Arc<Learned>,
    grouping: Arc<LearnedGrouping>,
    batches: Arc<Batches>,
    reads: Arc<Reads>,
    watcher: Arc<Watcher>,
    created: Moment,
}

/// Where fencing tokens come from.
#[derive(Clone, Copy)]
enum Tokens {
    /// From the server's clock. Each lock's counter keeps its last token, and expires this long
    /// after the lock.
    Clock { counter_lifetime: Duration },
    /// From each lock's counter alone, which never expires. The scripts do not read the clock.
    Counter,
}

/// What the first attempts have shown. Each flag is set only once.
#[derive(Default)]
struct Learned {
    /// The user has all permissions that the scripts need.
    has_permissions: AtomicBool,
    /// The server rejects the commands of the wait queue.
    is_unordered: AtomicBool,
    /// A lock was granted. Helper keys do not count, because any server grants them.
    has_granted: AtomicBool,
}

/// Prints only the hosts and ports of the servers.
impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.deployment)
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Backend({self})")
    }
}

/// Constructors and settings.
impl Backend {
    /// Creates a backend that opens its own connections to `deployment`.
    #[must_use]
    pub fn new(deployment: Deployment) -> Self {
        let deployment = Arc::new(deployment);
        let settings = deployment.settings();
        let wakeups = || RedisWakeups::new(&deployment, settings.max_subscriptions);
        let native = || Arc::new(Native::new(Arc::clone(&deployment)));
        Self {
            tokens: Tokens::Clock {
                counter_lifetime: COUNTER_LIFETIME,
            },
            publish: if deployment.is_cluster() {
                Publish::Sharded
            } else {
                Publish::Plain
            },
            survives_restart: false,
            allows_eviction: settings.allow_eviction,
            recovery: Recovery::new(settings.recovery_pause.unwrap_or_default()),
            wakeups: deployment.has_messages().then(wakeups),
            native: settings.is_native.then(native),
            replicas: None,
            learned: Arc::default(),
            grouping: Arc::default(),
            batches: Arc::new(Batches::new()),
            reads: Arc::new(Reads::new(scripts::MAX_TOGETHER)),
            watcher: Arc::default(),
            created: Moment::now(),
            deployment,
        }
    }

    /// Makes each grant wait until `min` replicas have acknowledged it.
    pub(crate) fn with_replicas(mut self, min: u16) -> Self {
        if min > 0 {
            self.replicas = Some(Arc::new(Replicas::new(min, self.deployment.separate())));
        }
        self
    }

    pub(crate) const fn with_survives_restart(mut self, survives_restart: bool) -> Self {
        self.survives_restart = survives_restart;
        self
    }

    /// Disables wake-ups: the backend neither publishes nor subscribes.
    #[must_use]
    pub fn without_wakeups(mut self) -> Self {
        self.wakeups = None;
        self.publish = Publish::Off;
        self
    }

    /// Takes locks also on a server that may evict them.
    #[must_use]
    pub const fn allow_eviction(mut self) -> Self {
        self.allows_eviction = true;
        self
    }

    /// Sets how long a server that may have lost locks grants no new one.
    #[must_use]
    pub const fn with_recovery_pause(mut self, length: Duration) -> Self {
        self.recovery.pause = RecoveryPause::new(length);
        self
    }

    /// Sets how long a fencing counter outlives its lock.
    #[must_use]
    pub const fn with_counter_lifetime(mut self, lifetime: Duration) -> Self {
        if let Tokens::Clock { counter_lifetime } = &mut self.tokens {
            *counter_lifetime = lifetime;
        }
        self
    }

    /// Generates fencing tokens without the server's clock.
    #[must_use]
    pub const fn without_server_clock(mut self) -> Self {
        self.tokens = Tokens::Counter;
        self
    }
}

/// The servers.
impl Backend {
    /// Connects immediately, to check that connecting works and that no server may evict locks.
    pub(crate) async fn connect(&self) -> Result<(), BackendError> {
        self.deployment.connect().await?;
        let conditions = Conditions {
            key: None,
            allows_eviction: self.allows_eviction,
            marker: None,
        };
        self.deployment.inspect(conditions).await
    }

    /// Returns a backend for each server that stores locks.
    pub(crate) async fn servers(&self) -> Result<Vec<Self>, BackendError> {
        if !self.is_cluster() {
            return Ok(vec![self.clone()]);
        }
        let nodes = self.deployment.nodes().await?;
        Ok(nodes.into_iter().map(Self::new).collect())
    }

    fn is_cluster(&self) -> bool {
        self.deployment.is_cluster()
    }

    pub(crate) const fn is_native(&self) -> bool {
        self.native.is_some()
    }

    /// Whether the scripts use the server's clock, which shared locks and the wait queue need.
    const fn has_clock(&self) -> bool {
        !self.is_native() && matches!(self.tokens, Tokens::Clock { .. })
    }

    /// Whether the server has a wait queue for each lock.
    const fn is_ordered(&self) -> bool {
        self.has_clock() && self.wakeups.is_some()
    }
}

/// The keys and arguments of the scripts.
impl Backend {
    /// The key of the fencing counter of `key`.
    pub(crate) fn fence(&self, key: &LockKey) -> Result<String, BackendError> {
        self.check_key(key)?;
        keys::fence(key)
    }

    /// The channel of the wake-ups of `key`.
    pub(crate) fn channel(&self, key: &LockKey) -> Result<String, BackendError> {
        self.check_key(key)?;
        keys::wake(key)
    }

    pub(crate) const fn publish(&self) -> Publish {
        self.publish
    }

    fn check_key(&self, key: &LockKey) -> Result<(), BackendError> {
        if self.is_cluster() {
            keys::check_cluster_key(key)
        } else {
            Ok(())
        }
    }

    /// How long the scripts keep the fencing counter of a lock with this ttl, in milliseconds. They
    /// take an empty argument for a counter that never expires.
    pub(crate) fn counter_ttl(&self, ttl: Duration) -> String {
        match self.tokens {
            Tokens::Clock { counter_lifetime } => {
                milliseconds(ttl.saturating_add(counter_lifetime.min(MAX_COUNTER_LIFETIME)))
            }
            Tokens::Counter => String::new(),
        }
    }

    /// The commands that the user needs in addition to those that the scripts run.
    fn rights(&self) -> &'static [&'static str] {
        match (self.is_cluster(), self.wakeups.is_some()) {
            (false, false) => &[],
            (false, true) => &["SUBSCRIBE", "UNSUBSCRIBE", "PING"],
            (true, false) => &["ASKING"],
            (true, true) => &["ASKING", "SSUBSCRIBE", "SUNSUBSCRIBE", "PING"],
        }
    }
}
