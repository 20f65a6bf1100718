//! The public backend type: its constructors, and the set-up of its table.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::kit::{Boxed, CredentialsSource, RecoveryPause, boxed, within};
use lock_core::backend::{BackendError, SharedRuntime};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{Config, Socket};

use crate::client::Connector;
use crate::connections::{Connections, Server};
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
/// # #[fixtures::example(postgres)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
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
/// The first attempt reports a missing table or permission.
///
/// # Connections
///
/// A backend needs one session, and opens up to seven more under load. It closes the extra sessions
/// after 5 to 10 idle seconds, except for one session that is reserved for renewals, which it
/// closes after 10 to 20 idle seconds.
///
/// With sqlx and behind a pooler, each connection has one request in flight, and a renewal waits
/// for at most one other request. Up to 128 calls share the next request, or fewer if commits are
/// slow, and each has a transaction of its own. That needs `DO` blocks, `PREPARE` and `EXECUTE`. If
/// the pooler or the database rejects them, calls are sent one by one, which is slow at a high
/// latency.
///
/// tokio-postgres logs these shared requests at the level `debug`, with the target
/// `tokio_postgres::simple_query`. They contain the owners of locks, with which a reader of the log
/// could release the locks.
///
/// Each row of a response must return a random number from its call. If a row belongs to another
/// request, or a required row is missing, the outcome is unknown, and the backend replaces the
/// connection. An error has no such number, so the backend trusts it, but never counts it as a
/// grant or a renewal. `begin_checked` runs on your own connection, and trusts its reply.
///
/// The backend replaces a closed or unresponsive connection. With several hosts, it switches to the
/// one that accepts writes.
///
/// After the backend replaces a connection, the old session can remain stuck on the server, waiting
/// for a synchronous standby or for a lock on the table. The backend keeps such sessions from
/// piling up: while four or more are stuck, a request that needs a new connection fails with a
/// transient error. The connection that is reserved for renewals has a higher limit. Configure the
/// server for up to 15 sessions per backend, including stuck ones.
///
/// Concurrent requests are batched into one commit, so slow commits do not limit how many locks the
/// backend can keep renewed. Calls of `extend` and `renew_for` join the same batches as renewals,
/// and take up to four round trips. The default timeouts are long enough for a network round-trip
/// time of 400 ms.
///
/// # Which failures are retried
///
/// | Failure | Error kind | `acquire` |
/// |---|---|---|
/// | no connection, too many connections, a server that is starting, stopping or a standby, a recovery pause, a full disk, a serialization failure, a row or table that another transaction has locked | `Transient`: not applied | retries |
/// | no reply in time, a connection that breaks, or a session that the server terminates | `Unknown`: possibly applied | retries, and releases a grant that may exist |
/// | wrong credentials, a certificate that is not trusted, a missing database, table or permission | `Permanent`: not applied | returns the error; retries for up to two minutes if locks have worked before |
///
/// A server crash can undo the lock releases of the last second before the crash. It does not undo
/// forced releases.
///
/// # Waiters
///
/// Waiters enter a queue in the lock's row, and a release sends `NOTIFY` to the next processes in
/// the queue. The server wakes every listening session, so releases slow down if many processes are
/// waiting for locks in the database, even for different locks.
///
/// If a lock gets a new holder every 25 ms or faster, the next exclusive waiter *parks* its
/// attempt: its statement blocks in the server, and runs right after the release. The statement
/// blocks on a PostgreSQL advisory lock that the holder has taken. That advisory lock is only a
/// signal, and the lock's row still determines who holds the lock. The backend never releases your
/// application's advisory locks.
///
/// A backend parks attempts (lets them wait in the server until the holder releases the lock) for
/// only one lock at a time. It parks no attempts if it connects through a pooler, if it uses
/// sqlx, or if its user may not call PostgreSQL's advisory lock functions.
///
/// Clients that only observe a lock, such as `fencelock watch`, are not notified of every release
/// of a contended lock. They get at most four notifications per second in these cases:
///
/// - The lock has more than four waiters.
/// - The next waiter has parked its attempt: its SQL statement blocks in the server until the lock
///   is released.
///
/// PostgreSQL cancels any statement of the backend that has been blocked for 50 ms, and logs an
/// error each time. A statement can be blocked that long in two cases:
///
/// - Another transaction has locked the row that the statement needs.
/// - The statement is an attempt that blocks until the holder releases the lock, and the holder's
///   process is frozen.
///
/// A waiter whose attempt is cancelled keeps its place in the store's queue.
#[derive(Clone)]
pub struct PostgresBackend {
    pub(crate) store: Arc<Store>,
    /// `None` if waiters are not woken.
    pub(crate) listener: Option<Listener>,
    /// Whether releases send wake-ups.
    pub(crate) wakes: bool,
    pub(crate) survives_restart: bool,
    /// The credentials callback, kept for the connection of `with_listener`.
    pub(crate) credentials: Option<CredentialsSource>,
}

impl PostgresBackend {
    /// The statement that creates the lock table, for use in migrations. It is sufficient for
    /// exclusive locks. It also revokes the permissions of Supabase's roles `anon` and
    /// `authenticated` on the table, if these roles exist.
    pub const TABLE: &'static str = table::TABLE;

    /// The statement that adds shared locks, semaphores and the queue of waiters to the
    /// [table](Self::TABLE). It is idempotent. Running processes keep their locks, and notice the
    /// new columns without a restart.
    ///
    /// This statement blocks lock requests until its transaction ends, so put it in a separate
    /// migration.
    pub const MIGRATION: &'static str = table::MIGRATION;

    /// The statement that checks a lock in a transaction, for a program that has only the key and
    /// the fencing token. With a guard, use [`check_statement`](Self::check_statement). The
    /// parameters of this statement are the key as bytes and the token as a 64-bit integer. It uses
    /// the lock table that `search_path` finds.
    ///
    /// The statement raises an error (SQLSTATE 22P02) if the lock is not held with this token. If
    /// the check passes, the next holder waits until the transaction ends. At isolation levels
    /// above `READ COMMITTED`, run the check first in the transaction. If another statement runs
    /// first, the check reads that statement's older database snapshot. It then normally fails with
    /// SQLSTATE 40001 if another holder has acquired the lock, but it can pass after a release, and
    /// in a rare race even after the next grant.
    ///
    /// Behind a pooler without prepared statements, send the parameters with their types, `BYTEA`
    /// and `INT8`.
    ///
    /// **Warning:** the check protects nothing if it runs outside a transaction, in a savepoint
    /// that is rolled back, or in a `WITH` query whose result is not used. It sets no time limit: a
    /// holder that freezes in the transaction blocks the lock until its session ends.
    ///
    /// ```
    /// # use lock_postgres::tokio_postgres::{self, NoTls};
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let backend = PostgresBackend::connect("postgres://app@localhost/shop").await?;
    /// # backend.migrate().await?;
    /// # let locks = Locks::new(backend.clone());
    /// # let guard = locks.lock("account").acquire().await?;
    /// # let url = "postgres://app@localhost/shop";
    /// # let (mut client, connection) = tokio_postgres::connect(url, NoTls).await?;
    /// # tokio::spawn(connection);
    /// # let transaction = client.transaction().await?;
    /// let key = guard.key().as_str().as_bytes();
    /// let token = i64::try_from(guard.fencing_token().ok_or("no fencing token")?.get())?;
    /// transaction.execute(PostgresBackend::CHECK, &[&key, &token]).await?;
    /// # Ok(()) }
    /// ```
    pub const CHECK: &'static str = include_str!("sql/check.sql");

    /// Connects to the database at `url`, such as `postgres://user:password@host/database`. The
    /// [builder](crate::PostgresBackendBuilder) lists the supported parameters and environment
    /// variables.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or the connection fails.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future abandons the connection attempt, and has no other effect.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = PostgresBackend::connect("postgres://app:password@localhost/shop").await?;
    /// # backend.migrate().await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect().await
    }

    /// Like [`connect`](Self::connect), but connects on first use, so that a service can start
    /// before its database.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # PostgresBackend::connect("postgres://app@localhost/shop").await?.migrate().await?;
    /// let backend = PostgresBackend::connect_lazy("postgres://app@localhost/shop")?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn connect_lazy(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect_lazy()
    }

    /// Like [`connect_lazy`](Self::connect_lazy), but with the application's own configuration and
    /// TLS library. No environment variable or file is read.
    ///
    /// If `config` has a password and a remote host, the backend requires TLS, so that the password
    /// is encrypted. This does not apply if `tls` is `NoTls`, or if `config` disables TLS.
    ///
    /// # Errors
    ///
    /// If the background thread cannot be spawned.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # use lock_postgres::tokio_postgres::{Config, NoTls};
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # PostgresBackend::connect("postgres://app@localhost/shop").await?.migrate().await?;
    /// let mut config = Config::new();
    /// config.host("localhost").user("app").dbname("shop");
    /// # config.port(fixtures::examples::port());
    /// let locks = Locks::new(PostgresBackend::from_config(config, NoTls)?);
    /// # fixtures::examples::take_a_lock(locks).await }
    /// ```
    pub fn from_config<T>(config: Config, tls: T) -> Result<Self, BackendError>
    where
        T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
        T::Stream: Send + Sync,
        T::TlsConnect: Send + Sync,
        <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        let connector = Connector::from_config(config, tls);
        Self::own(connector, TableName::default(), RecoveryPause::WITHOUT_URL)
    }

    pub(crate) fn own(
        driver: impl Driver,
        table: TableName,
        pause: RecoveryPause,
    ) -> Result<Self, BackendError> {
        let server = Server::new(driver);
        let runtime = runtime()?;
        let connections = Connections::new(server.clone(), runtime.clone());
        Ok(Self {
            store: Store::new(connections, table, pause),
            listener: Some(Listener::new(server, runtime, None)),
            wakes: true,
            survives_restart: true,
            credentials: None,
        })
    }

    /// Uses the table in this schema, regardless of the `search_path`. `?schema=` in a URL does the
    /// same. The name is used verbatim: it is case-sensitive, and needs no quotes.
    ///
    /// You must create the schema first. If no schema is set, and the table exists only in a schema
    /// outside the `search_path`, requests fail with an error that names that schema. If several
    /// schemas have a lock table when the backend first looks for it, attempts fail until only one
    /// is left, unless the `search_path` has only one schema.
    ///
    /// # Errors
    ///
    /// If the name is empty or too long.
    pub fn with_schema(mut self, schema: impl AsRef<str>) -> Result<Self, BackendError> {
        let connections = Arc::clone(&self.store.database.connections);
        let table = TableName::in_schema(schema.as_ref())?;
        self.store = Store::new(connections, table, self.store.database.recovery.setting);
        Ok(self)
    }

    /// Sets how long a promoted standby grants no new lock, because it may lack the last grants of
    /// the old primary. The default is 30 s, and zero turns the pause off. `?recovery_pause=` in a
    /// URL does the same, unless sqlx or your own code parses that URL.
    ///
    /// Use the same length in all processes. If it is at least your longest ttl, it also covers a
    /// holder that is cut off from the server. Any other holder learns of its loss in time.
    ///
    /// Clients record their use of a server in a *marker*, a row of the lock table. That costs one
    /// request for each new connection, and one a minute while a process attempts or holds locks.
    /// If the standby's marker is more than three minutes old, new locks wait for only 2 s. In that
    /// time, a holder whose connection has closed reconnects and starts the full pause.
    ///
    /// # What the pause does not cover
    ///
    /// The page "Guarantees" (`fencelock::guide::guarantees`) lists the cases that no pause covers.
    /// On PostgreSQL, a lock can also have a second holder in these cases, until the first one's
    /// next renewal or its deadline:
    ///
    /// - The standby's marker is old, and no holder reaches the new primary within the 2 s. For
    ///   example, the old primary is unreachable and has not closed its connections, or a pooler
    ///   keeps the holders' connections open.
    /// - The standby has no marker, and a new process asks before a holder has reconnected. The
    ///   marker is missing if the table is unlogged, or if the standby has not received the first
    ///   use in 35 days.
    /// - Two standbys of the same primary are promoted one after the other, and get the same
    ///   timeline.
    /// - The server denies the marker or one of the functions `pg_current_wal_lsn`,
    ///   `pg_walfile_name`, `pg_control_system` and `pg_control_checkpoint`, which all users may
    ///   call by default. Locks work, and the process warns once. Amazon Aurora denies these
    ///   functions unless `wal_level` is `logical`. A failover within its cluster loses no commits,
    ///   so turn the pause off there.
    #[must_use]
    pub fn with_recovery_pause(mut self, length: Duration) -> Self {
        let connections = Arc::clone(&self.store.database.connections);
        let table = self.store.database.table.clone();
        self.store = Store::new(connections, table, RecoveryPause::new(length));
        self
    }

    /// Receives wake-ups over a separate connection to `url`, which must point directly to the
    /// server. Use this if the backend connects through a pooler, because a pooler does not forward
    /// notifications. The separate connection also uses the callback that was set with
    /// `with_credentials`.
    ///
    /// The backend logs a warning if the server rejects the connection, or if `url` points to a
    /// pooler or to another database.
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

    /// Disables wake-ups, which saves a connection. Waiters poll instead, and are served in no
    /// particular order. Releases send no `NOTIFY`, so the waiters of other processes poll too.
    #[must_use]
    pub fn without_wakeups(mut self) -> Self {
        (self.listener, self.wakes) = (None, false);
        self
    }

    /// Declares that the table is unlogged (`ALTER TABLE fencelock SET UNLOGGED`). Grants then do
    /// not wait for the disk, and a crash or a failover loses all locks. Fencing tokens still
    /// increase.
    #[must_use]
    pub const fn with_unlogged_table(mut self) -> Self {
        self.survives_restart = false;
        self
    }

    /// Creates the lock table with all columns, if it does not exist. An existing table keeps its
    /// columns, but gets its primary key back if an interrupted restore has left it without one.
    ///
    /// If the user owns the table, this also revokes the permissions of the roles `anon` and
    /// `authenticated`, through which Supabase serves tables over HTTP.
    ///
    /// # Errors
    ///
    /// If the server rejects the statement or does not respond within 45 s. The call also fails if
    /// no schema is set, and the table already exists in a schema outside the `search_path`. It
    /// does not create a second table, because each table could grant the same lock to a different
    /// holder. For the same reason, it fails if no schema is set and there are several tables.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the table may or may not have been created.
    pub async fn create_table(&self) -> Result<(), BackendError> {
        self.create_table_boxed().await
    }

    /// Keeps the code for requests out of the caller's crate.
    fn create_table_boxed(&self) -> Boxed<'_, Result<(), BackendError>> {
        boxed(async move {
            within(
                table::CHANGE_TIMEOUT,
                boxed(self.store.database.create_table()),
            )
            .await
            .map(drop)
        })
    }

    /// [Creates](Self::create_table) the table, or runs the [migration](Self::MIGRATION) if the
    /// table is not migrated yet. The user needs permission to create or alter the table only if
    /// the table is missing, lacks its primary key, or is not migrated.
    ///
    /// Creating the table needs `CREATE` on its schema, which new users lack in `public` from
    /// PostgreSQL 15 on. Only the owner of the table can migrate it.
    ///
    /// # Errors
    ///
    /// The same as those of [`create_table`](Self::create_table). The call also fails if another
    /// transaction blocks the migration for 30 seconds by using the table.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the table may or may not have been changed. It is safe to call
    /// this method again.
    pub async fn migrate(&self) -> Result<(), BackendError> {
        self.migrate_boxed().await
    }

    /// Keeps the code for requests out of the caller's crate.
    fn migrate_boxed(&self) -> Boxed<'_, Result<(), BackendError>> {
        boxed(
            async move { within(table::CHANGE_TIMEOUT, boxed(self.store.database.migrate())).await },
        )
    }
}

/// Returns the runtime for the backend's own connections.
fn runtime() -> Result<SharedRuntime, BackendError> {
    SharedRuntime::get()
        .ok_or_else(|| BackendError::transient("cannot start the library's background thread"))
}

impl fmt::Debug for PostgresBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresBackend")
            .field("listener", &self.listener)
            .finish_non_exhaustive()
    }
}
