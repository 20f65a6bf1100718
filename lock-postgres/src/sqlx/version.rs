//! The code for one version of sqlx.
//!
//! An sqlx connection runs one request at a time. It does not expose the process ID that
//! distinguishes the server from a pooler either, so it is always [`Serial`].

use std::time::Duration;
use std::{fmt, mem};

use async_trait::async_trait;
use futures_util::StreamExt as _;
use lock_core::backend::kit::{LoginTimeout, RecoveryPause};
use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};
use tokio::runtime::Builder;
use tokio::time::timeout;

use super::raw_sql;
use super::sqlx::postgres::{PgConnectOptions, PgDatabaseError, PgListener, PgRow, PgSeverity};
use super::sqlx::{
    ConnectOptions as _, Either, Error, Executor, PgPool, Postgres, Row as _, Transaction,
};
use crate::driver::{Connection, Driver, LOGIN_TIMEOUT, OnMessage};
use crate::error::{Failure, ServerError, read_only};
use crate::row::Row;
use crate::serial::{Reply, Serial, Wire};
use crate::statement::{Login, READ_ONLY_CHECKS, TableName};
use crate::{PostgresBackend, SqlxPool, TransactionSource};

impl SqlxPool for PgPool {
    fn backend(&self) -> Result<PostgresBackend, BackendError> {
        let sibling = Sibling {
            pool: self.clone(),
            login_timeout: LoginTimeout::growing(LOGIN_TIMEOUT),
        };
        PostgresBackend::own(sibling, TableName::default(), RecoveryPause::WITHOUT_URL)
    }
}

impl TransactionSource for &PgPool {
    type Transaction = Transaction<'static, Postgres>;

    async fn begin(self) -> Result<Self::Transaction, BackendError> {
        Ok(PgPool::begin(self).await.map_err(failure)?)
    }

    async fn ask(it: &mut Self::Transaction, text: &str) -> Result<Option<String>, BackendError> {
        let rows = (&mut **it).fetch_all(raw_sql(text)).await;
        let first = rows.map_err(failure)?.first().map(text_row);
        Ok(first.and_then(|row| row.text(0).map(str::to_owned)))
    }
}

/// The server truncates a longer `application_name`.
const MAX_NAME_BYTES: usize = 63;

/// Opens connections in addition to those of the application's pool.
struct Sibling {
    pool: PgPool,
    login_timeout: LoginTimeout,
}

impl Sibling {
    /// The pool's current options. They have a name that the server keeps unchanged, which
    /// [`is_own_session`] needs.
    fn options(&self) -> PgConnectOptions {
        let options = self.pool.connect_options();
        let name = options
            .get_application_name()
            .filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len()))
            .filter(|name| name.bytes().all(|byte| matches!(byte, b' '..=b'~')));
        let named = (*options)
            .clone()
            .application_name(name.unwrap_or("fencelock"));
        // The text of a statement contains owners.
        named.disable_statement_logging()
    }

    /// Each connection is a `PgListener`, because only a listener notices that an idle connection
    /// was closed.
    async fn connect(&self, options: PgConnectOptions) -> Result<PgListener, Error> {
        let pool = self
            .pool
            .options()
            .clone()
            .min_connections(0)
            .max_connections(1);
        let pool = pool
            .idle_timeout(None)
            .max_lifetime(None)
            .acquire_timeout(self.login_timeout.get());
        let mut listener = PgListener::connect_with(&pool.connect_lazy_with(options)).await?;
        listener.eager_reconnect(false);
        Ok(listener)
    }

    fn cannot_connect(&self, kind: BackendErrorKind, why: &dyn fmt::Display) -> BackendError {
        BackendError::new(kind, format!("cannot connect to {self}: {why}"))
    }
}

#[async_trait]
impl Driver for Sibling {
    async fn open(&self, on_message: OnMessage) -> Result<Box<dyn Connection>, BackendError> {
        let transient =
            |why: &dyn fmt::Display| self.cannot_connect(BackendErrorKind::Transient, why);
        let options = self.options();
        let listener = self
            .login_timeout
            .run(self.connect(options.clone()), |_| Error::PoolTimedOut)
            .await
            .map_err(|error| match (server_error(&error), error) {
                (Some(it), _) => self
                    .cannot_connect(it.kind_at_login(false), &it.message)
                    .with_cause(it.cause_at_login()),
                (_, error @ (Error::Configuration(_) | Error::Tls(_))) => {
                    let cause = matches!(error, Error::Tls(_)).then_some(BackendErrorCause::Tls);
                    self.cannot_connect(BackendErrorKind::Permanent, &error)
                        .with_cause(cause)
                }
                // sqlx retries while the server refuses connections, and does not report the cause.
                (_, Error::PoolTimedOut) => {
                    transient(&"timed out while waiting for sqlx to open a connection")
                }
                (_, error) => transient(&error),
            })?;
        let owned = Owned {
            listener: Some(listener),
            on_message,
        };
        let set_up = timeout(LOGIN_TIMEOUT, set_up(owned, &options)).await;
        match set_up.map_err(|error| transient(&error))? {
            Ok(Some(connection)) => Ok(Box::new(connection)),
            Ok(None) => Err(read_only(self)),
            Err(failure) => Err(transient(&BackendError::from(failure))),
        }
    }
}

/// Starts the task of a new connection. Returns `None` if the server rejects writes.
async fn set_up(mut owned: Owned, options: &PgConnectOptions) -> Result<Option<Serial>, Failure> {
    let is_shared = !is_own_session(&mut owned, options).await?;
    let login = is_shared.then(|| Login::new(options.get_options()));
    // The next query measures the round trip.
    let connection = Serial::start(owned, Duration::MAX, login);
    for check in READ_ONLY_CHECKS {
        let rows = connection.query(check).await?;
        if rows.first().and_then(|row| row.text(0)) != Some("on") {
            return Ok(Some(connection));
        }
    }
    Ok(None)
}

/// Whether the session was started by this login, so that only the pool's `after_connect` can have
/// changed its settings. A pooler logs in by itself, and applies a client's name with `SET`.
async fn is_own_session(owned: &mut Owned, options: &PgConnectOptions) -> Result<bool, Failure> {
    let query = "SELECT name FROM set_config('application_name', NULL, true) AS name";
    let reply = owned.send(query).await;
    let name_at_login = reply.results.iter().flatten().find_map(|row| row.text(0));
    let is_own = name_at_login == options.get_application_name();
    reply.failure.map_or(Ok(is_own), Err)
}

impl fmt::Display for Sibling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = self.pool.connect_options();
        match options.get_socket() {
            Some(folder) => write!(f, "{}:{}", folder.display(), options.get_port()),
            None => write!(f, "{}:{}", options.get_host(), options.get_port()),
        }
    }
}

/// A connection in its task.
struct Owned {
    /// `None` only while this value is dropped.
    listener: Option<PgListener>,
    on_message: OnMessage,
}

impl Wire for Owned {
    /// After an error, sqlx reads the `ReadyForQuery` before it sends the next request.
    async fn send(&mut self, text: &str) -> Reply {
        let mut reply = Reply::default();
        let Some(listener) = &mut self.listener else {
            return reply;
        };
        let mut messages = listener.fetch_many(raw_sql(text));
        let mut rows = Vec::new();
        while let Some(message) = messages.next().await {
            match message {
                Ok(Either::Right(row)) => rows.push(text_row(&row)),
                Ok(Either::Left(_completed)) => reply.results.push(mem::take(&mut rows)),
                Err(error) => {
                    reply.failure = Some(failure(error));
                    break;
                }
            }
        }
        reply
    }

    /// The task ends after this, so sqlx does not silently reconnect.
    async fn closed(&mut self) {
        while let Some(listener) = &mut self.listener
            && let Ok(Some(message)) = listener.try_recv().await
        {
            (self.on_message)(message.process_id().into(), message.payload());
        }
    }
}

/// Dropping a listener spawns a task, which would wait forever on an unresponsive connection. On a
/// runtime that has shut down, that task is dropped immediately, which closes the socket.
impl Drop for Owned {
    fn drop(&mut self) {
        if let Ok(runtime) = Builder::new_current_thread().build() {
            let ended = runtime.handle().clone();
            runtime.shutdown_background();
            let _entered = ended.enter();
            self.listener = None;
        }
    }
}

/// The values of a simple query are text, whatever their types.
fn text_row(row: &PgRow) -> Row {
    let values = (0..row.len()).map(|index| {
        row.try_get_unchecked::<Option<&str>, _>(index)
            .ok()
            .flatten()
            .into()
    });
    Row(values.collect())
}

fn server_error(error: &Error) -> Option<ServerError> {
    let answer = error
        .as_database_error()?
        .try_downcast_ref::<PgDatabaseError>()?;
    Some(ServerError {
        code: answer.code().to_owned(),
        message: answer.message().to_owned(),
        is_fatal: matches!(answer.severity(), PgSeverity::Fatal | PgSeverity::Panic),
    })
}

/// The failure of a request that was sent.
fn failure(error: Error) -> Failure {
    match server_error(&error) {
        Some(server_error) => Failure::Refused(server_error),
        None => BackendError::unknown(error.to_string())
            .with_source(error)
            .with_source_in_message()
            .into(),
    }
}
