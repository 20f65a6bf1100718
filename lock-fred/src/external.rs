//! The application's own client. It reconnects according to its own policy. The backend never
//! triggers a reconnect, because the client would resend the application's pending commands.

use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use fred::clients::{Client, WithOptions};
use fred::error::Error;
use fred::interfaces::{ClientLike, EventInterface, ServerInterface};
use fred::types::Resp3Frame;
use fred::types::config::{Options, Server};
use futures_util::future::BoxFuture;
use lock_core::backend::kit::{boxed, lock};
use lock_redis_core::{
    Address, ApplicationClient, DEFAULT_PROBE_TIMEOUT, ExternalConnection, Failure, FailureKind,
    Reply,
};
use tokio::runtime::Handle;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

use crate::client::{address, options};
use crate::connection::{failure, send, to_reply};

pub(crate) struct External {
    client: WithOptions<Client>,
    link: Mutex<LinkState>,
}

impl External {
    pub(crate) fn boxed(client: &Client) -> Box<dyn ApplicationClient> {
        let options = Options {
            // A request that cannot be sent now must not be sent after its caller has given up.
            fail_fast: true,
            ..options(DEFAULT_PROBE_TIMEOUT)
        };
        Box::new(Self {
            client: client.with_options(&options),
            link: Mutex::new(LinkState::new(client)),
        })
    }
}

impl ExternalConnection for External {
    fn send<'a>(&'a self, command: &'a [&'a str]) -> BoxFuture<'a, Result<Reply, Failure>> {
        Box::pin(async move {
            let runtime = Handle::try_current().map_err(|_| {
                let text = "cannot connect outside a tokio runtime: call this from a task, \
                            or inside `block_on`";
                Failure::new(FailureKind::NotSent, text)
            })?;
            let sent = Sent::new(&self.client, command, runtime).await;
            sent.map_err(|error| failure(&error)).and_then(to_reply)
        })
    }
}

impl ApplicationClient for External {
    fn is_connected(&self) -> bool {
        let mut link = lock(&self.link);
        link.is_up(&*self.client) && self.client.is_connected()
    }

    fn primary(&self) -> Option<Address> {
        let primary = self.client.sentinel_primary()?;
        Some(address(&primary.host, primary.port))
    }
}

/// The state of a client's connection, derived from its events. The client itself also reports
/// being connected while it waits to reconnect and queues commands, and forever after it has
/// exhausted its reconnect policy.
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
        // The order matters: if the client disconnects and reconnects between the two reads, a
        // later call sees the reconnect.
        match (any_event(&mut self.connected), any_event(&mut self.lost)) {
            // The client has quit, and may have been initialised again.
            (None, _) | (_, None) => *self = Self::new(client),
            // If both have happened, the reconnect nearly always came last.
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

/// A command that was passed to a client. If its caller gives up, a task waits for it instead. fred
/// drops a queued command after its timeout, but only if something polls it.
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
            self.runtime.spawn(boxed(async move { drop(sent.await) }));
        }
    }
}
