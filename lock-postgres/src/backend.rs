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
///
/// # Permissions
///
/// The user needs `SELECT`, `INSERT`, `UPDATE` and `DELETE` on the table, `USAGE` on its schema,
/// and a policy if the table has row-level security. `DELETE` is only needed to delete old rows.
/// The first attempt names a missing table or permission.
///
/// # Connections
///
/// A backend needs one session, and opens up to seven more under load. It closes those after 5 to
/// 10 idle seconds, and the spare one for renewals after 10 to 20.
///
/// A connection that is closed or gets no replies is replaced. With several hosts, the client moves
/// to the one that accepts writes. A replaced session stays in the server while it waits for a
/// standby or for the table, so allow 15 sessions in all. While four are stuck, a request that
/// needs a new connection fails with a transient error.
///
/// Requests that are ready together share a commit, so slow commits do not limit the number of held
/// locks. `extend` and `renew_for` share the statement of the renewals, and take up to four round
/// trips. The default timeouts work at a round trip of 400 ms.
///
/// # Which failures are retried
///
/// | Failure | Kind of the error | `acquire` |
/// |---|---|---|
/// | no connection, too many connections, a server that starts, stops or is a standby, a full disk, a serialization failure, a row or table that another transaction has locked | `Transient`: not applied | retries |
/// | no reply in time, a connection that breaks, or a session that the server ends | `Unknown`: perhaps applied | retries, and releases a grant that may exist |
/// | wrong credentials, a certificate that is not trusted, a missing database, table or permission | `Permanent`: not applied | returns the error; retries for up to two minutes if locks have worked before |
///
/// A crash of the server can undo a release of the last second, except a forced one.
///
/// # Waiters
///
/// Waiters enter a queue in the lock's row, and a release sends `NOTIFY` to the next processes in
/// it. The server wakes every session that listens, so releases get slower if many processes wait,
/// for any locks in the database.
///
/// While a lock changes hands every 25 ms or faster, the next exclusive waiter *parks* its attempt:
/// the statement waits in the server for an advisory lock of the holder, and runs right after the
/// release. The row still decides the holder, and your own advisory locks are never released.
///
/// A backend parks for one lock at a time. It does not park behind a pooler, on sqlx or a client of
/// yours, or without the permission for the advisory functions.
///
/// While a lock has a parked waiter, or more than four waiters, listeners outside the queue, such
/// as `fencelock watch`, are told of at most four releases a second.
///
/// The server logs an error each time that a request has waited 50 ms for a row that another
/// transaction has locked, or a parked attempt for a frozen holder. The waiter keeps its place in
/// the queue.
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
    /// [table](Self::TABLE). It is idempotent. Running processes keep their locks, and notice the
    /// new columns without a restart.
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
    /// Behind a pooler without prepared statements, send the parameters with their types, `BYTEA`
    /// and `INT8`.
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
    /// [builder](crate::PostgresBackendBuilder) lists the parameters and the variables that count.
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
    /// The backend never closes the connection, and changes no setting of its session. It leaves
    /// prepared statements there, whose names begin with `fencelock_`.
    ///
    /// **Warning:** after a failover, the client stays on the old primary for as long as its
    /// connection is open. Requests fail if that server is read-only. If it still accepts writes,
    /// it grants locks that the new primary grants too.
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
    /// **Warning:** after a failover, the pool's open connections stay on the old primary until the
    /// application or that server closes them. Requests over them fail if the server is read-only.
    /// If it still accepts writes, it grants locks that the new primary grants too.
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
    /// You must create the schema first. If no schema is named, and the `search_path` finds no
    /// table but another schema has one, the error names that schema. If several schemas have such
    /// a table, a warning names them.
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
    /// A warning says if the server at `url` rejects the connection, or if `url` leads to a pooler
    /// or to another database.
    ///
    /// If this connection does not work, waiters keep their FIFO order and poll.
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
    /// not wait for the disk, and a crash or a failover loses all locks. Fencing tokens still grow.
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
    /// Creating the table needs `CREATE` on its schema, which new users lack in `public` from
    /// PostgreSQL 15 on. Only the owner of the table can migrate it.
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
