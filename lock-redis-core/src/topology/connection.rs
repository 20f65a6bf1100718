//! A connection to one server that is replaced when it breaks or stops responding, and when the
//! sentinels report another primary.
//!
//! A request that finds its connection closed or logged out is retried on a new one, if
//! [`may_be_repeated`] allows that.

mod inspection;
mod pending;
mod probe;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lock_core::backend::kit::{Connect, Logins, Open, Reconnecting, boxed};
use lock_core::backend::{BackendError, Moment};
use tokio::runtime::Handle;

pub(crate) use self::inspection::Attempting;
use self::inspection::Inspection;
use self::pending::PendingReply;
pub(crate) use self::probe::facts_command;
use crate::connect::endpoint::{Address, Protocol};
use crate::driver::Connection;
use crate::errors::failure::{Failure, FailureKind, after_earlier_copy};
use crate::errors::reports_demotion;
use crate::reply::Reply;
use crate::topology::repetition::{
    endangered_lock, is_release, known_from_second_copy, may_be_repeated, with_source,
};
use crate::topology::sentinel::Switch;
use crate::topology::server::Server;

/// If a connection breaks before its first reply after being idle for this long, it is assumed to
/// have been closed while it was idle.
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// The connection of one runtime to one server.
pub(crate) struct ManagedConnection(Reconnecting<Server>);

pub(crate) type OpenConnection = Open<Session>;

/// A connection of the client library, and what is known about it.
pub(crate) struct Session {
    connection: Box<dyn Connection>,
    protocol: Protocol,
    /// The resolved address. `None` with TLS, where the host name can select the server.
    peer: Option<Address>,
    /// `None` without sentinels.
    switch: Option<Switch>,
    opened: Moment,
    /// When the last request was sent, in milliseconds after `opened`.
    last_request: AtomicU64,
    /// Whether there was no reply since a [`LONG_PAUSE`].
    after_pause: AtomicBool,
    /// Whether the request for this connection's ID is in flight or has got a reply.
    is_asked_for_id: AtomicBool,
    /// Whether the server has returned an ID.
    has_id: AtomicBool,
    inspection: Inspection,
}

impl Session {
    /// Records that a request is being sent. Returns whether there was no reply since a long idle
    /// period: if the connection was closed during that period, all concurrent requests are
    /// affected.
    fn begin_request(&self, now: &Moment) -> bool {
        let now = u64::try_from(self.opened.until(now).as_millis()).unwrap_or(u64::MAX);
        let last = self.last_request.swap(now, Ordering::Relaxed);
        if Duration::from_millis(now.saturating_sub(last)) >= LONG_PAUSE {
            self.after_pause.store(true, Ordering::Relaxed);
        }
        self.after_pause.load(Ordering::Relaxed)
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
    fn end_pause(&self) {
        // The common path does not write.
        if self.after_pause.load(Ordering::Relaxed) {
            self.after_pause.store(false, Ordering::Relaxed);
        }
    }
}

impl Connect for Server {
    type Connection = Session;

    async fn connect(&self) -> Result<Session, BackendError> {
        let ((connection, server), switch) = Self::connect(self).await?;
        Ok(Session {
            connection,
            protocol: server.protocol,
            peer: (!server.tls).then_some(server.address),
            switch,
            opened: Moment::now(),
            last_request: AtomicU64::new(0),
            after_pause: AtomicBool::new(false),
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
                let hello = open.connection.send(&["HELLO", "3"]).await;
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

    /// Sends a command to which any server can reply. The caller sets `is_answered` when another
    /// server has replied. After that, a missing reply does not count against this connection.
    pub(crate) async fn send_optional(
        &self,
        open: &Arc<OpenConnection>,
        command: &[&str],
        is_answered: &AtomicBool,
    ) -> Result<Reply, Failure> {
        let pending = PendingReply::new(self, open, Some(is_answered));
        let result = open.connection.send(command).await;
        pending.finish(&result);
        result
    }

    /// Sends one of our scripts over `open`. Replies carry no request ID. After a reply that cannot
    /// come from a script, later replies may belong to other requests, so the connection is
    /// replaced.
    pub(crate) async fn send_script(
        &self,
        open: &Arc<OpenConnection>,
        command: &[&str],
        attempting: Option<Attempting<'_>>,
    ) -> Result<Reply, Failure> {
        let tested;
        let open = match endangered_lock(command) {
            Some(key) if open.begin_request(&Moment::now()) => {
                // Boxed, because it is rare.
                tested = boxed(self.tested(open, key)).await?;
                &tested
            }
            _ => open,
        };
        let admitted = match attempting {
            Some(attempting) => self.admit(open, attempting, false).await,
            None => Ok(()),
        };
        let mut after_pause = false;
        let mut result = match admitted {
            Ok(()) => {
                let mut pending = PendingReply::new(self, open, None);
                if is_release(command) {
                    // A background release is then retried immediately and with the script's
                    // source, which an exiting process relies on.
                    pending.if_replaced = FailureKind::Disconnected;
                }
                after_pause = pending.after_pause;
                let result = pending.wait(pin!(open.connection.send(command))).await;
                pending.finish(&result);
                result
            }
            Err(refusal) => Err(refusal),
        };
        if let Err(lost) = &result
            && may_be_repeated(&[command], lost, after_pause)
        {
            // Boxed, because it is rare.
            let repeated = boxed(self.repeat(&[command.to_vec()], attempting, lost)).await;
            result = repeated.and_then(|mut replies| replies.pop().unwrap_or(result));
        }
        if let Ok(reply) = &result
            && (!reply.is_from_script() || reports_demotion(reply))
        {
            self.0.discard(open);
        }
        result
    }

    /// Returns `open` if it still works after an idle period, or else a new connection. This is for
    /// a request for `key` that cannot be retried.
    async fn tested(
        &self,
        open: &Arc<OpenConnection>,
        key: &str,
    ) -> Result<Arc<OpenConnection>, Failure> {
        let pending = PendingReply::new(self, open, None);
        // Every user has the permission for this command, unlike `PING`.
        let command = ["TYPE", key];
        let result = pending.wait(pin!(open.connection.send(&command))).await;
        pending.finish(&result);
        self.open().await.map_err(|error| not_sent(&error))
    }

    /// Sends commands over `open` as a pipeline.
    pub(crate) async fn send_all(
        &self,
        open: &Arc<OpenConnection>,
        commands: &[Vec<&str>],
        attempting: Option<Attempting<'_>>,
    ) -> Result<Vec<Result<Reply, Failure>>, Failure> {
        let after_pause = open.begin_request(&Moment::now());
        let result = self.send_all_once(open, commands, attempting).await;
        let lost = match &result {
            Err(lost) => Some(lost),
            // The server rejects the other commands for the same reason.
            Ok(replies) => match replies.first() {
                Some(Err(first)) if first.is_logged_out() => Some(first),
                _ => None,
            },
        };
        if let Some(lost) = lost
            && may_be_repeated(commands, lost, after_pause)
        {
            return boxed(self.repeat(commands, attempting, lost)).await;
        }
        result
    }

    async fn send_all_once(
        &self,
        open: &Arc<OpenConnection>,
        commands: &[Vec<&str>],
        attempting: Option<Attempting<'_>>,
    ) -> Result<Vec<Result<Reply, Failure>>, Failure> {
        if let Some(attempting) = attempting {
            let is_asking = commands.first().is_some_and(|first| first == &["ASKING"]);
            match self.admit(open, attempting, is_asking).await {
                Ok(()) => {}
                // The server would have rejected or redirected each command in the same way.
                Err(failure) if failure.is_server_error() => {
                    return Ok(vec![Err(failure); commands.len()]);
                }
                Err(failure) => return Err(failure),
            }
        }
        let pending = PendingReply::new(self, open, None);
        let result = pending.wait(pin!(open.connection.send_all(commands))).await;
        pending.finish_all(&result);
        if let Ok(replies) = &result {
            let ends = |reply: &Result<_, Failure>| match reply {
                Ok(reply) => reports_demotion(reply),
                Err(failure) => failure.ends_connection(),
            };
            if replies.len() != commands.len() || replies.iter().any(ends) {
                self.0.discard(open);
            }
        }
        result
    }

    /// Retries commands on a new connection, because the first one was closed or logged out with
    /// the failure `lost`. The first copy may have been applied, but the same owner may send a
    /// request twice.
    async fn repeat(
        &self,
        commands: &[Vec<&str>],
        attempting: Option<Attempting<'_>>,
        lost: &Failure,
    ) -> Result<Vec<Result<Reply, Failure>>, Failure> {
        let was_sent = lost.kind() != FailureKind::NotSent && !lost.is_logged_out();
        let open = match self.open().await {
            Ok(open) => open,
            Err(_) if was_sent => return Err(lost.clone()),
            Err(error) => return Err(not_sent(&error)),
        };
        if !was_sent {
            return self.send_all_once(&open, commands, attempting).await;
        }
        let commands: Vec<_> = commands.iter().map(|it| with_source(it)).collect();
        let attempting = attempting.map(|attempting| Attempting {
            is_resent: true,
            ..attempting
        });
        let replies = self.send_all_once(&open, &commands, attempting).await;
        let replies = replies.map_err(Failure::resent)?.into_iter();
        let replies = commands
            .iter()
            .zip(replies)
            .map(|(command, reply)| match reply {
                Ok(reply) if is_release(command) => {
                    known_from_second_copy(reply).ok_or_else(|| lost.clone())
                }
                reply => after_earlier_copy(true, reply),
            });
        Ok(replies.collect())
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

/// Converts a failure to open the connection into a failure of the request that needed it.
pub(crate) fn not_sent(error: &BackendError) -> Failure {
    let text = error.summary();
    let text = text.strip_prefix("cannot connect to ").unwrap_or(text);
    let kind = match error.kind() {
        lock_core::backend::BackendErrorKind::Permanent => FailureKind::Rejected,
        _ => FailureKind::NotSent,
    };
    Failure::new(kind, text)
        .with_cause(error.known_cause())
        .with_advice(error.advice().unwrap_or_default())
}
