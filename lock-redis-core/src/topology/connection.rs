//! A connection to one server that is replaced when it breaks or stops responding, and when the
//! sentinels report another primary.

mod inspection;
mod pending;
mod probe;
mod sending;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lock_core::backend::kit::{Connect, Logins, Open, Reconnecting, boxed};
use lock_core::backend::{BackendError, Moment};
use tokio::runtime::Handle;

use self::inspection::Inspection;
use self::probe::Probed;
pub(crate) use self::probe::facts_command;
use crate::connect::endpoint::{Address, Protocol};
use crate::driver::Connection;
use crate::errors::failure::{Failure, FailureKind};
use crate::reply::Reply;
use crate::topology::sentinel::Switch;
use crate::topology::server::Server;

/// If a connection breaks before its first reply after being idle for this long, it is assumed to
/// have been closed while it was idle.
const LONG_IDLE_PERIOD: Duration = Duration::from_secs(5);

/// The connection of one runtime to one server.
pub(crate) struct ManagedConnection(Reconnecting<Server>);

pub(crate) type OpenConnection = Open<Session>;

/// A connection of the client library, and what is known about it.
pub(crate) struct Session {
    probed: Probed,
    protocol: Protocol,
    /// The resolved address. `None` with TLS, where the host name can select the server.
    peer: Option<Address>,
    /// `None` without sentinels.
    switch: Option<Switch>,
    opened: Moment,
    /// When the last request was sent, in milliseconds after `opened`.
    last_request: AtomicU64,
    /// Whether there was no reply since a [`LONG_IDLE_PERIOD`].
    is_after_idle: AtomicBool,
    /// Whether the request for this connection's ID is in flight or has got a reply.
    is_asked_for_id: AtomicBool,
    /// Whether the server has returned an ID.
    has_id: AtomicBool,
    inspection: Inspection,
}

impl Session {
    fn connection(&self) -> &dyn Connection {
        &*self.probed.connection
    }

    /// Records that a request is being sent. Returns whether there was no reply since a long idle
    /// period: if the connection was closed during that period, all concurrent requests are
    /// affected.
    fn begin_request(&self, now: &Moment) -> bool {
        let now = u64::try_from(self.opened.until(now).as_millis()).unwrap_or(u64::MAX);
        let last = self.last_request.swap(now, Ordering::Relaxed);
        if Duration::from_millis(now.saturating_sub(last)) >= LONG_IDLE_PERIOD {
            self.is_after_idle.store(true, Ordering::Relaxed);
        }
        self.is_after_idle.load(Ordering::Relaxed)
    }

    fn has_switched(&self) -> bool {
        self.switch.as_ref().is_some_and(Switch::has_happened)
    }

    /// A reply from a former primary is treated as a timeout, because the new primary may lack the
    /// change.
    fn unless_switched<T>(&self, reply: Result<T, Failure>) -> Result<T, Failure> {
        if reply.is_ok() && self.has_switched() {
            let text = "the sentinels named another primary before the reply arrived";
            return Err(Failure::new(FailureKind::Timeout, text));
        }
        reply
    }

    /// Records that a reply has arrived.
    fn end_idle_period(&self) {
        // The common path does not write.
        if self.is_after_idle.load(Ordering::Relaxed) {
            self.is_after_idle.store(false, Ordering::Relaxed);
        }
    }
}

impl Connect for Server {
    type Connection = Session;

    async fn connect(&self) -> Result<Session, BackendError> {
        let ((connection, server), switch) = Self::connect(self).await?;
        Ok(Session {
            probed: Probed::new(connection, server.has_closed_on_hello),
            protocol: server.protocol,
            peer: (!server.tls).then_some(server.address),
            switch,
            opened: Moment::now(),
            last_request: AtomicU64::new(0),
            is_after_idle: AtomicBool::new(false),
            is_asked_for_id: AtomicBool::new(false),
            has_id: AtomicBool::new(false),
            inspection: Inspection::default(),
        })
    }

    fn is_usable(&self, session: &Session) -> bool {
        !session.has_switched()
    }

    fn hedge_after(&self) -> Option<Duration> {
        let endpoint = self.endpoint();
        // The credentials callback may be slow, and each login calls it.
        (endpoint.connection_wait < endpoint.connect_timeout)
            .then(|| endpoint.request_wait().min(Logins::PACE))
    }
}

impl ManagedConnection {
    pub(crate) fn new(server: Server) -> Arc<Self> {
        Arc::new(Self(Reconnecting::new(server)))
    }

    pub(crate) fn server(&self) -> &Server {
        self.0.connector()
    }

    /// The address that the open connection has reached, if it identifies the server.
    pub(crate) fn peer(&self) -> Option<Address> {
        self.0.current()?.peer.clone()
    }

    /// Whether there is an open connection that is known to lead to one server, and not to a proxy
    /// for several. Envoy replies to `HELLO` itself, and gives each connection the ID 0.
    /// `CLIENT ID` would prove less, because Envoy can be configured to forward it.
    ///
    /// The first call for a connection sends `HELLO` in the background, so that no request waits
    /// for the reply. If the reply is lost, a later call retries. This happens only over RESP3,
    /// because twemproxy has no `HELLO`, and closes a connection that sends an unknown command.
    pub(crate) fn leads_to_one_server(&self) -> bool {
        let Some(open) = self.0.current() else {
            return false;
        };
        if open.protocol == Protocol::Resp3
            && !open.is_asked_for_id.load(Ordering::Relaxed)
            && let Ok(runtime) = Handle::try_current()
            && !open.is_asked_for_id.swap(true, Ordering::Relaxed)
        {
            let open = Arc::clone(&open);
            runtime.spawn(boxed(async move {
                // Without the version, Dragonfly would change to RESP2.
                let hello = open.connection().send(&["HELLO", "3"]).await;
                let has_id = hello.as_ref().is_ok_and(has_connection_id);
                open.has_id.store(has_id, Ordering::Relaxed);
                if hello.is_err_and(|failure| !failure.is_server_error()) {
                    open.is_asked_for_id.store(false, Ordering::Relaxed);
                }
            }));
        }
        open.has_id.load(Ordering::Relaxed)
    }

    /// The open connection, or a new one. If this fails, nothing was sent.
    pub(crate) async fn open(&self) -> Result<Arc<OpenConnection>, BackendError> {
        self.0.get().await
    }

    /// The open connection, if there is one.
    pub(super) fn current(&self) -> Option<Arc<OpenConnection>> {
        self.0.current()
    }
}

/// Whether a reply to `HELLO` has the ID that a server gives to each connection.
fn has_connection_id(hello: &Reply) -> bool {
    let Reply::List(parts) = hello else {
        return false;
    };
    let (fields, _) = parts.as_chunks::<2>();
    fields.iter().any(|[name, value]| {
        matches!((name, value), (Reply::Text(name), Reply::Number(1..)) if name == b"id")
    })
}
