//! Clients that the application made. They reconnect by themselves, as their reconnect policies
//! say.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use fred::clients::{Client, WithOptions};
use fred::error::Error;
use fred::interfaces::{ClientLike, EventInterface};
use fred::types::Resp3Frame;
use fred::types::config::{Options, Server};
use futures_util::future::BoxFuture;
use lock_core::Moment;
use lock_core::backend::kit::lock;
use lock_redis_core::{
    DEFAULT_PROBE_TIMEOUT, ExternalConnection, Failure, FailureKind, Reply, Silence,
    reports_demotion,
};
use tokio::runtime::Handle;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

use crate::client::options;
use crate::connection::{failure, send, to_reply};

/// How long a client may take to answer a last `PING` before it is forced to reconnect.
const PING_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a client that reports a connection can count as reconnecting. The command to reconnect
/// reaches it at once. If nothing has happened after this time, the task that sends the command is
/// on a runtime that is not polled.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The clients that are being forced to reconnect, and since when. Several backends may share a
/// client.
static RECONNECTING: LazyLock<Mutex<HashMap<String, Arc<Moment>>>> = LazyLock::new(Mutex::default);

/// Clients that are used in turn.
pub(crate) struct External {
    clients: Vec<SharedClient>,
    next: AtomicUsize,
}

struct SharedClient {
    client: WithOptions<Client>,
    link: Mutex<LinkState>,
    silence: Silence,
}

impl External {
    pub(crate) fn new(clients: &[Client]) -> Self {
        let options = Options {
            // A request that cannot be sent now must not be sent when its caller has given up.
            fail_fast: true,
            ..options(DEFAULT_PROBE_TIMEOUT)
        };
        let shared = |client: &Client| SharedClient {
            client: client.with_options(&options),
            link: Mutex::new(LinkState::new(client)),
            silence: Silence::default(),
        };
        Self {
            clients: clients.iter().map(shared).collect(),
            next: AtomicUsize::new(0),
        }
    }

    /// The next client that has a connection.
    fn next(&self) -> Result<&SharedClient, Failure> {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        let next = next.checked_rem(self.clients.len()).unwrap_or_default();
        let (later, first) = self.clients.split_at(next);
        let mut in_turn = first.iter().chain(later);
        in_turn
            .find(|client| client.is_connected())
            .ok_or_else(|| {
                Failure::new(
                    FailureKind::NotSent,
                    "the client has no connection at the moment. If it has used up its reconnect policy, initialise it again",
                )
            })
    }
}

impl ExternalConnection for External {
    fn send<'a>(&'a self, command: &'a [&'a str]) -> BoxFuture<'a, Result<Reply, Failure>> {
        Box::pin(async move {
            let runtime = Handle::try_current().map_err(|_| {
                let text = "call this inside a tokio runtime: connections need one";
                Failure::new(FailureKind::NotSent, text)
            })?;
            let shared = self.next()?;
            let pending = PendingReply(shared, Moment::now());
            let sent = Sent::new(&shared.client, command, runtime).await;
            let result = sent.map_err(|error| failure(&error)).and_then(to_reply);
            match &result {
                Err(failure) if failure.is_demoted() => shared.reconnect(false),
                Err(failure) if failure.kind() == FailureKind::NotSent => {
                    pending.forget();
                    return result;
                }
                Err(failure) if !failure.is_answer() => return result,
                Ok(reply) if !reply.is_from_script() || reports_demotion(reply) => {
                    shared.reconnect(false);
                }
                _ => {}
            }
            shared.silence.end();
            pending.forget();
            result
        })
    }
}

impl SharedClient {
    /// Whether the client would send a command now.
    fn is_connected(&self) -> bool {
        let mut link = lock(&self.link);
        link.is_up(&*self.client) && self.client.is_connected()
    }

    /// Forces the client to reconnect, unless it is reconnecting, because each command would cause
    /// one more reconnection. With `if_silent`, the client first gets a `PING`, because callers
    /// without an answer may only have been impatient.
    fn reconnect(&self, if_silent: bool) {
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        if !self.is_connected() {
            return;
        }
        let Some(reconnecting) = Reconnecting::begin(self.client.id()) else {
            return;
        };
        self.silence.end();
        let client = self.client.clone();
        runtime.spawn(async move {
            if !(if_silent && answers_ping(&client).await) {
                // Returns when the client has a connection again, or has ended.
                let _ = client.force_reconnection().await;
            }
            drop(reconnecting);
        });
    }
}

async fn answers_ping(client: &WithOptions<Client>) -> bool {
    let pong = tokio::time::timeout(PING_TIMEOUT, send(client, &["PING"]));
    matches!(pong.await, Ok(Ok(_)))
}

/// Marks a client as reconnecting until this value is dropped, also with its runtime.
struct Reconnecting {
    client: String,
    since: Arc<Moment>,
}

impl Reconnecting {
    /// `None` if another task does this already.
    fn begin(client: &str) -> Option<Self> {
        let mut all = Self::all();
        let is_recent = |since: &Arc<Moment>| since.elapsed() < RECONNECT_TIMEOUT;
        if all.get(client).is_some_and(is_recent) {
            return None;
        }
        let since = Arc::new(Moment::now());
        all.insert(client.to_owned(), Arc::clone(&since));
        Some(Self {
            client: client.to_owned(),
            since,
        })
    }

    fn all() -> MutexGuard<'static, HashMap<String, Arc<Moment>>> {
        lock(&RECONNECTING)
    }
}

impl Drop for Reconnecting {
    fn drop(&mut self) {
        let mut all = Self::all();
        // Another task may have replaced this entry.
        let is_ours = |since: &Arc<Moment>| Arc::ptr_eq(since, &self.since);
        if all.get(&self.client).is_some_and(is_ours) {
            all.remove(&self.client);
        }
    }
}

/// What a client's events say about its connection. The client calls itself connected also while it
/// waits before it reconnects, when it queues commands, and for ever after it has used up its
/// policy.
struct LinkState {
    is_up: bool,
    lost: Receiver<(Error, Option<Server>)>,
    connected: Receiver<Server>,
}

impl LinkState {
    fn new(client: &impl EventInterface) -> Self {
        Self {
            is_up: true,
            lost: client.error_rx(),
            connected: client.reconnect_rx(),
        }
    }

    fn is_up(&mut self, client: &impl EventInterface) -> bool {
        // In this order: if a loss and a connection come in between, the connection is seen later.
        match (any_event(&mut self.connected), any_event(&mut self.lost)) {
            // The client has quit, and may have been initialised again.
            (None, _) | (_, None) => *self = Self::new(client),
            // If both have happened, the connection nearly always came last.
            (Some(true), _) => self.is_up = true,
            (_, Some(true)) => self.is_up = false,
            _ => {}
        }
        self.is_up
    }
}

/// Whether there were events since the last call. `None` if there will be no more.
fn any_event<T: Clone>(events: &mut Receiver<T>) -> Option<bool> {
    let mut any = false;
    loop {
        match events.try_recv() {
            Ok(_) | Err(TryRecvError::Lagged(_)) => any = true,
            Err(TryRecvError::Empty) => return Some(any),
            Err(TryRecvError::Closed) => return None,
        }
    }
}

/// A command that was handed to a client. If its caller gives up, a task waits for it instead: fred
/// drops a command that waits for a connection after its timeout, but only if something polls it.
struct Sent {
    sent: Option<BoxFuture<'static, Result<Resp3Frame, Error>>>,
    is_polled: bool,
    runtime: Handle,
}

impl Sent {
    fn new(client: &WithOptions<Client>, command: &[&str], runtime: Handle) -> Self {
        let client = client.clone();
        let command: Vec<_> = command.iter().map(|word| (*word).to_owned()).collect();
        let sent = async move {
            let command: Vec<_> = command.iter().map(String::as_str).collect();
            send(&client, &command).await
        };
        Self {
            sent: Some(Box::pin(sent)),
            is_polled: false,
            runtime,
        }
    }
}

impl Future for Sent {
    type Output = Result<Resp3Frame, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.is_polled = true;
        let Some(sent) = &mut self.sent else {
            return Poll::Pending;
        };
        let polled = sent.as_mut().poll(context);
        if polled.is_ready() {
            self.sent = None;
        }
        polled
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        if let (Some(sent), true) = (self.sent.take(), self.is_polled) {
            self.runtime.spawn(sent);
        }
    }
}

/// A request without a reply, and when it was sent. Dropping it, also because the caller gave up,
/// counts as unanswered.
struct PendingReply<'a>(&'a SharedClient, Moment);

impl PendingReply<'_> {
    fn forget(self) {
        std::mem::forget(self);
    }
}

impl Drop for PendingReply<'_> {
    fn drop(&mut self) {
        if self.0.silence.continues(&self.1) {
            self.0.reconnect(true);
        }
    }
}
