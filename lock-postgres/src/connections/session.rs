//! A database, and how a statement runs over a connection to it.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::BackendError;
use lock_core::backend::force::Finding;
use lock_core::backend::kit::Connect;
use tokio::sync::watch;
use tokio::time::timeout;

use super::abandoned::{AbandonedSessions, MAX_STUCK, MAX_STUCK_FOR_SPARE};
use crate::driver::{Call, Connection, Driver, LOGIN_TIMEOUT, OnMessage};
use crate::error::{Failure, code};
use crate::request::Request;
use crate::row::Row;

/// Counts how often the primary was found to be demoted. A connection belongs to one epoch.
pub(crate) type Epoch = u64;

/// A database. Clones share what is known about it.
#[derive(Clone)]
pub(crate) struct Server {
    shared: Arc<Shared>,
    /// With this many stuck sessions, no connection is opened.
    max_stuck: u64,
    /// Whether requests work without this connection. If so, its login is not hedged, because the
    /// server may be slow from overload.
    is_optional: bool,
}

struct Shared {
    driver: Box<dyn Driver>,
    epoch: watch::Sender<Epoch>,
    /// Whether a probe has shown that calls by name work. Some poolers reject them, or close the
    /// connection. That looks like a fault of the network, so each login probes until one succeeds.
    accepts_names: AtomicBool,
    abandoned: AbandonedSessions,
}

/// An open connection of our own.
pub(crate) struct Session {
    pub(crate) connection: Box<dyn Connection>,
    epoch: Epoch,
    /// Whether a statement was dropped since the last response.
    is_abandoned: AtomicBool,
    /// The marker that the last inspection on this connection found: see `recovery/mod.rs`.
    pub(crate) marker: Mutex<Option<String>>,
    /// Held during an inspection.
    pub(crate) inspecting: tokio::sync::Mutex<()>,
    server: Server,
}

/// Counts its session as abandoned if it is dropped.
struct Unanswered<'a>(&'a Session);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if !self.0.is_abandoned.swap(true, Ordering::Relaxed) {
            self.0.server.shared.abandoned.add();
        }
    }
}

impl Server {
    pub(crate) fn new(driver: impl Driver) -> Self {
        let shared = Arc::new(Shared {
            driver: Box::new(driver),
            epoch: watch::Sender::new(0),
            accepts_names: AtomicBool::new(false),
            abandoned: AbandonedSessions::default(),
        });
        Self {
            shared,
            max_stuck: MAX_STUCK,
            is_optional: false,
        }
    }

    /// The same database, for an additional connection.
    pub(super) fn for_further(&self) -> Self {
        Self {
            is_optional: true,
            ..self.clone()
        }
    }

    /// The same database, for the spare connection.
    pub(super) fn for_spare(&self) -> Self {
        Self {
            max_stuck: MAX_STUCK_FOR_SPARE,
            ..self.for_further()
        }
    }

    /// Whether only the spare connection may be opened.
    pub(super) fn has_stuck_sessions(&self) -> bool {
        self.shared.abandoned.is_refusing()
    }

    pub(crate) async fn diagnose_hosts(&self) -> Vec<Finding> {
        self.shared.driver.diagnose_hosts().await
    }

    pub(crate) fn diagnose_tls(&self) -> Finding {
        self.shared.driver.diagnose_tls()
    }

    /// Opens a connection on the current runtime. If this fails, nothing was sent.
    pub(crate) async fn open(&self, on_message: OnMessage) -> Result<Session, BackendError> {
        let epoch = *self.shared.epoch.borrow();
        Ok(Session {
            epoch,
            is_abandoned: AtomicBool::new(false),
            marker: Mutex::default(),
            inspecting: tokio::sync::Mutex::default(),
            connection: self.shared.driver.open(on_message).await?,
            server: self.clone(),
        })
    }

    pub(crate) async fn open_for_requests(&self) -> Result<Session, BackendError> {
        self.open(Box::new(|_, _| {})).await
    }

    /// Applies a timeout to a step of connecting. If the step fails, no request was sent.
    pub(crate) async fn in_time<T>(
        &self,
        step: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, BackendError> {
        let why = match timeout(LOGIN_TIMEOUT, step).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(failure)) => BackendError::from(failure).to_string(),
            Err(_) => format!("no response within {LOGIN_TIMEOUT:?}"),
        };
        Err(self.cannot_connect(why))
    }

    fn cannot_connect(&self, why: impl fmt::Display) -> BackendError {
        BackendError::transient(format!("cannot connect to {self}: {why}"))
    }
}

impl Connect for Server {
    type Connection = Session;

    async fn connect(&self) -> Result<Session, BackendError> {
        let abandoned = &self.shared.abandoned;
        abandoned
            .begin_login(self.max_stuck)
            .map_err(|why| self.cannot_connect(why))?;
        let session = self.open_for_requests().await;
        let session = session.inspect_err(|_| abandoned.login_failed())?;
        self.in_time(abandoned.admit(&*session.connection, self.max_stuck))
            .await?;
        let accepts_names = &self.shared.accepts_names;
        if session.connection.is_direct() || accepts_names.load(Ordering::Relaxed) {
            return Ok(session);
        }
        let probe = async { Ok(session.connection.accepts_names().await) };
        if self.in_time(probe).await? {
            accepts_names.store(true, Ordering::Relaxed);
            return Ok(session);
        }
        drop(session);
        self.open_for_requests().await
    }

    fn hedge_after(&self) -> Option<Duration> {
        (!self.is_optional).then(|| self.shared.driver.connect_timeout())
    }

    fn is_usable(&self, session: &Session) -> bool {
        !session.connection.is_closed()
            && session.connection.is_in_step()
            && session.epoch == *self.shared.epoch.borrow()
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.driver.fmt(f)
    }
}

impl Session {
    pub(crate) async fn run(&self, request: Arc<Request>) -> Result<Vec<Row>, Failure> {
        self.call(request, false).await
    }

    /// Like [`run`](Self::run), but ahead of the other calls that wait for the connection.
    pub(crate) async fn renew(&self, request: Arc<Request>) -> Result<Vec<Row>, Failure> {
        self.call(request, true).await
    }

    async fn call(&self, request: Arc<Request>, is_renewal: bool) -> Result<Vec<Row>, Failure> {
        let call = Call {
            request,
            is_renewal,
            is_by_name: self.server.shared.accepts_names.load(Ordering::Relaxed),
        };
        let unanswered = Unanswered(self);
        let rows = self.connection.call(call).await;
        std::mem::forget(unanswered);
        self.is_abandoned.store(false, Ordering::Relaxed);
        if rows.as_ref().is_err_and(|it| it.has_code(code::READ_ONLY)) {
            self.end_epoch();
        }
        // The new primary may lack the change.
        if rows.is_ok() && self.epoch != *self.server.shared.epoch.borrow() {
            return Err(BackendError::unknown(
                "the server was demoted before its response arrived",
            )
            .into());
        }
        rows
    }

    /// Records that the server rejects writes. All connections of this epoch are replaced.
    pub(crate) fn end_epoch(&self) {
        self.server.shared.epoch.send_if_modified(|current| {
            let is_current = *current == self.epoch;
            *current = current.wrapping_add(is_current.into());
            is_current
        });
    }

    /// Waits for the end of this connection's epoch.
    pub(crate) async fn epoch_ended(&self) {
        let mut epoch = self.server.shared.epoch.subscribe();
        // This cannot fail, because `self.server` owns the sender.
        let _ = epoch.wait_for(|current| *current != self.epoch).await;
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use lock_testkit::server::PostgresServer;

    use super::*;
    use crate::client::Connector;
    use crate::statement::{Layout, TABLES, TableName};

    #[tokio::test]
    async fn an_answer_of_a_server_that_was_left_does_not_count() {
        let postgres = PostgresServer::start();
        let url = crate::url::parse(&postgres.url()).unwrap();
        let server = Server::new(Connector::from_url(url, None).unwrap());
        let session = server.connect().await.unwrap();
        let text = TABLES.text(&TableName::default(), Layout::Migrated);
        let request = Arc::new(Request::new(Arc::new(text), Vec::new()));
        assert!(session.run(Arc::clone(&request)).await.is_ok());
        let (answer, ()) =
            tokio::join!(biased; session.run(request), async { session.end_epoch() });
        assert!(BackendError::from(answer.err().unwrap()).may_have_been_applied());
    }
}
