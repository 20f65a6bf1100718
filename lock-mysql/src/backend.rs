//! The public types.

use std::error::Error;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::kit::{
    Boxed, CredentialsSource, LoginPauses, Logins, Reconnecting, RecoveryPause, boxed,
};
use lock_core::backend::{BackendError, SharedRuntime, plaintext_password};
use lock_record::RecordBackend;
use tokio::sync::watch;

use crate::login::Login;
use crate::ordered::OrderedRecords;
use crate::pool::Server;
use crate::queue::Queue;
use crate::store::Rows;
use crate::table::{DEFINITION, Table};
use crate::url::{Mode, Url};

/// A lock backend on MySQL or MariaDB: see the [`guide`](crate::guide). Clones share their
/// connections.
///
/// ```
/// # use lock_mysql::{MysqlBackend, lock_core::Locks};
/// # #[fixtures::example(mysql)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let backend = MysqlBackend::connect("mysql://app:password@localhost/shop").await?;
/// backend.create_table().await?;
/// let guard = Locks::new(backend).lock("report").acquire().await?;
/// # Ok(()) }
/// ```
///
/// # Connections
///
/// A backend has one connection, up to eight under load, and up to ten more for its waiters. Up to
/// 128 writes that are pending at the same time, such as renewals, are batched into one statement.
/// The timeout of a login is 15 s at first, and grows each time a login times out.
///
/// If the server has too many connections and rejects a login of this process, the process closes
/// the connections that its waiters use. The waiters of other processes keep their connections.
///
/// The client disconnects from a server that is `read_only`, even if its account could still write
/// there, and from a server that returns an unknown error code. Each write statement checks the
/// variable `read_only`. With `binlog_format=STATEMENT`, that makes the server log a warning for
/// each write, although replicas still get the same rows. The formats `ROW` and `MIXED` cause no
/// warning.
///
/// A request waits one second for a locked row or table, and then fails with a transient error.
///
/// # Waiters
///
/// Waiters form a queue by blocking in the server's `GET_LOCK` function, and write nothing. Only
/// the lock's row in the table decides who the holder is, so a fault in the queue can delay a
/// grant, but cannot cause a second holder. The first waiter learns of a release immediately, or at
/// the latest within 250 ms.
///
/// - A backend has up to ten connections for waiting in `GET_LOCK`. A waiter that gets the lock may
///   keep its connection, to notify the next waiter when it releases the lock. At most two
///   connections are kept in this way.
/// - A waiter needs an open connection to join the server's `GET_LOCK` queue. While it connects,
///   later waiters can overtake it.
/// - If the server rejects `GET_LOCK`, as some versions of Galera do, waiters poll instead.
/// - If MariaDB's `max_statement_time` interrupts `GET_LOCK`, the waiter goes to the end of the
///   server's queue.
/// - A waiter that is killed or frozen delays the others by at most 5 s.
/// - Once a lock has been free for 10 s, any attempt can acquire it, even if other waiters are
///   queued.
#[derive(Debug, Clone)]
pub struct MysqlBackend(pub(crate) OrderedRecords);

lock_record::forward_backend!(MysqlBackend);

impl MysqlBackend {
    /// The SQL statement that creates the table of the locks, for use in the application's schema
    /// migrations. The backend rejects a table with a different layout.
    pub const TABLE: &str = DEFINITION;

    /// Connects to the database at [`url`](crate::guide#urls).
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or the server rejects the login, is read-only, or does not respond
    /// within 15 s.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future only abandons the connection.
    ///
    /// ```
    /// # use lock_mysql::{MysqlBackend, lock_core::Locks};
    /// # #[fixtures::example(mysql)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = MysqlBackend::connect("mysql://app:password@localhost/shop").await?;
    /// # backend.create_table().await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect().await
    }

    /// Returns a builder for the database at `url`.
    ///
    /// ```
    /// # use lock_mysql::MysqlBackend;
    /// # async fn read_user_and_password() -> std::io::Result<(String, String)> {
    /// #     Ok(("app".to_owned(), "password".to_owned()))
    /// # }
    /// # #[fixtures::example(mysql)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = MysqlBackend::builder("mysql://app@localhost/shop")
    ///     .with_credentials(read_user_and_password)
    ///     .connect()
    ///     .await?;
    /// # backend.create_table().await?;
    /// # fixtures::examples::take_a_lock_on(backend).await }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> MysqlBackendBuilder {
        MysqlBackendBuilder {
            url: url.as_ref().to_owned(),
            credentials: None,
            margin: None,
            recovery_pause: None,
        }
    }

    /// Creates the table if it is missing, and deletes some old rows.
    ///
    /// # Errors
    ///
    /// If the table has another layout, or the server rejects the statement or does not respond.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the table may or may not have been created. It is safe to call
    /// this method again.
    pub async fn create_table(&self) -> Result<(), BackendError> {
        self.create_table_boxed().await
    }

    /// Keeps the code for requests out of the caller's crate.
    fn create_table_boxed(&self) -> Boxed<'_, Result<(), BackendError>> {
        boxed(async move {
            let table = &self.0.store().table;
            table.create().await?;
            // Locks work without the permission to delete.
            let _ = table.clean().await;
            Ok(())
        })
    }

    /// Makes waiters poll, so that they need no connections of their own. A waiter that polls does
    /// not join the server's [FIFO queue](crate::guide#waiting), so it can overtake the waiters of
    /// other clients.
    #[must_use]
    pub const fn without_wakeups(mut self) -> Self {
        self.0.has_wakeups = false;
        self
    }
}

/// A builder that configures and connects a [`MysqlBackend`]. `Debug` does not print the URL.
///
/// # URLs
///
/// The URL is `mysql://user[:password]@host[:port]/database[?name=value&..]`.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `table` | the name of the table, by default `fencelock`. It may contain ASCII letters, digits and `_` |
/// | `recovery_pause` | the length of the [recovery pause](Self::with_recovery_pause), such as `10s` or `0` |
/// | `socket` | the path of a Unix socket, in place of the host. It uses no TLS |
/// | `ssl-mode` | `disabled`, `preferred` (the default), `required`, `verify_ca` or `verify_identity` |
/// | `ssl-ca` | the CA certificates as PEM, in place of those of the system |
/// | `ssl-cert`, `ssl-key` | the client's certificate and its private key |
/// | `user`, `password` | override the user and password before the host |
///
/// A URL that was written for another MySQL client library is accepted too. Its settings for pools,
/// timeouts and character sets are ignored. Each of its TLS settings is either applied, or rejected
/// with an error that names the setting. If a URL has several, the strictest one applies.
///
/// MariaDB's login plugin `ed25519` works. The plugin `mysql_clear_password` needs a Unix socket,
/// or an `ssl-mode` that requires TLS.
///
/// # TLS
///
/// The page "Stores" (`fencelock::guide::stores`) has a table of all TLS modes. Unlike in sqlx,
/// `ssl-mode=required` always verifies the server's certificate. So that mode needs `ssl-ca` if the
/// server uses the certificate that MySQL generates for itself.
///
/// After a failed TLS handshake the client backs off, because the server blocks a host after 100
/// failed handshakes. The delay doubles up to 15 minutes, so it can take that long to notice a
/// corrected certificate.
#[derive(Clone)]
#[must_use = "it does nothing until `connect` or `connect_lazy` is called"]
pub struct MysqlBackendBuilder {
    url: String,
    credentials: Option<CredentialsSource>,
    margin: Option<Duration>,
    recovery_pause: Option<RecoveryPause>,
}

impl MysqlBackendBuilder {
    /// Calls `ask` for the user and password at each login, to support password rotation. If `ask`
    /// returns an empty user name, the user in the URL is used. The callback's error must not
    /// contain a secret.
    pub fn with_credentials<R, E>(mut self, ask: impl Fn() -> R + Send + Sync + 'static) -> Self
    where
        R: Future<Output = Result<(String, String), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.credentials = Some(CredentialsSource::new(ask));
        self
    }

    /// Sets how much the clocks of the old and the new primary may differ in a failover. Default: 2
    /// s. If a holder dies, its lock stays busy for up to its ttl plus this margin.
    ///
    /// The client reads the server's clock once a minute, which adds a round trip to the attempt
    /// that triggers the read.
    pub const fn with_margin(mut self, margin: Duration) -> Self {
        self.margin = Some(margin);
        self
    }

    /// Sets how long a promoted replica grants no new lock, instead of `recovery_pause` in the URL.
    /// Default: 30 s, the default ttl. Use the same length in all processes.
    ///
    /// Zero turns the pause off, which is safe if a failover loses no commits.
    pub const fn with_recovery_pause(mut self, length: Duration) -> Self {
        self.recovery_pause = Some(RecoveryPause::new(length));
        self
    }

    /// Connects to the database.
    ///
    /// # Errors
    ///
    /// See [`MysqlBackend::connect`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops waiting for the connection. No lock is affected.
    pub async fn connect(self) -> Result<MysqlBackend, BackendError> {
        self.connect_boxed().await
    }

    /// Keeps the code for connecting out of the caller's crate.
    fn connect_boxed(self) -> Boxed<'static, Result<MysqlBackend, BackendError>> {
        boxed(async move {
            let backend = self.connect_lazy()?;
            backend.0.sample_clock().await?;
            Ok(backend)
        })
    }

    /// Returns a backend that connects at its first call.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or a certificate that it names cannot be read.
    pub fn connect_lazy(self) -> Result<MysqlBackend, BackendError> {
        let mut url = Url::parse(&self.url)?;
        url.recovery_pause = self.recovery_pause.unwrap_or(url.recovery_pause);
        let credentials = self.credentials;
        let has_password = credentials.is_some() || !url.password.is_empty();
        if has_password && !url.is_local() && url.tls.mode < Mode::Required {
            let advice = "add ssl-mode=required to the URL, and also ssl-ca if the server's \
                          certificate is from a private CA";
            plaintext_password::warn(&[url.server.to_string()], advice);
        }
        let login = Login {
            url,
            logins: Logins::new(LoginPauses::counting_handshakes(), credentials),
            at_limit: watch::Sender::default(),
            is_denied: false.into(),
            last_server: Mutex::default(),
        };
        login.tls()?;
        let no_thread = || BackendError::transient("cannot start the library's background thread");
        let runtime = SharedRuntime::get().ok_or_else(no_thread)?;
        let table = Table::new(Reconnecting::on(runtime.clone(), Server(Arc::new(login))));
        let queue = Queue::new(table.clone(), runtime.clone());
        let records = RecordBackend::new(Rows::new(table, runtime));
        Ok(MysqlBackend(OrderedRecords {
            records: Arc::new(match self.margin {
                Some(margin) => records.with_margin(margin),
                None => records,
            }),
            queue,
            has_wakeups: true,
        }))
    }
}

impl fmt::Debug for MysqlBackendBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MysqlBackendBuilder")
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_table_keeps_the_contract_of_a_record_store() {
        let server = lock_testkit::server::MysqlServer::start_with(&["--default-time-zone=+09:00"]);
        let builder = MysqlBackend::builder(server.url()).with_margin(Duration::ZERO);
        let backend = builder.connect().await.unwrap();
        backend.create_table().await.unwrap();
        backend.0.check_extended("").await.unwrap();
    }
}
