//! A connection that is opened when it is needed, and replaced when it is of no use any more.

use std::fmt::{self, Display};
use std::future::poll_fn;
use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;

use super::lock;
use super::per_runtime::current_runtime;
use super::silence::Silence;
use crate::runtime::clock::Moment;
use crate::runtime::threads::SharedRuntime;
use crate::runtime::timer;
use crate::types::error::BackendError;

/// Opens the connections of a [`Reconnecting`]. It displays the server's address, without secrets.
pub trait Connect: Display + Send + Sync + 'static {
    /// An open connection.
    type Connection: Send + Sync + 'static;

    /// Opens a connection to a server that can grant locks. This needs a time limit of its own.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, BackendError>> + Send;

    /// Whether `connection` may get another request: it is not known to be closed, or to lead to a
    /// former primary. Called before each request, under a mutex, so it does no I/O.
    fn is_usable(&self, connection: &Self::Connection) -> bool;
}

/// A connection that is opened once for all callers, and replaced when it is closed, silent or
/// demoted. Clones share it.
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
///     // If this future is dropped before the reply, the connection may count as silent.
///     let pending = connection.pending_reply(&client, Moment::now());
///     let reply = client.send(request).await;
///     pending.finish();
///     if matches!(reply, Ok(Reply::NotThePrimary) | Err(_)) {
///         connection.discard(&client);
///     }
///     reply
/// }
/// ```
pub struct Reconnecting<C: Connect>(Arc<Slot<C>>);

struct Slot<C: Connect> {
    connector: C,
    /// `None` for the runtime of the caller.
    runtime: Option<SharedRuntime>,
    state: Mutex<State<C::Connection>>,
}

enum State<T> {
    Closed,
    Opening(Opening<T>),
    Open(Arc<Open<T>>),
}

/// The result of the task that opens a connection. Several requests can wait for it.
type Opening<T> = watch::Receiver<Option<Result<Arc<Open<T>>, BackendError>>>;

/// A connection of a [`Reconnecting`]. Requests keep it until they end, also after it was replaced.
#[derive(Debug)]
pub struct Open<T> {
    connection: T,
    silence: Silence,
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

    /// Connects on the thread of the library. The connection serves callers on all runtimes, and
    /// works while the application blocks its own.
    pub fn on(runtime: SharedRuntime, connector: C) -> Self {
        Self::with_runtime(connector, Some(runtime))
    }

    fn with_runtime(connector: C, runtime: Option<SharedRuntime>) -> Self {
        Self(Arc::new(Slot {
            connector,
            runtime,
            state: Mutex::new(State::Closed),
        }))
    }

    /// The connector of this connection.
    #[must_use]
    pub fn connector(&self) -> &C {
        &self.0.connector
    }

    /// The connection, if one is open and usable.
    #[must_use]
    pub fn current(&self) -> Option<Arc<Open<C::Connection>>> {
        match &*lock(&self.0.state) {
            State::Open(open) if self.0.connector.is_usable(open) => Some(Arc::clone(open)),
            _ => None,
        }
    }

    /// The open connection, or a new one.
    ///
    /// # Errors
    ///
    /// The error of [`Connect::connect`]. Also a transient error if the operation timeout of an
    /// attempt, a release or an inspection ends first: a request that was never sent has no unknown
    /// outcome.
    ///
    /// # Cancel safety
    ///
    /// A task goes on opening the connection, so that the next caller need not begin again.
    pub async fn get(&self) -> Result<Arc<Open<C::Connection>>, BackendError> {
        match self.current() {
            Some(open) => Ok(open),
            // Boxed, because it is rare.
            None => Box::pin(self.opened()).await,
        }
    }

    /// Like [`get`](Self::get), but `None` if the connection is not open within `patience`. Opening
    /// goes on, and the caller can use another connection meanwhile.
    ///
    /// # Errors
    ///
    /// Those of [`get`](Self::get).
    ///
    /// # Cancel safety
    ///
    /// Opening goes on.
    pub async fn get_within(
        &self,
        patience: Duration,
    ) -> Result<Option<Arc<Open<C::Connection>>>, BackendError> {
        timer::timeout(patience, pin!(self.get())).await.transpose()
    }

    async fn opened(&self) -> Result<Arc<Open<C::Connection>>, BackendError> {
        let mut opening = self.join_opening()?;
        let mut result = pin!(async {
            let result = opening.wait_for(Option::is_some).await;
            result.ok().and_then(|result| result.clone())
        });
        let why =
            |why| BackendError::transient(format!("cannot connect to {}: {why}", self.0.connector));
        poll_fn(|context| {
            if timer::is_last_poll() {
                return Poll::Ready(Err(why("no answer within the operation timeout")));
            }
            let cut_off = "the runtime has ended, or has no timers or no I/O (`enable_all`)";
            let result = result.as_mut().poll(context);
            result.map(|result| result.unwrap_or_else(|| Err(why(cut_off))))
        })
        .await
    }

    /// Joins the task that opens a connection, or starts one.
    fn join_opening(&self) -> Result<Opening<C::Connection>, BackendError> {
        let runtime = match &self.0.runtime {
            Some(runtime) => runtime.handle().clone(),
            None => current_runtime()?,
        };
        let mut state = lock(&self.0.state);
        match &*state {
            // Another task has opened it since the caller looked.
            State::Open(open) if self.0.connector.is_usable(open) => {
                return Ok(watch::channel(Some(Ok(Arc::clone(open)))).1);
            }
            // If the task was dropped unfinished, its sender is gone.
            State::Opening(opening) if opening.has_changed().is_ok() => return Ok(opening.clone()),
            _ => {}
        }
        let (sender, opening) = watch::channel(None);
        let old = std::mem::replace(&mut *state, State::Opening(opening.clone()));
        drop(state);
        drop(old);
        let slot = Arc::clone(&self.0);
        runtime.spawn(async move { sender.send_replace(Some(slot.open().await)) });
        Ok(opening)
    }

    /// Makes the next request open a new connection, unless `open` was replaced already.
    pub fn discard(&self, open: &Arc<Open<C::Connection>>) {
        let mut state = lock(&self.0.state);
        if matches!(&*state, State::Open(current) if Arc::ptr_eq(current, open)) {
            *state = State::Closed;
        }
    }

    /// Notes that a request goes over `open`, and was `sent` at this moment. If the result is
    /// dropped unfinished, the request counts towards the connection's [`Silence`].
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

impl<C: Connect> Slot<C> {
    async fn open(&self) -> Result<Arc<Open<C::Connection>>, BackendError> {
        let start = Moment::now();
        let result = self.connector.connect().await.map(|connection| {
            let silence = Silence::after_opening(start.elapsed());
            Arc::new(Open {
                connection,
                silence,
            })
        });
        *lock(&self.state) = result.clone().map_or(State::Closed, State::Open);
        result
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

/// A request that has no reply yet: see [`Reconnecting::pending_reply`].
#[must_use = "dropping it counts the request as unanswered"]
pub struct PendingReply<'a, C: Connect> {
    reconnecting: &'a Reconnecting<C>,
    open: &'a Arc<Open<C::Connection>>,
    sent: Moment,
}

impl<C: Connect> PendingReply<'_, C> {
    /// The server has replied, perhaps with an error, or the connection has ended.
    pub fn finish(self) {
        self.open.silence.end();
        self.ignore();
    }

    /// The missing reply says nothing about the connection, for example because the caller has got
    /// its answer from another server.
    pub const fn ignore(self) {
        std::mem::forget(self);
    }
}

impl<C: Connect> Drop for PendingReply<'_, C> {
    fn drop(&mut self) {
        if self.open.silence.continues(&self.sent) {
            self.reconnecting.discard(self.open);
        }
    }
}

impl<C: Connect> fmt::Debug for PendingReply<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PendingReply({})", self.reconnecting.0.connector)
    }
}

#[cfg(test)]
mod tests;
