//! A connection that is opened on demand, and replaced when it becomes unusable. [`Health`] makes
//! the decisions.

use std::fmt::{self, Display};
use std::future::poll_fn;
use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::{Notify, watch};

use self::health::Health;
pub use self::pending::PendingReply;
use super::hedging::{Pace, hedge_while};
use super::{current_runtime, lock};
use crate::runtime::boxed::boxed;
use crate::runtime::call_context::{CallContext, Caller};
use crate::runtime::clock::Moment;
use crate::runtime::threads::SharedRuntime;
use crate::runtime::timer;
use crate::types::error::BackendError;

mod health;
mod pending;

/// The maximum number of concurrent attempts to open one connection.
const MAX_LOGINS: usize = 5;

/// Opens the connections of a [`Reconnecting`]. Its `Display` output is the server's address,
/// without secrets.
pub trait Connect: Display + Send + Sync + 'static {
    /// An open connection.
    type Connection: Send + Sync + 'static;

    /// Opens a connection to a server that can grant locks. This needs its own timeout, such as
    /// that of [`Logins`](super::Logins).
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, BackendError>> + Send;

    /// Whether `connection` may get another request: it is not known to be closed, or to lead to a
    /// former primary. Called before each request, under a mutex, so it does no I/O.
    fn is_usable(&self, connection: &Self::Connection) -> bool;

    /// With `Some`, another connection attempt starts concurrently with one that may hang, up to
    /// five in parallel. The result is the first success, or the error of the first attempt.
    /// Default: `None`, for a single attempt.
    ///
    /// In a call for a lock, the interval between attempts is derived from the lock's ttl.
    /// Otherwise it is the returned duration, or up to twice that after a slow reply. It is at
    /// least half a second.
    ///
    /// If the interval derived from the ttl is at least twice the returned duration, one extra
    /// attempt starts after that duration, unless the old connection was slow or unresponsive, or
    /// the request is a renewal.
    fn hedge_after(&self) -> Option<Duration> {
        None
    }
}

/// A connection that is opened once for all callers, and replaced when it is closed, unresponsive
/// or demoted. Clones share it.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::backend::kit::{Connect, Reconnecting};
/// use fencelock::backend::{BackendError, Moment};
/// # struct Client;
/// # enum Reply { Done, NotThePrimary }
/// # impl Client {
/// #     async fn send(&self, _: &str) -> Result<Reply, BackendError> { Ok(Reply::Done) }
/// # }
///
/// async fn send<C>(connection: &Reconnecting<C>, request: &str) -> Result<Reply, BackendError>
/// where
///     C: Connect<Connection = Client>,
/// {
///     let client = connection.get().await?;
///     // If this future is dropped before the reply, the connection may count as unresponsive.
///     let pending = connection.pending_reply(&client, Moment::now());
///     let reply = pending.unless_replaced(client.send(request)).await?;
///     pending.finish();
///     if matches!(reply, Ok(Reply::NotThePrimary) | Err(_)) {
///         connection.discard(&client);
///     }
///     reply
/// }
/// ```
pub struct Reconnecting<C: Connect>(Arc<Shared<C>>);

struct Shared<C: Connect> {
    connector: C,
    /// `None` for the runtime of the caller.
    runtime: Option<SharedRuntime>,
    /// Notified when an unresponsive connection is replaced.
    replaced: Notify,
    state: Mutex<State<C::Connection>>,
}

struct State<T> {
    open: Option<Arc<Open<T>>>,
    health: Health,
    /// The task that opens the next connection, and its start.
    opening: Option<(Opening<T>, Moment)>,
}

/// The result of the task that opens a connection. Several requests can wait for it.
type Opening<T> = watch::Receiver<Option<Result<Arc<Open<T>>, BackendError>>>;

/// A connection of a [`Reconnecting`]. Requests keep it until they finish, even after it was
/// replaced.
#[derive(Debug)]
pub struct Open<T> {
    connection: T,
}

impl<T> Deref for Open<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.connection
    }
}

impl<C: Connect> Reconnecting<C> {
    /// Connects on the runtime of the caller. Keep one for each runtime, in a
    /// [`PerRuntime`](super::PerRuntime).
    pub fn new(connector: C) -> Self {
        Self::with_runtime(connector, None)
    }

    /// Connects on the library's background thread. The connection serves callers on all runtimes,
    /// and works while the application blocks its own.
    pub fn on(runtime: SharedRuntime, connector: C) -> Self {
        Self::with_runtime(connector, Some(runtime))
    }

    fn with_runtime(connector: C, runtime: Option<SharedRuntime>) -> Self {
        Self(Arc::new(Shared {
            connector,
            runtime,
            replaced: Notify::new(),
            state: Mutex::new(State {
                open: None,
                opening: None,
                health: Health::default(),
            }),
        }))
    }

    /// The connector of this connection.
    #[must_use]
    pub fn connector(&self) -> &C {
        &self.0.connector
    }

    /// The connection, if one is open, usable and not suspect.
    #[must_use]
    pub fn current(&self) -> Option<Arc<Open<C::Connection>>> {
        self.0.healthy(&lock(&self.0.state))
    }

    /// Returns the open connection, or opens a new one. If an unresponsive connection cannot be
    /// replaced quickly, it is returned again, because the server may only be slow.
    ///
    /// # Errors
    ///
    /// The error of [`Connect::connect`]. Also a transient error if lock-core's timeout for the
    /// call expires first: the request was never sent, so its outcome is known.
    ///
    /// # Cancel safety
    ///
    /// A background task continues to open the connection, so that the next caller need not start
    /// over.
    pub async fn get(&self) -> Result<Arc<Open<C::Connection>>, BackendError> {
        match self.current() {
            Some(open) => Ok(open),
            // Boxed, because it is rare.
            None => boxed(self.opened()).await,
        }
    }

    /// Like [`get`](Self::get), but returns `None` if the connection is not open within the timeout
    /// `patience`. The connection continues to open in the background, and the caller can use
    /// another connection meanwhile.
    ///
    /// # Errors
    ///
    /// Those of [`get`](Self::get).
    ///
    /// # Cancel safety
    ///
    /// The connection continues to open in the background.
    pub async fn get_within(
        &self,
        patience: Duration,
    ) -> Result<Option<Arc<Open<C::Connection>>>, BackendError> {
        timer::timeout(patience, pin!(self.get())).await.transpose()
    }

    async fn opened(&self) -> Result<Arc<Open<C::Connection>>, BackendError> {
        let (opening, grace) = self.join_opening()?;
        let suspect = || self.0.usable(&lock(&self.0.state));
        if suspect().is_some() && !grace.is_zero() {
            match timer::timeout(grace, pin!(self.result_of(opening.clone()))).await {
                Some(result) if result.is_ok() || CallContext::current().is_last_poll => {
                    return result;
                }
                _ => {}
            }
        }
        match suspect() {
            Some(open) => Ok(open),
            None => self.result_of(opening).await,
        }
    }

    async fn result_of(
        &self,
        mut opening: Opening<C::Connection>,
    ) -> Result<Arc<Open<C::Connection>>, BackendError> {
        let mut result = pin!(async {
            let result = opening.wait_for(Option::is_some).await;
            result.ok().and_then(|result| result.clone())
        });
        let why =
            |why| BackendError::transient(format!("cannot connect to {}: {why}", self.0.connector));
        poll_fn(|context| {
            if CallContext::current().is_last_poll {
                return Poll::Ready(Err(why("no response within the operation timeout")));
            }
            let cut_off = "the tokio runtime has shut down, or was built without `enable_all`";
            let result = result.as_mut().poll(context);
            result.map(|result| result.unwrap_or_else(|| Err(why(cut_off))))
        })
        .await
    }

    /// Joins the task that opens a connection, or starts one. Also returns the remaining grace
    /// period.
    fn join_opening(&self) -> Result<(Opening<C::Connection>, Duration), BackendError> {
        let runtime = match &self.0.runtime {
            Some(runtime) => runtime.handle().clone(),
            None => current_runtime()?,
        };
        let hedge_after = self.0.connector.hedge_after();
        let hung_after = hedge_after.unwrap_or(Duration::MAX);
        let timeout = Caller::current()
            .renewal_timeout
            .unwrap_or_else(|| hung_after.saturating_mul(2));
        let limit = CallContext::current().timeout.unwrap_or(Duration::MAX);
        // A store may stop waiting for a connection when the login counts as hung.
        let longest_wait = hung_after.min(limit);
        let mut state = lock(&self.0.state);
        let pace = state.health.pace(timeout, hung_after, limit);
        let grace = state.health.grace(timeout, longest_wait);
        // Another task has opened it since the caller looked.
        if let Some(open) = self.0.healthy(&state) {
            return Ok((watch::channel(Some(Ok(open))).1, grace));
        }
        // If the task was dropped unfinished, its sender is gone.
        if let Some((opening, start)) = &state.opening
            && opening.has_changed().is_ok()
        {
            return Ok((opening.clone(), grace.saturating_sub(start.elapsed())));
        }
        state.health.login_started();
        let (sender, opening) = watch::channel(None);
        state.opening = Some((opening.clone(), Moment::now()));
        let old = state.open.take_if(|open| !self.0.connector.is_usable(open));
        drop((state, old));
        let (shared, pace) = (Arc::clone(&self.0), hedge_after.and(Some(pace)));
        runtime.spawn(boxed(async move {
            sender.send_replace(Some(shared.open(pace).await));
        }));
        Ok((opening, grace))
    }

    /// Makes the next request open a new connection, unless `open` was replaced already.
    pub fn discard(&self, open: &Arc<Open<C::Connection>>) {
        let mut state = lock(&self.0.state);
        state.open.take_if(|current| Arc::ptr_eq(current, open));
    }

    /// Records that a request was sent over `open` at the time `sent`. If the returned value is
    /// dropped unfinished, the request counts as one that got no reply on this connection.
    pub const fn pending_reply<'a>(
        &'a self,
        open: &'a Arc<Open<C::Connection>>,
        sent: Moment,
    ) -> PendingReply<'a, C> {
        PendingReply {
            reconnecting: self,
            open,
            sent,
        }
    }
}

impl<C: Connect> Shared<C> {
    fn usable(&self, state: &State<C::Connection>) -> Option<Arc<Open<C::Connection>>> {
        let open = state.open.as_ref();
        open.filter(|open| self.connector.is_usable(open)).cloned()
    }

    fn healthy(&self, state: &State<C::Connection>) -> Option<Arc<Open<C::Connection>>> {
        self.usable(state).filter(|_| !state.health.is_suspect())
    }

    /// The first login runs to completion, even if the old connection responds again. MySQL blocks
    /// a host after many aborted logins.
    async fn open(&self, pace: Option<Pace>) -> Result<Arc<Open<C::Connection>>, BackendError> {
        let login = || async {
            let start = Moment::now();
            let connection = boxed(self.connector.connect()).await;
            connection.map(|connection| (connection, start.elapsed()))
        };
        let is_needed = || self.healthy(&lock(&self.state)).is_none();
        let result = match pace {
            Some(pace) => hedge_while(is_needed, pace, MAX_LOGINS, login).await,
            None => login().await,
        };
        let mut state = lock(&self.state);
        state.opening = None;
        let (connection, login_time) = result.inspect_err(|_| state.health.login_failed())?;
        let (open, was_silent) = (
            Arc::new(Open { connection }),
            state.health.has_gone_silent(),
        );
        let old = state.open.replace(Arc::clone(&open));
        state.health.opened(login_time, Moment::now());
        drop((state, old));
        if was_silent {
            self.replaced.notify_waiters();
        }
        Ok(open)
    }
}

impl<C: Connect> Clone for Reconnecting<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C: Connect> fmt::Debug for Reconnecting<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reconnecting({})", self.0.connector)
    }
}

#[cfg(test)]
mod tests;
