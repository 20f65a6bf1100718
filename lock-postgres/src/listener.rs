//! Waking waiters. A process has one connection for that, which its first wait opens.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use lock_core::backend::SharedRuntime;
use lock_core::backend::kit::{Backoff, Subscribers};
use lock_core::{BackendError, LockKey, Place, Wakeup, Wakeups};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_postgres::{AsyncMessage, Client};

use crate::error::request_failed;
use crate::server::{Messages, Server};
use crate::statement::hash;

/// How often the connection is checked while there are waiters, and how long the answer may take.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The payload of the messages for `key`. Keys with the same one wake each other, which is
/// harmless.
pub(crate) fn payload(key: &LockKey) -> String {
    format!("{:016x}", hash(key.as_str().as_bytes()))
}

/// The waiters of a backend.
#[derive(Clone)]
pub(crate) struct Listener(Arc<Waiters>);

struct Waiters {
    server: Arc<Server>,
    runtime: SharedRuntime,
    /// By payload. A subscription keeps the listener, and so the task, alive.
    subscribers: Subscribers<Listener>,
    /// The task that has the connection.
    task: Mutex<Option<JoinHandle<()>>>,
    listening: watch::Sender<Listening>,
}

/// Whether releases are heard. `None` while connecting.
type Listening = Option<Result<(), BackendError>>;

impl Listener {
    pub(crate) fn new(server: Arc<Server>, runtime: SharedRuntime) -> Self {
        Self(Arc::new(Waiters {
            server,
            runtime,
            subscribers: Subscribers::default(),
            task: Mutex::default(),
            listening: watch::Sender::new(None),
        }))
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Listener({})", self.0.server)
    }
}

#[async_trait]
impl Wakeups for Listener {
    async fn subscribe(
        &self,
        key: &LockKey,
        _: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        // Registered first, so that no release is missed from here on.
        let subscription = self.0.subscribers.subscribe([payload(key)], self.clone());
        self.0.start_task();
        let mut listening = self.0.listening.subscribe();
        match listening.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(Err(error))) => Err(error.clone()),
            _ => Ok(Box::new(subscription)),
        }
    }

    async fn leave(&self, _: &LockKey, _: &Place) -> Result<(), BackendError> {
        // The store has no queue.
        Ok(())
    }
}

impl Waiters {
    /// Starts the task if it does not run.
    fn start_task(self: &Arc<Self>) {
        let mut task = self.task();
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            let new = Task {
                waiters: Arc::downgrade(self),
                server: Arc::clone(&self.server),
                subscribers: self.subscribers.clone(),
                listening: self.listening.clone(),
                backoff: Backoff::default(),
            };
            *task = Some(self.runtime.handle().spawn(new.run()));
        }
    }

    /// Forgets the task if there are no waiters, so that the next one starts another.
    fn forget_idle_task(&self) -> bool {
        let mut task = self.task();
        let is_idle = self.subscribers.is_empty();
        if is_idle {
            *task = None;
            self.listening.send_replace(None);
        }
        is_idle
    }

    fn task(&self) -> MutexGuard<'_, Option<JoinHandle<()>>> {
        self.task.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Waiters {
    fn drop(&mut self) {
        if let Some(task) = self.task().take() {
            task.abort();
        }
    }
}

/// Keeps a connection while it works, and replaces it as long as there are waiters.
struct Task {
    waiters: Weak<Waiters>,
    server: Arc<Server>,
    subscribers: Subscribers<Listener>,
    listening: watch::Sender<Listening>,
    backoff: Backoff,
}

impl Task {
    async fn run(mut self) {
        loop {
            let failure = self.listen().await.err();
            if let Some(Ok(())) = self.listening.send_replace(failure.map(Err)) {
                self.backoff.reset();
            }
            self.subscribers.wake_all();
            let waiters = self.waiters.upgrade();
            if waiters.is_none_or(|waiters| waiters.forget_idle_task()) {
                return;
            }
            sleep(self.backoff.next_pause()).await;
        }
    }

    /// Wakes waiters over one connection, until it is closed, silent or demoted.
    async fn listen(&self) -> Result<(), BackendError> {
        let epoch = self.server.epoch();
        let (client, messages) = self.server.open().await?;
        let requests = async {
            let listen = client.batch_execute("LISTEN fencelock");
            let listen = async { Ok(listen.await.map_err(request_failed)?) };
            self.server.in_time(listen).await?;
            self.listening.send_replace(Some(Ok(())));
            // Releases before this moment were not heard.
            self.subscribers.wake_all();
            if self.until_silent_or_demoted(&client).await == Some(Demoted) {
                self.server.end_epoch(epoch);
            }
            Ok(())
        };
        tokio::select! {
            result = requests => result,
            () = self.receive(messages) => Ok(()),
            () = self.server.epoch_ended(epoch) => Ok(()),
        }
    }

    async fn receive(&self, mut messages: Messages) {
        while let Some(Ok(message)) = messages.next().await {
            if let AsyncMessage::Notification(message) = message {
                self.subscribers.wake(message.payload());
            }
        }
    }

    async fn until_silent_or_demoted(&self, client: &Client) -> Option<Demoted> {
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.subscribers.is_empty() {
                continue;
            }
            let rows = client.query_typed("SHOW transaction_read_only", &[]);
            let rows = timeout(CHECK_INTERVAL, rows).await.ok()?.ok()?;
            if rows.first()?.try_get::<_, &str>(0).ok()? == "on" {
                return Some(Demoted);
            }
        }
    }
}

/// The server refuses writes.
#[derive(PartialEq)]
struct Demoted;
