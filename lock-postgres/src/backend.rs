//! The public type: what it is connected to, and the set-up of its table.

use std::fmt;
use std::sync::Arc;

use lock_core::BackendError;
use lock_core::backend::SharedRuntime;
use lock_core::backend::kit::CredentialsSource;
use lock_core::backend::kit::within;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{Client, Config, Socket};

use crate::client::{Borrowed, Connector};
use crate::connections::{Connections, Server};
use crate::database::Transport;
use crate::driver::Driver;
use crate::listener::Listener;
use crate::locks::Store;
use crate::statement::TableName;
use crate::{table, url};

/// A lock backend on PostgreSQL. Clones share their connections.
///
/// Create its table first: run [`TABLE`](Self::TABLE) and [`MIGRATION`](Self::MIGRATION) in your
/// migrations, or call [`migrate`](Self::migrate). The [`guide`](crate::guide) describes the
/// permissions of the user, poolers and failover.
///
/// ```
/// # use lock_postgres::{PostgresBackend, lock_core::Locks};
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let backend = PostgresBackend::connect("postgres://app@localhost/shop").await?;
/// backend.migrate().await?;
/// let guard = Locks::new(backend).lock("report").acquire().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct PostgresBackend {
    pub(crate) store: Arc<Store>,
    /// `None` if waiters are not woken.
    pub(crate) listener: Option<Listener>,
    /// Whether releases send messages.
    pub(crate) wakes: bool,
    pub(crate) survives_restart: bool,
    /// For the URL of a listener.
    pub(crate) credentials: Option<CredentialsSource>,
}

impl PostgresBackend {
    /// The statement that creates the table of the locks, for migrations. It is enough for
    /// exclusive locks.
    pub const TABLE: &'static str = table::TABLE;

    /// The statement that adds shared locks, semaphores and the queue of waiters to the
    /// [table](Self::TABLE). It can be repeated, and can run while processes use the table.
    ///
    /// Lock requests wait from this statement until the end of its transaction. So give it a
    /// migration of its own.
    pub const MIGRATION: &'static str = table::MIGRATION;

    /// The statement that checks a lock in a transaction, for a program that has only the key and
    /// the fencing token. With a guard, use [`check_statement`](Self::check_statement). Its
    /// parameters are the key as bytes and the token as a 64-bit integer. It uses the table that
    /// `search_path` finds.
    ///
    /// It raises an error (SQLSTATE 22P02) if the lock is not held with this token. Otherwise the
    /// next holder waits for the end of the transaction. Above `READ COMMITTED` it must be the
    /// transaction's first statement. With an older snapshot it can pass after a release, and in a
    /// rare race after the next grant.
    ///
    /// **Warning:** it protects nothing outside a transaction, in a savepoint that is rolled back,
    /// or in a `WITH` that is not used. It sets no time limit: a holder that freezes in the
    /// transaction blocks the lock until its session ends.
    ///
    /// ```no_run
    /// # use lock_postgres::{PostgresBackend, lock_core::LockGuard, tokio_postgres::Transaction};
    /// # type Error = Box<dyn std::error::Error>;
    /// # async fn check(transaction: &Transaction<'_>, guard: &LockGuard) -> Result<(), Error> {
    /// let key = guard.key().as_str().as_bytes();
    /// let token = i64::try_from(guard.fencing_token().ok_or("no fencing token")?.get())?;
    /// transaction.execute(PostgresBackend::CHECK, &[&key, &token]).await?;
    /// # Ok(()) }
    /// ```
    pub const CHECK: &'static str = include_str!("sql/check.sql");

    /// Connects to the database at `url`, as in `postgres://user:password@host/database`. The
    /// [guide](crate::guide#urls) lists the parameters and the variables that count.
    ///
    /// One connection is enough. Up to four more are opened under load, and one while tasks wait.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or there is no connection.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost but the connection.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = PostgresBackend::connect("postgres://app:password@localhost/shop").await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect().await
    }

    /// Like [`connect`](Self::connect), but connects at the first call. For a service that starts
    /// before its database.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = PostgresBackend::connect_lazy("postgres://app@localhost/shop")?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn connect_lazy(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect_lazy()
    }

    /// Like [`connect_lazy`](Self::connect_lazy), with settings and a TLS library of the
    /// application's. No variable or file adds to the settings.
    ///
    /// With a TLS library, a password goes over a network only encrypted, unless the settings
    /// disable that.
    ///
    /// # Errors
    ///
    /// If the system has no thread left.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # use lock_postgres::tokio_postgres::{Config, NoTls};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let mut config = Config::new();
    /// config.host("localhost").user("app").dbname("shop");
    /// let locks = Locks::new(PostgresBackend::from_config(config, NoTls)?);
    /// # Ok(()) }
    /// ```
    pub fn from_config<T>(config: Config, tls: T) -> Result<Self, BackendError>
    where
        T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
        T::Stream: Send + Sync,
        T::TlsConnect: Send + Sync,
        <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        Self::own(Connector::from_config(config, tls), TableName::default())
    }

    pub(crate) fn own(driver: impl Driver, table: TableName) -> Result<Self, BackendError> {
        let (server, runtime) = (Server::new(driver), runtime()?);
        let connections = Connections::new(server.clone(), runtime.clone());
        Ok(Self {
            listener: Some(Listener::new(server, runtime, None)),
            ..Self::new(Transport::Own(connections), table)
        })
    }

    fn new(transport: Transport, table: TableName) -> Self {
        Self {
            store: Store::new(transport, table),
            listener: None,
            wakes: true,
            survives_restart: true,
            credentials: None,
        }
    }

    /// Uses a client of the application's, which also replaces it when its connection has ended.
    /// Prefer [`connect`](Self::connect): connections that the store owns are safer and faster.
    ///
    /// The client is of tokio-postgres 0.7, which this crate exports.
    /// While it is in a transaction, requests change nothing and fail with a transient error.
    ///
    /// Waiters are not woken but poll: see
    /// [`with_listener`](Self::with_listener). Locks are renewed only while the application does
    /// not block the runtime of the connection. A long list of locks delays all other requests of
    /// this client until it is read or dropped.
    ///
    /// ```
    /// # use std::sync::Arc;
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # use lock_postgres::tokio_postgres::{self, NoTls};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let (client, connection) = tokio_postgres::connect("host=localhost user=app", NoTls).await?;
    /// tokio::spawn(connection);
    /// let locks = Locks::new(PostgresBackend::from_client(Arc::new(client)));
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn from_client(client: Arc<Client>) -> Self {
        let transport = Transport::Borrowed(Borrowed::Client(client));
        Self::new(transport, TableName::default())
    }

    /// Uses a pool of the application's. What [`from_client`](Self::from_client) says applies too.
    ///
    /// The pool is of deadpool-postgres 0.14 or 0.15, and cargo may choose another of them for this
    /// crate than the application has. Then use the exported one, or
    /// run `cargo update deadpool-postgres@0.15 --precise 0.14.1`.
    ///
    /// **Warning:** renewals wait for a connection of the pool. If the application keeps all of
    /// them for a ttl, its locks are lost.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # use lock_postgres::deadpool_postgres::Pool;
    /// # async fn doc(pool: Pool) -> Result<(), Box<dyn std::error::Error>> {
    /// // The listener wakes waiters, which would poll otherwise.
    /// let backend = PostgresBackend::from_pool(pool.clone())
    ///     .with_listener("postgres://app@localhost/shop")?;
    /// let locks = Locks::new(backend);
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "deadpool")]
    #[must_use]
    pub fn from_pool(pool: deadpool_postgres::Pool) -> Self {
        let transport = Transport::Borrowed(Borrowed::Pool(pool));
        Self::new(transport, TableName::default())
    }

    /// Uses the table in this schema, whatever the `search_path` is. `?schema=` in a URL does the
    /// same. The name is taken as it is, with capitals and without quotes.
    ///
    /// # Errors
    ///
    /// If the name is empty or too long.
    pub fn with_schema(mut self, schema: impl AsRef<str>) -> Result<Self, BackendError> {
        let transport = self.store.database.transport.clone();
        self.store = Store::new(transport, TableName::in_schema(schema.as_ref())?);
        Ok(self)
    }

    /// Wakes waiters over a connection to `url`. For a client or a pool of the application's, and
    /// for a backend that connects to a pooler, which does not pass messages on: `url` leads to the
    /// server itself. The function of `with_credentials` is asked for this connection too.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    pub fn with_listener(mut self, url: impl AsRef<str>) -> Result<Self, BackendError> {
        let connector = Connector::from_url(url::parse(url.as_ref())?, self.credentials.clone())?;
        let (server, locks) = (Server::new(connector), Arc::clone(&self.store.database));
        self.listener = Some(Listener::new(server, runtime()?, Some(locks)));
        self.wakes = true;
        Ok(self)
    }

    /// Waiters are not woken but poll, and are served in no order. This
    /// saves a connection. Releases send no `NOTIFY`, so the waiters of other processes poll too.
    #[must_use]
    pub fn without_wakeups(mut self) -> Self {
        (self.listener, self.wakes) = (None, false);
        self
    }

    /// Declares that the table is unlogged (`ALTER TABLE fencelock SET UNLOGGED`). Grants then do
    /// not wait for the disk, and a crash or a failover forgets all locks.
    #[must_use]
    pub const fn with_unlogged_table(mut self) -> Self {
        self.survives_restart = false;
        self
    }

    /// Creates the table of the locks if there is none, with all columns. A table that exists is
    /// not changed.
    ///
    /// # Errors
    ///
    /// If the server refuses it or does not answer within 45 s. Also if no schema is named, and the
    /// table is in one that the `search_path` does not find: a second table would not exclude its
    /// locks.
    ///
    /// # Cancel safety
    ///
    /// The table may or may not have been created.
    pub async fn create_table(&self) -> Result<(), BackendError> {
        within(table::CHANGE_TIMEOUT, self.store.database.create_table())
            .await
            .map(drop)
    }

    /// [Creates](Self::create_table) the table, or runs the [migration](Self::MIGRATION) if the
    /// table lacks it. The user needs that permission only if there is something to do.
    ///
    /// # Errors
    ///
    /// Those of [`create_table`](Self::create_table). Also if another transaction uses the table
    /// for half a minute.
    ///
    /// # Cancel safety
    ///
    /// The table may or may not have been changed. You may call it again.
    pub async fn migrate(&self) -> Result<(), BackendError> {
        within(table::CHANGE_TIMEOUT, self.store.database.migrate()).await
    }
}

/// The runtime for our own connections.
fn runtime() -> Result<SharedRuntime, BackendError> {
    SharedRuntime::get().ok_or_else(|| BackendError::transient("the system has no thread left"))
}

impl fmt::Debug for PostgresBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresBackend")
            .field("listener", &self.listener)
            .finish_non_exhaustive()
    }
}
