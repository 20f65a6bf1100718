//! The waiters of one runtime at one server, and what a message means for them.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use lock_core::backend::BackendError;
use lock_core::backend::kit::{Subscribers, Subscription, boxed, lock};
use tokio::sync::mpsc::UnboundedSender;

use super::subscriptions::{self, Subscribe};
use crate::connect::endpoint::Address;
use crate::topology::Deployment;

/// How many wake-ups are kept for waiters that are not registered yet.
const MAX_EARLY: usize = 100;

/// The last waiters that have left their queues: each one's number, and a callback that makes it
/// leave again.
pub(super) type LeftWaiters = Mutex<VecDeque<(u64, Box<dyn FnOnce() + Send>)>>;

/// The waiters of one runtime at one server. Waiters of one channel share a subscription.
pub(super) struct WakeupRegistry {
    pub(super) deployment: Arc<Deployment>,
    /// The node of a cluster.
    pub(super) node: Option<Address>,
    /// By channel. A waiter is added only under the mutex of `state`.
    pub(super) waiters: Subscribers<Turn>,
    state: Mutex<State>,
    left: Weak<LeftWaiters>,
}

#[derive(Default)]
struct State {
    /// The channels with an active subscription. Some have no waiters, and are kept because another
    /// wait for the same lock often follows.
    active: HashSet<String>,
    /// The last wake-ups for waiters that are not registered yet, because the reply to their
    /// attempt arrived after the wake-up.
    early: VecDeque<u64>,
    /// The sender of commands to the task that owns the connection.
    task: Option<UnboundedSender<Subscribe>>,
}

/// The channels of a lock that a waiter listens to.
#[derive(Clone)]
pub(super) struct Channels {
    /// Its messages wake all waiters.
    pub(super) all: String,
    /// Each of its messages addresses one waiter of this backend.
    pub(super) one: Option<String>,
}

impl Channels {
    pub(super) fn iter(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.all).chain(&self.one)
    }
}

/// What a waiter's wake-ups say about its turn.
#[derive(Default)]
pub(super) struct Turn {
    /// The number of a waiter that is in the lock's queue.
    pub(super) number: Option<u64>,
    /// How many milliseconds the waiter lets others try first after its next wake-up.
    pub(super) delay: AtomicU64,
    /// The nonce of an attempt that may be parked, and the first token of its grant.
    pub(super) nonce: Option<u64>,
    pub(super) granted: OnceLock<u64>,
}

impl WakeupRegistry {
    pub(super) fn new(
        deployment: &Arc<Deployment>,
        node: Option<Address>,
        left: &Weak<LeftWaiters>,
    ) -> Arc<Self> {
        Arc::new(Self {
            deployment: Arc::clone(deployment),
            node,
            waiters: Subscribers::default(),
            state: Mutex::default(),
            left: Weak::clone(left),
        })
    }

    pub(super) fn has_task(&self) -> bool {
        self.state().task.is_some()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Wakes the waiters of `channel` that this message is for: see `lua/queue.lua`.
    pub(super) fn wake(&self, channel: &str, message: &str) {
        let Some((number, delay)) = message.split_once(' ') else {
            // A `window` message is only for waiters outside the queue: those in the queue wait for
            // their turn.
            let is_meant = |turn: &Turn| message != "window" || turn.number.is_none();
            self.waiters.wake_if(channel, is_meant);
            return;
        };
        let (Ok(number), Ok(delay)) = (number.parse(), delay.parse()) else {
            self.wake_for_parking(channel, number, delay);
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
        // The waiter may have left, and a late copy of an attempt may have put it back.
        let left = self.left.upgrade().and_then(|left| {
            let mut left = lock(&left);
            let index = left.iter().position(|(gone, _)| *gone == number)?;
            left.remove(index)
        });
        if let Some((_, leave_again)) = left {
            leave_again();
        }
    }

    /// Handles the messages of `lua/parked.lua`. A `ping` only asks whether there is a subscriber.
    fn wake_for_parking(&self, channel: &str, number: &str, message: &str) -> Option<bool> {
        if message == "next" {
            let called = (Some(number.parse().ok()?), None);
            return Some(
                self.waiters
                    .wake_if(channel, |turn| (turn.number, turn.nonce) == called),
            );
        }
        let (nonce, token) = message.strip_prefix("granted ")?.split_once(' ')?;
        let (nonce, token) = (nonce.parse().ok()?, token.parse().ok()?);
        let is_meant = |turn: &Turn| turn.nonce == Some(nonce) && turn.granted.set(token).is_ok();
        Some(self.waiters.wake_if(channel, is_meant))
    }

    /// Records that the subscription to `channel` is active.
    pub(super) fn activate(&self, channel: String) {
        self.state().active.insert(channel);
    }

    pub(super) fn is_active(&self, channel: &str) -> bool {
        self.state().active.contains(channel)
    }

    /// Forgets all subscriptions, and returns them.
    pub(super) fn take_active(&self) -> HashSet<String> {
        std::mem::take(&mut self.state().active)
    }

    /// Forgets those of `channels` that have no waiters, and returns them.
    pub(super) fn take_unused(&self, channels: &HashSet<String>) -> Vec<String> {
        let mut state = self.state();
        let is_unused =
            |channel: &String| channels.contains(channel) && !self.waiters.contains(channel);
        state.active.extract_if(is_unused).collect()
    }

    /// The subscriptions without waiters.
    pub(super) fn unused(&self) -> HashSet<String> {
        let state = self.state();
        let unused = state.active.iter();
        let unused = unused.filter(|channel| !self.waiters.contains(channel));
        unused.cloned().collect()
    }

    /// Whether there are more than `most` subscriptions without waiters. Takes constant time, but
    /// undercounts while subscriptions are pending.
    pub(super) fn has_unused(&self, most: usize) -> bool {
        let state = self.state();
        state.active.len().saturating_sub(self.waiters.len()) > most
    }

    /// Whether there is a subscription to `channel`, or will be one.
    pub(super) fn is_used(&self, channel: &str) -> bool {
        self.is_active(channel) || self.waiters.contains(channel)
    }

    /// Sends a command to the task. If there is no task, `start` creates the channel for a new one.
    pub(super) fn send_command(
        &self,
        command: Subscribe,
        start: impl FnOnce() -> UnboundedSender<Subscribe>,
    ) {
        let mut state = self.state();
        state.task.take_if(|task| task.is_closed());
        // If the task is shutting down, the command is dropped, and the caller sees that no
        // response will come.
        let _ = state.task.get_or_insert_with(start).send(command);
    }

    /// Forgets the task if there are no waiters, so that the next command starts a new one.
    pub(super) fn forget_idle_task(&self) -> bool {
        let mut state = self.state();
        let is_idle = self.waiters.is_empty();
        if is_idle {
            state.task = None;
        }
        is_idle
    }
}

/// A waiter's entry in a registry.
pub(super) struct Registration {
    pub(super) registry: Arc<WakeupRegistry>,
    pub(super) channels: Channels,
    pub(super) subscription: Subscription<Turn>,
}

impl Registration {
    pub(super) fn new(
        registry: &Arc<WakeupRegistry>,
        channels: &Channels,
        number: Option<u64>,
    ) -> Self {
        let mut state = registry.state();
        let turn = Turn {
            number,
            ..Turn::default()
        };
        let subscription = registry.waiters.subscribe(channels.iter(), turn);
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

    /// Returns when the subscriptions are active.
    pub(super) async fn confirm(&self) -> Result<(), BackendError> {
        let confirmed = self.channels.iter();
        let confirmed =
            confirmed.map(|channel| boxed(subscriptions::confirm(&self.registry, channel)));
        try_join_all(confirmed).await?;
        if self.subscription.data().number.is_none() {
            // The caller attempts to acquire the lock next, so earlier wake-ups can be discarded.
            let _ = self.subscription.woken().now_or_never();
        }
        Ok(())
    }
}
