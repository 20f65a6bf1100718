//! The task that manages a runtime's subscriptions to one server, on a dedicated connection.
//!
//! Each node of a cluster has its own task, so that an unresponsive node does not delay the others.
//!
//! The first waiter starts the task, and it ends when there have been no waiters for a while. A
//! lost message delays a waiter but never blocks it: whenever messages may have been lost, waiters
//! are woken to retry.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use lock_core::backend::BackendError;
use lock_core::backend::kit::{Backoff, boxed, current_runtime};
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::sync::oneshot;
use tokio::time::{MissedTickBehavior, Sleep};

use super::registry::WakeupRegistry;
use crate::connect::endpoint::Address;
use crate::driver::{Confirmation, Event, Subscriber};
use crate::errors::failure::Failure;
use crate::topology::Deployment;

/// How often the connection is pinged. After two of these intervals without waiters it is closed.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// How many channels one command subscribes to.
const MAX_CHANNELS: usize = 256;
/// How many subscriptions are kept without waiters.
const MAX_UNUSED: usize = 1024;

/// A command to the task: a channel has a new waiter. The task responds when the subscription is
/// active.
pub(super) struct Subscribe(String, Answer);

type Answer = oneshot::Sender<Result<(), BackendError>>;

/// Returns when the subscription to `channel`, which already has a waiter, is active.
pub(super) async fn confirm(
    registry: &Arc<WakeupRegistry>,
    channel: &str,
) -> Result<(), BackendError> {
    let runtime = current_runtime()?;
    let (answer, answered) = oneshot::channel();
    let mut new_task = None;
    let subscribe = Subscribe(channel.to_owned(), answer);
    registry.send_command(subscribe, || {
        let (commands, receiver) = mpsc::unbounded_channel();
        new_task = Some(Task {
            registry: Arc::downgrade(registry),
            deployment: Arc::clone(&registry.deployment),
            node: registry.node.clone(),
            commands: receiver,
            backoff: Backoff::default(),
        });
        commands
    });
    // Spawn outside the registry's lock: a runtime that is shutting down drops the task
    // immediately, and that takes the lock.
    if let Some(task) = new_task {
        runtime.spawn(boxed(task.run()));
    }
    let deployment = &registry.deployment;
    let timeout = deployment
        .connect_timeout
        .saturating_add(deployment.probe_timeout);
    match tokio::time::timeout(timeout, answered).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(BackendError::transient(
            "the connection for subscriptions was closed",
        )),
        Err(_) => Err(BackendError::transient(
            "the server did not confirm the subscription in time",
        )),
    }
}

struct Task {
    registry: Weak<WakeupRegistry>,
    deployment: Arc<Deployment>,
    node: Option<Address>,
    commands: UnboundedReceiver<Subscribe>,
    /// The backoff for retrying a failed connection or subscription.
    backoff: Backoff,
}

/// Wakes all waiters however the task ends, including a runtime shutdown, so that they stop relying
/// on it.
impl Drop for Task {
    fn drop(&mut self) {
        self.commands.close();
        if let Some(registry) = self.registry.upgrade() {
            drop(registry.take_active());
            registry.waiters.wake_all();
        }
    }
}

impl Task {
    async fn run(mut self) {
        loop {
            let next = match self.deployment.subscriber(self.node.as_ref()).await {
                Ok((subscriber, events)) => {
                    let session = Session {
                        task: &mut self,
                        subscriber,
                        unused: HashSet::new(),
                        retry: None,
                    };
                    session.run(events).await
                }
                Err(error) => self.reject_while_disconnected(&error).await,
            };
            if next.is_break() {
                return;
            }
        }
    }

    /// Fails all commands with `error` until the next connection attempt. Then wakes the waiters,
    /// or ends the task if there are none.
    async fn reject_while_disconnected(&mut self, error: &BackendError) -> ControlFlow<()> {
        let sleep = tokio::time::sleep(self.backoff.next_pause());
        tokio::pin!(sleep);
        loop {
            tokio::select! {
                command = self.commands.recv() => match command {
                    None => return Break(()),
                    Some(Subscribe(_, answer)) => drop(answer.send(Err(error.clone()))),
                },
                () = &mut sleep => break,
            }
        }
        match self.registry.upgrade() {
            Some(registry) if !registry.forget_idle_task() => {
                // The waiters may have missed a release. A server at `maxclients` still serves
                // their open connection, and in a cluster another node may have taken over.
                registry.waiters.wake_all();
                Continue(())
            }
            _ => Break(()),
        }
    }
}

/// The state of one connection.
struct Session<'a> {
    task: &'a mut Task,
    subscriber: Box<dyn Subscriber>,
    /// The subscriptions that have had no waiters since the last tick.
    unused: HashSet<String>,
    /// Fires when failed subscriptions are due for a retry.
    retry: Option<Pin<Box<Sleep>>>,
}

/// The connection is closed or does not respond.
struct Disconnected;

impl From<Failure> for Disconnected {
    fn from(_: Failure) -> Self {
        Self
    }
}

impl Session<'_> {
    /// Runs until the connection ends (`Continue`: open another) or is not needed any more
    /// (`Break`).
    async fn run(mut self, events: BoxStream<'static, Event>) -> ControlFlow<()> {
        let registry = Weak::clone(&self.task.registry);
        // Handle messages concurrently with requests, so that a request does not delay them.
        let next = tokio::select! {
            () = wake_waiters(&registry, events) => Err(Disconnected),
            next = boxed(self.send_requests()) => next,
        };
        if let Some(registry) = registry.upgrade() {
            drop(registry.take_active());
            registry.waiters.wake_all();
        }
        match next {
            Ok(next) => next,
            Err(Disconnected) => {
                tokio::time::sleep(self.task.backoff.next_pause()).await;
                Continue(())
            }
        }
    }

    async fn send_requests(&mut self) -> Result<ControlFlow<()>, Disconnected> {
        self.subscribe_missing().await?;
        let mut ticks = tokio::time::interval(PING_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        let mut was_idle = false;
        let mut commands = Vec::new();
        loop {
            tokio::select! {
                count = self.task.commands.recv_many(&mut commands, MAX_CHANNELS) => {
                    if count == 0 {
                        return Ok(Break(()));
                    }
                    // A wait can begin and end between two ticks.
                    was_idle = false;
                    self.handle_commands(std::mem::take(&mut commands)).await?;
                }
                () = ended(&mut self.retry) => self.subscribe_missing().await?,
                _ = ticks.tick() => {
                    if self.retry.is_none() {
                        self.task.backoff.reset();
                    }
                    let Some(registry) = self.task.registry.upgrade() else {
                        return Ok(Break(()));
                    };
                    let is_idle = registry.waiters.is_empty();
                    if is_idle && was_idle && registry.forget_idle_task() {
                        return Ok(Break(()));
                    }
                    was_idle = is_idle;
                    self.unsubscribe_unused(&registry).await?;
                    self.check(&registry).await?;
                }
            }
        }
    }

    /// Checks that the server responds and, in a cluster, that it still serves the channels. Not
    /// every client library reports that a subscription has ended because its slot has moved.
    async fn check(&mut self, registry: &WakeupRegistry) -> Result<(), Disconnected> {
        // A rejection also counts as a response, unless the error suggests a broken node.
        if let Confirmation::Rejected(failure) = self.subscriber.ping().await?
            && failure.is_unknown_error()
        {
            return Err(failure.into());
        }
        if self.task.node.is_some() {
            let active: Vec<_> = registry.take_active().into_iter().collect();
            self.subscribe_all(&active).await?;
        }
        Ok(())
    }

    /// Ends the subscriptions that have had no waiters since the last tick.
    async fn unsubscribe_unused(&mut self, registry: &WakeupRegistry) -> Result<(), Disconnected> {
        let channels = registry.take_unused(&self.unused);
        self.unused = registry.unused();
        if !channels.is_empty() {
            // A rejection by the server does not matter.
            self.subscriber.unsubscribe(&channels).await?;
        }
        Ok(())
    }

    /// Subscribes to all channels that have waiters but no subscription. Wakes these waiters,
    /// because they missed any messages published meanwhile.
    async fn subscribe_missing(&mut self) -> Result<(), Disconnected> {
        self.retry = None;
        let Some(registry) = self.task.registry.upgrade() else {
            return Ok(());
        };
        let mut missing = registry.waiters.keys();
        missing.retain(|channel| !registry.is_active(channel));
        self.subscribe_all(&missing).await?;
        for channel in &missing {
            registry.waiters.wake(channel);
        }
        Ok(())
    }

    async fn subscribe_all(&mut self, channels: &[String]) -> Result<(), Disconnected> {
        for channels in channels.chunks(MAX_CHANNELS) {
            let channels = channels.iter().map(|channel| (channel.clone(), Vec::new()));
            self.subscribe(channels.collect()).await?;
        }
        Ok(())
    }

    async fn handle_commands(&mut self, commands: Vec<Subscribe>) -> Result<(), Disconnected> {
        let Some(registry) = self.task.registry.upgrade() else {
            return Ok(());
        };
        let mut wanted: HashMap<String, Vec<Answer>> = HashMap::new();
        for Subscribe(channel, answer) in commands {
            self.unused.remove(&channel);
            if registry.is_active(&channel) {
                drop(answer.send(Ok(())));
            } else {
                wanted.entry(channel).or_default().push(answer);
            }
        }
        // Waiters may have gone since the command was sent.
        wanted.retain(|channel, _| registry.waiters.contains(channel));
        if !wanted.is_empty() {
            self.subscribe(wanted).await?;
        }
        if registry.has_unused(MAX_UNUSED) {
            self.unused = registry.unused();
            self.unsubscribe_unused(&registry).await?;
        }
        Ok(())
    }

    /// Subscribes to channels, and sends the results to the waiters.
    async fn subscribe(
        &mut self,
        mut wanted: HashMap<String, Vec<Answer>>,
    ) -> Result<(), Disconnected> {
        let channels: Vec<String> = wanted.keys().cloned().collect();
        let confirmations = self.subscriber.subscribe(&channels).await?;
        for (channel, confirmation) in channels.into_iter().zip(confirmations) {
            let result = confirmation.into_result().map_err(|failure| {
                let (deployment, node) = (&self.task.deployment, self.task.node.as_ref());
                deployment.remember_redirection(&failure, node);
                let failure = failure.about(&[&channel]);
                deployment.request_failed(&failure)
            });
            if result.is_ok()
                && let Some(registry) = self.task.registry.upgrade()
            {
                registry.activate(channel.clone());
            }
            for answer in wanted.remove(&channel).into_iter().flatten() {
                drop(answer.send(result.clone()));
            }
            if result.is_err() && self.retry.is_none() {
                self.retry = Some(Box::pin(tokio::time::sleep(self.task.backoff.next_pause())));
            }
        }
        Ok(())
    }
}

/// Wakes waiters until the connection ends.
async fn wake_waiters(registry: &Weak<WakeupRegistry>, mut events: BoxStream<'static, Event>) {
    while let Some(event) = events.next().await {
        match (event, registry.upgrade()) {
            (Event::Message(channel, text), Some(registry)) => registry.wake(&channel, &text),
            (Event::Missed, Some(registry)) => registry.waiters.wake_all(),
            (_, None) => {}
        }
    }
}

async fn ended(retry: &mut Option<Pin<Box<Sleep>>>) {
    match retry {
        Some(sleep) => sleep.await,
        None => std::future::pending().await,
    }
}
