//! A connection that is opened when it is needed, and replaced when it is of no use any more.
//!
//! A connection without replies may be dead, or its server may be slow. Then a login, with its
//! several round trips, is slower still. So a silent connection is only *suspect*: another one is
//! opened beside it, and requests use the suspect one if that takes long.
//!
//! A suspect connection is closed when its successor is open. Without a successor, it is closed
//! only when it counts as dead, and requests then wait for the login. One stall of the server must
//! not have this effect: the connection may be the only one that the client can get in time.

use std::fmt::{self, Display};
use std::future::poll_fn;
use std::ops::Deref;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;

use super::backoff::Backoff;
use super::congestion::{Congestion, SLOW_REPLY};
use super::hedging::{keep_hedging, minding};
use super::lock;
use super::per_runtime::current_runtime;
use super::silence::Silence;
use crate::runtime::clock::Moment;
use crate::runtime::threads::SharedRuntime;
use crate::runtime::timer;
use crate::types::error::BackendError;

/// A request that is given up after this time is overdue. A suspect connection is dead after two
/// overdue requests in a row. Requests that were in flight together count as one, because one stall
/// delays them all.
const OVERDUE_AFTER: Duration = Duration::from_secs(5);

/// It is also dead if callers with shorter timeouts have got no reply for this long.
const LONGEST_SUSPICION: Duration = Duration::from_secs(30);

/// How many attempts to open one connection run at the same time.
const MAX_LOGINS: usize = 5;

/// Opens the connections of a [`Reconnecting`]. It displays the server's address, without secrets.
pub trait Connect: Display + Send + Sync + 'static {
    /// An open connection.
    type Connection: Send + Sync + 'static;

    /// Opens a connection to a server that can grant locks. This needs a time limit of its own,
    /// such as that of [`Logins`](super::Logins).
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, BackendError>> + Send;

    /// Whether `connection` may get another request: it is not known to be closed, or to lead to a
    /// former primary. Called before each request, under a mutex, so it does no I/O.
    fn is_usable(&self, connection: &Self::Connection) -> bool;

    /// The time after which another attempt to connect starts beside one that may hang, up to five
    /// at once. The first success counts, or the error of the first attempt. Default: `None`, for a
    /// single attempt.
    ///
    /// After a reply that took a second or more, only the first attempt runs, because the server
    /// may be overloaded. That ends with a quicker reply, or after 30 s.
    fn hedge_after(&self) -> Option<Duration> {
        None
    }

    /// Where slow replies are noted. A store with several connections to a server shares it.
    #[doc(hidden)]
    fn congestion(&self) -> Congestion {
        Congestion::default()
    }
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
    congestion: Congestion,
    state: Mutex<State<C::Connection>>,
}

struct State<T> {
    open: Option<Arc<Open<T>>>,
    /// The task that opens the next connection.
    opening: Option<Opening<T>>,
    /// When a request began to wait for `opening` in place of a suspect connection.
    replacing_since: Option<Moment>,
    /// Grows while each connection is replaced soon after it was opened.
    backoff: Backoff,
}

impl<T> State<T> {
    fn next_min_age(&mut self) -> Duration {
        let last = self.open.as_ref();
        if last.is_none_or(|last| last.opened.elapsed() >= OVERDUE_AFTER) {
            self.backoff.reset();
        }
        self.backoff.next_pause()
    }
}

/// The result of the task that opens a connection. Several requests can wait for it.
type Opening<T> = watch::Receiver<Option<Result<Arc<Open<T>>, BackendError>>>;

/// A connection of a [`Reconnecting`]. Requests keep it until they end, also after it was replaced.
#[derive(Debug)]
pub struct Open<T> {
    connection: T,
    opened: Moment,
    /// Before this age, no error replaces the connection.
    min_age: Duration,
    silence: Silence,
    is_suspect: AtomicBool,
    /// When the first overdue request since the last reply was given up.
    first_overdue: Mutex<Option<Moment>>,
}

impl<T> Open<T> {
    fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed)
    }

    /// Notes that a request which was `sent` at this moment is given up. Returns whether it is the
    /// second overdue one in a row.
    fn is_overdue_again(&self, sent: &Moment) -> bool {
        let now = Moment::now();
        if sent.until(&now) < OVERDUE_AFTER {
            return false;
        }
        let first = *lock(&self.first_overdue).get_or_insert(now);
        sent.until(&first).is_zero()
    }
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
            congestion: connector.congestion(),
            connector,
            runtime,
            state: Mutex::new(State {
                open: None,
                opening: None,
                replacing_since: None,
                backoff: Backoff::default(),
            }),
        }))
    }

    /// The connector of this connection.
    #[must_use]
    pub fn connector(&self) -> &C {
        &self.0.connector
    }

    /// The connection, if one is open, usable and not silent.
    #[must_use]
    pub fn current(&self) -> Option<Arc<Open<C::Connection>>> {
        self.usable(&lock(&self.0.state))
            .filter(|open| !open.is_suspect())
    }

    fn usable(&self, state: &State<C::Connection>) -> Option<Arc<Open<C::Connection>>> {
        state
            .open
            .clone()
            .filter(|open| self.0.connector.is_usable(open))
    }

    /// The open connection, or a new one. If a silent connection cannot be replaced quickly, it is
    /// returned again, because the server may only be slow.
    ///
    /// # Errors
    ///
    /// The error of [`Connect::connect`]. Also a transient error if the timeout that lock-core has
    /// for the call ends first: a request that was never sent has no unknown outcome.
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
        let opening = self.join_opening()?;
        if let Some(grace) = self.time_to_replace() {
            match timer::timeout(grace, pin!(self.result_of(opening.clone()))).await {
                Some(result) if result.is_ok() || timer::is_last_poll() => return result,
                _ => {}
            }
            if let Some(suspect) = self.usable(&lock(&self.0.state)) {
                return Ok(suspect);
            }
        }
        self.result_of(opening).await
    }

    /// How much longer requests wait for the successor of a suspect connection, if there is one.
    ///
    /// They wait for about as long as the last login took. If that would make a request overdue,
    /// they do not wait at all: a renewal would have no time left for the connection that may work.
    fn time_to_replace(&self) -> Option<Duration> {
        let (now, mut state) = (Moment::now(), lock(&self.0.state));
        let suspect = self.usable(&state).filter(|open| open.is_suspect())?;
        let login = suspect.silence.limit();
        if login >= OVERDUE_AFTER {
            return Some(Duration::ZERO);
        }
        let since = state.replacing_since.get_or_insert(now);
        Some(login.saturating_sub(since.until(&now)))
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
        // Another task has opened it since the caller looked.
        if let Some(open) = self.usable(&state).filter(|open| !open.is_suspect()) {
            return Ok(watch::channel(Some(Ok(open))).1);
        }
        // If the task was dropped unfinished, its sender is gone.
        if let Some(opening) = state.opening.as_ref().filter(|it| it.has_changed().is_ok()) {
            return Ok(opening.clone());
        }
        let (sender, opening) = watch::channel(None);
        (state.opening, state.replacing_since) = (Some(opening.clone()), None);
        let old = state.open.take_if(|open| !self.0.connector.is_usable(open));
        drop(state);
        drop(old);
        let slot = Arc::clone(&self.0);
        let task = async move { sender.send_replace(Some(slot.open().await)) };
        runtime.spawn(minding(self.0.congestion.clone(), task));
        Ok(opening)
    }

    /// Makes the next request open a new connection, unless `open` was replaced already.
    pub fn discard(&self, open: &Arc<Open<C::Connection>>) {
        let mut state = lock(&self.0.state);
        state.open.take_if(|current| Arc::ptr_eq(current, open));
    }

    /// Notes that a request goes over `open`, and was `sent` at this moment. If the result is
    /// dropped unfinished, the request counts as one that the connection has not answered.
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
        let result = match self.connector.hedge_after() {
            Some(pause) => keep_hedging(pause, MAX_LOGINS, || self.connect()).await,
            None => self.connect().await,
        };
        let mut state = lock(&self.state);
        state.opening = None;
        let old = result.clone().map(|open| state.open.replace(open));
        drop(state);
        drop(old);
        result
    }

    async fn connect(&self) -> Result<Arc<Open<C::Connection>>, BackendError> {
        let start = Moment::now();
        let connection = self.connector.connect().await?;
        Ok(Arc::new(Open {
            connection,
            opened: Moment::now(),
            min_age: lock(&self.state).next_min_age(),
            silence: Silence::after_opening(start.elapsed()),
            is_suspect: AtomicBool::new(false),
            first_overdue: Mutex::new(None),
        }))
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
        if self.open.is_suspect() {
            self.open.is_suspect.store(false, Ordering::Relaxed);
            *lock(&self.open.first_overdue) = None;
        }
        // A connection that has ended after a wait shows an outage, and no congestion.
        let is_slow = self.sent.elapsed() >= SLOW_REPLY && self.reconnecting.current().is_some();
        self.reconnecting.0.congestion.note_reply(is_slow);
        self.ignore();
    }

    /// The server has replied with an error that the store does not know. It may be broken, while
    /// its address leads to another server by now. So the next request opens a successor.
    ///
    /// If the successors fail too, each stays for the pause of a [`Backoff`]. Otherwise a server
    /// that fails everywhere would get a login for each request.
    pub fn fail(self) {
        self.open.silence.end();
        if self.open.opened.elapsed() >= self.open.min_age {
            self.open.is_suspect.store(true, Ordering::Relaxed);
        }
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
        let open = self.open;
        if !open.silence.continues(&self.sent) {
            return;
        }
        open.is_suspect.store(true, Ordering::Relaxed);
        if open.is_overdue_again(&self.sent) || open.silence.duration() >= LONGEST_SUSPICION {
            self.reconnecting.discard(open);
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
