//! The backend type, with its settings and capabilities.

mod batches;
mod details;
mod diagnosis;
mod facts;
mod operations;
mod queue;
mod reads;
mod renewals;
mod reporters;
mod requests;
mod traits;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::time::Duration;

use lock_core::backend::kit::{PerRuntime, RecoveryPause, boxed};
use lock_core::backend::{BackendError, LockKey, Moment};

use crate::locks::keys;
use crate::locks::native::Native;
use crate::locks::replicas::Replicas;
use crate::scripts;
use crate::scripts::arguments::milliseconds;
use crate::topology::Deployment;
use crate::topology::connection::Attempting;
use crate::topology::marker::Recovery;
use crate::wakeups::RedisWakeups;
use batches::Batches;
use reads::Reads;
use reporters::Reporters;

/// How long a fencing counter outlives its lock by default.
const COUNTER_LIFETIME: Duration = Duration::from_mins(15);

/// The maximum counter lifetime, 100 years. Servers reject an expiry that overflows their clock.
const MAX_COUNTER_LIFETIME: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// A lock backend on Redis or Valkey. Clones share their connections.
#[derive(Clone)]
pub struct Backend {
    deployment: Arc<Deployment>,
    /// `None` if waiters are not woken.
    wakeups: Option<Arc<RedisWakeups>>,
    /// Whether releases publish a message.
    publishes_wakeups: bool,
    survives_restart: bool,
    /// Whether a server that may evict locks gets attempts.
    allows_eviction: bool,
    /// Whether a lock was granted. Helper keys do not count, because any server grants them.
    has_granted: Arc<AtomicBool>,
    recovery: Recovery,
    reporters: Arc<PerRuntime<Reporters>>,
    /// Set if native commands are used instead of scripts.
    native: Option<Arc<Native>>,
    /// Set if replicas must acknowledge a grant before it counts.
    replicas: Option<Arc<Replicas>>,
    /// Whether the user has all permissions that the scripts need. The first attempt checks this.
    acl_checked: Arc<AtomicBool>,
    /// How long a fencing counter outlives its lock. `None` if counters never expire, because
    /// tokens are generated without the server's clock.
    counter_lifetime: Option<Duration>,
    /// Set if the server rejects the commands of the wait queue.
    is_unordered: Arc<AtomicBool>,
    /// Which locks can share a request: see the constants in `renewals`. The value increases when
    /// the server rejects a shared request.
    grouping: Arc<AtomicU8>,
    batches: Arc<Batches>,
    reads: Arc<Reads>,
    created: Moment,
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
    pub fn managed(deployment: Deployment, max_subscriptions: usize) -> Self {
        let deployment = Arc::new(deployment);
        let wakeups = deployment
            .has_messages()
            .then(|| RedisWakeups::new(&deployment, max_subscriptions));
        Self {
            wakeups,
            ..Self::new(deployment)
        }
    }

    fn new(deployment: Arc<Deployment>) -> Self {
        Self {
            allows_eviction: deployment.settings().allow_eviction,
            has_granted: Arc::default(),
            recovery: Recovery::new(deployment.settings().recovery_pause.unwrap_or_default()),
            reporters: Arc::default(),
            deployment,
            wakeups: None,
            publishes_wakeups: true,
            survives_restart: false,
            native: None,
            replicas: None,
            acl_checked: Arc::default(),
            counter_lifetime: Some(COUNTER_LIFETIME),
            is_unordered: Arc::default(),
            grouping: Arc::default(),
            batches: Arc::new(Batches::new()),
            reads: Arc::new(Reads::new(scripts::MAX_TOGETHER)),
            created: Moment::now(),
        }
    }

    /// Makes each grant wait until `min` replicas have acknowledged it.
    pub(crate) fn with_replicas(mut self, min: u16) -> Self {
        if min > 0 {
            self.replicas = Some(Arc::new(Replicas::new(min, self.deployment.separate())));
        }
        self
    }

    /// Sends native commands instead of scripts.
    pub(crate) fn with_native_commands(mut self) -> Self {
        self.native = Some(Arc::new(Native::new(Arc::clone(&self.deployment))));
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
        self.publishes_wakeups = false;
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
        if self.counter_lifetime.is_some() {
            self.counter_lifetime = Some(lifetime);
        }
        self
    }

    /// Generates fencing tokens without the server's clock. The counters that store each lock's
    /// last token then never expire.
    #[must_use]
    pub const fn without_server_clock(mut self) -> Self {
        self.counter_lifetime = None;
        self
    }

    /// Connects immediately, to check that connecting works and that no server may evict locks.
    pub(crate) async fn connect(&self) -> Result<(), BackendError> {
        self.deployment.connect().await?;
        let attempting = Attempting {
            key: None,
            recovery: None,
            marker_slot: None,
            former_slot: None,
            is_resent: false,
            allows_eviction: self.allows_eviction,
            is_native: self.is_native(),
        };
        boxed(self.deployment.inspect(attempting)).await
    }

    pub(crate) const fn is_native(&self) -> bool {
        self.native.is_some()
    }

    /// Returns a backend for each server that stores locks.
    pub(crate) async fn servers(&self) -> Result<Vec<Self>, BackendError> {
        if !self.is_cluster() {
            return Ok(vec![self.clone()]);
        }
        let nodes = self.deployment.nodes().await?.into_iter();
        Ok(nodes.map(Arc::new).map(Self::new).collect())
    }

    /// The IP address and port of the open connection, if they identify its server.
    pub(crate) fn peer(&self) -> Option<String> {
        self.deployment.peer().map(|peer| peer.to_string())
    }

    fn is_cluster(&self) -> bool {
        self.deployment.is_cluster()
    }
}

/// Names and permissions.
impl Backend {
    /// The key of the fencing counter of `key`.
    pub(crate) fn fence(&self, key: &LockKey) -> Result<String, BackendError> {
        self.check_key(key)?;
        keys::fence(key)
    }

    /// The channel of `key`, and the command that publishes a wake-up. The command is empty if
    /// wake-ups are disabled.
    pub(crate) fn wake(&self, key: &LockKey) -> Result<(String, &'static str), BackendError> {
        self.check_key(key)?;
        Ok((keys::wake(key)?, self.publish()))
    }

    /// The command that publishes a wake-up, or an empty string if wake-ups are disabled.
    fn publish(&self) -> &'static str {
        match (self.publishes_wakeups, self.is_cluster()) {
            (false, _) => "",
            (true, true) => scripts::SPUBLISH,
            (true, false) => scripts::PUBLISH,
        }
    }

    /// Whether the scripts use the server's clock, which shared locks and the wait queue need.
    const fn has_clock(&self) -> bool {
        self.native.is_none() && self.counter_lifetime.is_some()
    }

    /// Whether the server has a wait queue for each lock.
    const fn is_ordered(&self) -> bool {
        self.has_clock() && self.publishes_wakeups && self.wakeups.is_some()
    }

    fn check_key(&self, key: &LockKey) -> Result<(), BackendError> {
        if self.is_cluster() {
            keys::check_cluster_key(key)
        } else {
            Ok(())
        }
    }

    /// How long the scripts keep the fencing counter of a lock with this ttl, in milliseconds.
    /// Empty if the counter never expires.
    pub(crate) fn counter_ttl(&self, ttl: Duration) -> String {
        let lifetime = self.counter_lifetime.map(|after| {
            let after = after.min(MAX_COUNTER_LIFETIME);
            milliseconds(ttl.saturating_add(after))
        });
        lifetime.unwrap_or_default()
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
