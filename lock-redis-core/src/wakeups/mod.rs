//! The waiters of a backend, and how a message wakes them.

mod parking;
mod registry;
mod subscriptions;

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::kit::{PerRuntime, Quoted, boxed, lock};
use lock_core::backend::{AcquireRequest, BackendError, Deadline, LockKey, Moment, Wakeup};

pub(crate) use self::parking::Parking;
use self::registry::{Channels, LeftWaiters, Registration, Turn, WakeupRegistry};
use crate::connect::endpoint::Address;
use crate::locks::keys;
use crate::topology::{Deployment, MAX_REDIRECTIONS};

/// How many waiters are remembered after they have left their queues.
const MAX_LEFT: usize = 100;

/// Wakes waiters when a release publishes a message. Each tokio runtime has a registry and a
/// connection of its own, in a cluster for each node.
pub(crate) struct RedisWakeups {
    registries: Arc<Registries>,
    /// The only strong reference. It holds clones of the backend, so it cannot be owned by the
    /// registries, which waiters keep alive.
    left: Arc<LeftWaiters>,
    /// The number of subscriptions across all runtimes.
    subscriptions: Arc<AtomicUsize>,
    max_subscriptions: usize,
    /// For [`client_name`](Self::client_name).
    seed: RandomState,
    /// How many waiters had a place in a queue.
    waiters: AtomicU64,
}

struct Registries {
    deployment: Arc<Deployment>,
    nodes: PerRuntime<Mutex<Nodes>>,
    left: Weak<LeftWaiters>,
}

type Nodes = HashMap<Option<Address>, Arc<WakeupRegistry>>;

impl Registries {
    /// The current runtime's registry for the server that has `channel`.
    async fn current(&self, channel: &str) -> Result<Arc<WakeupRegistry>, BackendError> {
        let node = self.deployment.node_of(channel).await?;
        let nodes = self.nodes.get(Mutex::default)?;
        let mut nodes = lock(&nodes);
        if let Some(registry) = nodes.get(&node) {
            return Ok(Arc::clone(registry));
        }
        // Nodes may leave the cluster permanently.
        nodes.retain(|_, registry| Arc::strong_count(registry) > 1 || registry.has_task());
        let registry = WakeupRegistry::new(&self.deployment, node.clone(), &self.left);
        nodes.insert(node, Arc::clone(&registry));
        Ok(registry)
    }

    /// Returns when the subscriptions to `channels`, which are in one slot, are active.
    async fn subscribe(
        &self,
        channels: &Channels,
        number: Option<u64>,
    ) -> Result<Registration, BackendError> {
        let mut redirections = 0..MAX_REDIRECTIONS;
        loop {
            let registry = self.current(&channels.all).await?;
            let registration = Registration::new(&registry, channels, number);
            let result = registration.confirm().await.map(|()| registration);
            // A node that rejects the channel because its slot has moved reports the new node.
            if result.is_ok()
                || redirections.next().is_none()
                || Arc::ptr_eq(&self.current(&channels.all).await?, &registry)
            {
                return result;
            }
        }
    }
}

impl RedisWakeups {
    pub(crate) fn new(deployment: &Arc<Deployment>, max_subscriptions: usize) -> Arc<Self> {
        let left: Arc<LeftWaiters> = Arc::default();
        Arc::new(Self {
            registries: Arc::new(Registries {
                deployment: deployment.for_subscriptions(),
                nodes: PerRuntime::default(),
                left: Arc::downgrade(&left),
            }),
            left,
            subscriptions: Arc::default(),
            max_subscriptions,
            seed: RandomState::new(),
            waiters: AtomicU64::new(0),
        })
    }

    /// The name of this backend in wait queues and in its channels. A forked process gets a
    /// different name than its parent, because both continue from the same waiter number.
    fn client_name(&self) -> String {
        format!("{:016x}", self.seed.hash_one(std::process::id()))
    }

    /// The name of a new waiter in a queue: see `lua/queue.lua`.
    pub(crate) fn new_waiter(&self, limit: &str) -> String {
        let number = self.waiters.fetch_add(1, Ordering::Relaxed);
        format!("{limit}:{}.{number}", self.client_name())
    }

    /// Remembers a `waiter` that leaves its queue. If it is woken later, `leave_again` is called.
    pub(crate) fn remember_left(&self, waiter: &str, leave_again: impl FnOnce() + Send + 'static) {
        if let Some(number) = number(waiter) {
            let mut left = lock(&self.left);
            left.push_front((number, Box::new(leave_again)));
            left.truncate(MAX_LEFT);
        }
    }

    /// Whether this backend has ever had a place in a queue.
    pub(crate) fn has_waited(&self) -> bool {
        self.waiters.load(Ordering::Relaxed) > 0
    }

    /// `None` if this attempt of `waiter` must not be parked.
    pub(crate) async fn prepare_parking(
        &self,
        request: &AcquireRequest<'_>,
        waiter: &str,
    ) -> Option<Parking> {
        let time = request
            .park_for
            .filter(|time| time.as_millis() > 0 && request.at_most == 1)?;
        let channels = self.channels(request.key, true).ok()?;
        let registry = boxed(self.registries.current(&channels.all)).await.ok()?;
        let nonce = self.seed.hash_one(request.owner);
        let turn = Turn {
            number: number(waiter),
            nonce: Some(nonce),
            ..Turn::default()
        };
        let subscription = registry.waiters.subscribe(channels.iter(), turn);
        Some(Parking {
            time,
            nonce,
            subscription,
        })
    }

    /// Whether this runtime is subscribed to the messages for waiters in the queue of `key`.
    pub(crate) fn is_listening(&self, key: &LockKey) -> bool {
        if !self.has_waited() {
            return false;
        }
        self.channels(key, true)
            .is_ok_and(|channels| self.each_has(&channels, WakeupRegistry::is_active))
    }

    /// Whether `condition` is true for each channel and a registry of this runtime.
    fn each_has(
        &self,
        channels: &Channels,
        condition: impl Fn(&WakeupRegistry, &str) -> bool,
    ) -> bool {
        let Ok(nodes) = self.registries.nodes.get(Mutex::default) else {
            return false;
        };
        let nodes = lock(&nodes);
        let mut channels = channels.iter();
        channels.all(|channel| nodes.values().any(|node| condition(node, channel)))
    }

    fn channels(&self, key: &LockKey, is_queued: bool) -> Result<Channels, BackendError> {
        let all = keys::wake(key)?;
        let one = is_queued.then(|| [&*all, ":", &self.client_name()].concat());
        Ok(Channels { all, one })
    }

    /// Subscribes to the wake-ups of `key`, and to those for `waiter`, which is its name in the
    /// queue.
    pub(crate) async fn subscribe(
        &self,
        key: &LockKey,
        waiter: Option<&str>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        if self.registries.deployment.is_cluster() {
            keys::check_cluster_key(key)?;
        }
        let number = waiter.and_then(number);
        let channels = self.channels(key, number.is_some())?;
        let permit = match Permit::new(&self.subscriptions, self.max_subscriptions) {
            Ok(permit) => Some(permit),
            // This waiter needs no additional subscription. The server sees the subscription of the
            // others, so it would wait for this waiter after each wake-up.
            Err(_) if number.is_some() && self.each_has(&channels, WakeupRegistry::is_used) => None,
            Err(error) => return Err(error),
        };
        Ok(Box::new(Waiter {
            registration: boxed(self.registries.subscribe(&channels, number)).await?,
            registries: Arc::clone(&self.registries),
            resumes: None,
            _permit: permit,
        }))
    }
}

impl fmt::Debug for RedisWakeups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisWakeups({})", self.registries.deployment)
    }
}

/// The number in the name of a waiter.
fn number(waiter: &str) -> Option<u64> {
    waiter.rsplit_once('.')?.1.parse().ok()
}

/// A permit for one of the backend's limited number of subscriptions.
struct Permit(Arc<AtomicUsize>);

impl Permit {
    fn new(count: &Arc<AtomicUsize>, max: usize) -> Result<Self, BackendError> {
        let permit = Self(Arc::clone(count));
        if count.fetch_add(1, Ordering::Relaxed) >= max {
            return Err(BackendError::transient(format!(
                "this backend has reached its limit of {max} subscriptions"
            )));
        }
        Ok(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// One waiter.
struct Waiter {
    registration: Registration,
    registries: Arc<Registries>,
    /// The time at which `notified` returns, if a wake-up had a delay.
    resumes: Option<Deadline>,
    /// `None` for a waiter beyond the limit that shares the subscription of others.
    _permit: Option<Permit>,
}

#[async_trait]
impl Wakeup for Waiter {
    async fn notified(&mut self) {
        // The slot may have moved to another node. Another task can take over a subscription, also
        // one on another runtime: the runtime that subscribed may have ended, or is not polled.
        // Messages may be lost meanwhile, so a new subscription counts as a wake-up.
        let Registration {
            registry,
            channels,
            subscription,
        } = &self.registration;
        let turn = subscription.data();
        if let Ok(current) = self.registries.current(&channels.all).await
            && !Arc::ptr_eq(&current, registry)
            && let Ok(moved) = boxed(self.registries.subscribe(channels, turn.number)).await
        {
            self.registration = moved;
            return;
        }
        // The deadline is stored, in case the caller drops this future during the delay.
        if self.resumes.is_none() {
            subscription.woken().await;
            let delay = Duration::from_millis(turn.delay.swap(0, Ordering::Relaxed));
            self.resumes = Some(Moment::now().after(delay));
        }
        let left = self
            .resumes
            .as_ref()
            .map(|resumes| resumes.left(&Moment::now()));
        if let Some(left) = left.filter(|left| !left.is_zero()) {
            tokio::time::sleep(left).await;
        }
        self.resumes = None;
    }
}

impl fmt::Debug for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Waiter({})", Quoted(&self.registration.channels.all))
    }
}
