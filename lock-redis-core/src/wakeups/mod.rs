//! The waiters of a backend, and how a message wakes them.

mod subscriptions;

use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use lock_core::backend::kit::{PerRuntime, Subscribers, Subscription};
use lock_core::{BackendError, Deadline, LockKey, Moment, Wakeup};
use tokio::sync::mpsc::UnboundedSender;

use self::subscriptions::Subscribe;
use crate::connect::endpoint::Address;
use crate::driver::Client;
use crate::locks::keys;
use crate::topology::{Deployment, MAX_REDIRECTIONS};

/// How many wake-ups are kept for waiters that are not here yet.
const MAX_EARLY: usize = 100;

/// How many waiters are remembered that have left their queues.
const MAX_LEFT: usize = 100;

/// Wakes waiters when a release publishes a message. Each tokio runtime has a registry and a
/// connection of its own, in a cluster for each node.
pub(crate) struct RedisWakeups<C: Client> {
    registries: Arc<Registries<C>>,
    /// The only strong reference: it has clones of the backend, and waiters keep the registries.
    left: Arc<LeftWaiters>,
    /// Of all runtimes together.
    subscriptions: Arc<AtomicUsize>,
    max_subscriptions: usize,
    /// For [`client_name`](Self::client_name).
    seed: RandomState,
    /// How many waiters had a place in a queue.
    waiters: AtomicU64,
}

struct Registries<C: Client> {
    deployment: Arc<Deployment<C>>,
    nodes: PerRuntime<Mutex<Nodes<C>>>,
    left: Weak<LeftWaiters>,
}

/// The last waiters that have left their queues: the number, and how it leaves again.
type LeftWaiters = Mutex<VecDeque<(u64, Box<dyn FnOnce() + Send>)>>;

type Nodes<C> = HashMap<Option<Address>, Arc<WakeupRegistry<C>>>;

impl<C: Client> Registries<C> {
    /// The current runtime's registry for the server that has `channel`.
    async fn current(&self, channel: &str) -> Result<Arc<WakeupRegistry<C>>, BackendError> {
        let node = self.deployment.node_of(channel).await?;
        let nodes = self.nodes.get(Mutex::default)?;
        let mut nodes = nodes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(registry) = nodes.get(&node) {
            return Ok(Arc::clone(registry));
        }
        // Nodes may leave the cluster for good.
        nodes.retain(|_, registry| {
            Arc::strong_count(registry) > 1 || registry.state().task.is_some()
        });
        let registry = Arc::new(WakeupRegistry {
            deployment: Arc::clone(&self.deployment),
            node: node.clone(),
            waiters: Subscribers::default(),
            state: Mutex::default(),
            left: Weak::clone(&self.left),
        });
        nodes.insert(node, Arc::clone(&registry));
        Ok(registry)
    }

    /// Returns when the subscriptions to `channels`, which are in one slot, are in force.
    async fn subscribe(
        &self,
        channels: &Channels,
        number: Option<u64>,
    ) -> Result<Registration<C>, BackendError> {
        let mut redirections = 0..MAX_REDIRECTIONS;
        loop {
            let registry = self.current(&channels.all).await?;
            let registration = Registration::new(&registry, channels, number);
            let result = registration.confirm().await.map(|()| registration);
            // A node that refuses the channel because its slot has moved says where it is.
            if result.is_ok()
                || redirections.next().is_none()
                || Arc::ptr_eq(&self.current(&channels.all).await?, &registry)
            {
                return result;
            }
        }
    }
}

/// The waiters of one runtime at one server. Waiters of one channel share a subscription.
pub(crate) struct WakeupRegistry<C: Client> {
    pub(crate) deployment: Arc<Deployment<C>>,
    /// The node of a cluster.
    pub(crate) node: Option<Address>,
    /// By channel. A waiter is added only under the mutex of `state`.
    pub(crate) waiters: Subscribers<Turn>,
    state: Mutex<State>,
    left: Weak<LeftWaiters>,
}

#[derive(Default)]
struct State {
    /// The channels with a subscription that is in force. Some have no waiters: another wait for
    /// the same lock often follows.
    active: HashSet<String>,
    /// The last wake-ups for waiters that are not here yet, because their attempt was answered
    /// later.
    early: VecDeque<u64>,
    /// The task that has the connection.
    task: Option<UnboundedSender<Subscribe>>,
}

/// The channels of a lock that a waiter listens to.
#[derive(Clone)]
struct Channels {
    /// Its messages wake all waiters.
    all: String,
    /// Its messages name one waiter of this backend.
    one: Option<String>,
}

impl Channels {
    fn iter(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.all).chain(&self.one)
    }
}

/// What a waiter's wake-ups say about its turn.
pub(crate) struct Turn {
    /// The number of a waiter that is in the lock's queue.
    number: Option<u64>,
    /// How many milliseconds the waiter lets others try first after its next wake-up.
    delay: AtomicU64,
}

impl<C: Client> WakeupRegistry<C> {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the waiters of `channel` that this message is for: see `lua/queue.lua`.
    pub(crate) fn wake(&self, channel: &str, message: &str) {
        let Some((number, delay)) = message.split_once(' ') else {
            // Waiters in the queue have their turn, and leave a window to the others.
            let is_meant = |turn: &Turn| message != "window" || turn.number.is_none();
            self.waiters.wake_if(channel, is_meant);
            return;
        };
        // A `ping` has no delay. It only asks whether there is a subscriber.
        let (Ok(number), Ok(delay)) = (number.parse(), delay.parse()) else {
            return;
        };
        let mut state = self.state();
        let is_meant = |turn: &Turn| {
            let is_meant = turn.number == Some(number);
            if is_meant {
                turn.delay.store(delay, Ordering::Relaxed);
            }
            is_meant
        };
        if self.waiters.wake_if(channel, is_meant) {
            return;
        }
        state.early.truncate(MAX_EARLY);
        state.early.push_front(number);
        drop(state);
        // Perhaps it has left, and a late copy of an attempt has put it back.
        let left = self.left.upgrade().and_then(|left| {
            let mut left = left.lock().unwrap_or_else(PoisonError::into_inner);
            let index = left.iter().position(|(gone, _)| *gone == number)?;
            left.remove(index)
        });
        if let Some((_, leave_again)) = left {
            leave_again();
        }
    }

    /// Records that the subscription to `channel` is in force.
    pub(crate) fn activate(&self, channel: String) {
        self.state().active.insert(channel);
    }

    pub(crate) fn is_active(&self, channel: &str) -> bool {
        self.state().active.contains(channel)
    }

    /// Forgets all subscriptions, and returns them.
    pub(crate) fn take_active(&self) -> HashSet<String> {
        std::mem::take(&mut self.state().active)
    }

    /// Forgets those of `channels` that have no waiters, and returns them.
    pub(crate) fn take_unused(&self, channels: &HashSet<String>) -> Vec<String> {
        let mut state = self.state();
        let is_unused =
            |channel: &String| channels.contains(channel) && !self.waiters.contains(channel);
        state.active.extract_if(is_unused).collect()
    }

    /// The subscriptions without waiters.
    pub(crate) fn unused(&self) -> HashSet<String> {
        let state = self.state();
        let unused = state.active.iter();
        let unused = unused.filter(|channel| !self.waiters.contains(channel));
        unused.cloned().collect()
    }

    /// Whether there are more than `most` subscriptions without waiters. Costs the same for any
    /// number of waiters, but counts too few while subscriptions are being made.
    pub(crate) fn has_unused(&self, most: usize) -> bool {
        let state = self.state();
        state.active.len().saturating_sub(self.waiters.len()) > most
    }

    /// Whether there is a subscription to `channel`, or will be one.
    fn is_used(&self, channel: &str) -> bool {
        self.is_active(channel) || self.waiters.contains(channel)
    }

    /// Sends a command to the task. `start` makes the channel of a new task if there is none.
    pub(crate) fn send_command(
        &self,
        command: Subscribe,
        start: impl FnOnce() -> UnboundedSender<Subscribe>,
    ) {
        let mut state = self.state();
        state.task.take_if(|task| task.is_closed());
        // If the task is ending, the command is dropped, and the caller sees that its answer will
        // not come.
        let _ = state.task.get_or_insert_with(start).send(command);
    }

    /// Forgets the task if there are no waiters, so that the next command starts a new one.
    pub(crate) fn forget_idle_task(&self) -> bool {
        let mut state = self.state();
        let is_idle = self.waiters.is_empty();
        if is_idle {
            state.task = None;
        }
        is_idle
    }
}

impl<C: Client> RedisWakeups<C> {
    pub(crate) fn new(deployment: &Arc<Deployment<C>>, max_subscriptions: usize) -> Arc<Self> {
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

    /// Names this backend in the queues of the locks, and its channels. A forked process gets
    /// another name than its parent, because both count their waiters from the same number.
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
            let mut left = self.left.lock().unwrap_or_else(PoisonError::into_inner);
            left.push_front((number, Box::new(leave_again)));
            left.truncate(MAX_LEFT);
        }
    }

    /// Whether this runtime is subscribed to the messages for waiters in the queue of `key`.
    pub(crate) fn is_listening(&self, key: &LockKey) -> bool {
        if self.waiters.load(Ordering::Relaxed) == 0 {
            return false;
        }
        self.channels(key, true)
            .is_ok_and(|channels| self.each_has(&channels, WakeupRegistry::is_active))
    }

    /// Whether `condition` is true for each channel and a registry of this runtime.
    fn each_has(
        &self,
        channels: &Channels,
        condition: impl Fn(&WakeupRegistry<C>, &str) -> bool,
    ) -> bool {
        let Ok(nodes) = self.registries.nodes.get(Mutex::default) else {
            return false;
        };
        let nodes = nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let mut channels = channels.iter();
        channels.all(|channel| nodes.values().any(|node| condition(node, channel)))
    }

    fn channels(&self, key: &LockKey, is_queued: bool) -> Result<Channels, BackendError> {
        let all = keys::wake(key)?;
        let one = is_queued.then(|| [&*all, ":", &self.client_name()].concat());
        Ok(Channels { all, one })
    }

    /// Subscribes to the wake-ups of `key`, and to those for `waiter`, as the queue names it.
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
            // It needs no further subscription. The server sees the one of the others, so it would
            // wait for this waiter after each wake-up.
            Err(_) if number.is_some() && self.each_has(&channels, WakeupRegistry::is_used) => None,
            Err(error) => return Err(error),
        };
        Ok(Box::new(Waiter {
            registration: self.registries.subscribe(&channels, number).await?,
            registries: Arc::clone(&self.registries),
            resumes: None,
            _permit: permit,
        }))
    }
}

impl<C: Client> fmt::Debug for RedisWakeups<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisWakeups({})", self.registries.deployment)
    }
}

/// The number in the name of a waiter.
fn number(waiter: &str) -> Option<u64> {
    waiter.rsplit_once('.')?.1.parse().ok()
}

/// One of the subscriptions that a backend may have at once.
struct Permit(Arc<AtomicUsize>);

impl Permit {
    fn new(count: &Arc<AtomicUsize>, max: usize) -> Result<Self, BackendError> {
        let permit = Self(Arc::clone(count));
        if count.fetch_add(1, Ordering::Relaxed) >= max {
            return Err(BackendError::transient(format!(
                "there are {max} subscriptions already, which is the most that this backend may have"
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
struct Waiter<C: Client> {
    registration: Registration<C>,
    registries: Arc<Registries<C>>,
    /// When the caller of `notified` goes on, after a wake-up with a delay.
    resumes: Option<Deadline>,
    /// `None` for a waiter beyond the limit that shares the subscription of others.
    _permit: Option<Permit>,
}

#[async_trait]
impl<C: Client> Wakeup for Waiter<C> {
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
            && let Ok(moved) = self.registries.subscribe(channels, turn.number).await
        {
            self.registration = moved;
            return;
        }
        // Kept, in case the caller drops this future during the delay.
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

impl<C: Client> fmt::Debug for Waiter<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Waiter({:?})", self.registration.channels.all)
    }
}

/// A waiter's entry in a registry.
struct Registration<C: Client> {
    registry: Arc<WakeupRegistry<C>>,
    channels: Channels,
    subscription: Subscription<Turn>,
}

impl<C: Client> Registration<C> {
    fn new(registry: &Arc<WakeupRegistry<C>>, channels: &Channels, number: Option<u64>) -> Self {
        let mut state = registry.state();
        let delay = AtomicU64::new(0);
        let subscription = registry
            .waiters
            .subscribe(channels.iter(), Turn { number, delay });
        if let Some(index) = state.early.iter().position(|early| Some(*early) == number) {
            state.early.remove(index);
            registry
                .waiters
                .wake_if(&channels.all, |turn| turn.number == number);
        }
        drop(state);
        Self {
            registry: Arc::clone(registry),
            channels: channels.clone(),
            subscription,
        }
    }

    /// Returns when the subscriptions are in force.
    async fn confirm(&self) -> Result<(), BackendError> {
        let confirmed = self.channels.iter();
        let confirmed = confirmed.map(|channel| subscriptions::confirm(&self.registry, channel));
        try_join_all(confirmed).await?;
        if self.subscription.data().number.is_none() {
            // The caller tries to take the lock after that, so earlier wake-ups do not count.
            let _ = self.subscription.woken().now_or_never();
        }
        Ok(())
    }
}
