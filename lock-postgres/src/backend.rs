//! The public type: what it is connected to, and how a statement gets there.

use std::fmt;
use std::sync::Arc;

use lock_core::BackendError;
use lock_core::backend::SharedRuntime;
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{Client, Config, Row, Socket};

use crate::argument::Argument;
use crate::connections::{CLEANING_INTERVAL, Connections, Subject};
#[cfg(feature = "deadpool")]
use crate::error::connect_failed;
use crate::error::{Failure, request_failed};
use crate::listener::Listener;
use crate::server::Server;
use crate::statement::Statement;

/// A lock backend on PostgreSQL. Clones share their connections.
///
/// Create its table first: run [`TABLE`](Self::TABLE) in a migration, or call
/// [`create_table`](Self::create_table). The [`guide`](crate::guide) describes the rights of the
/// user, poolers and failover.
#[derive(Clone)]
pub struct PostgresBackend {
    pub(crate) transport: Transport,
    /// `None` if waiters are not woken.
    pub(crate) listener: Option<Listener>,
    pub(crate) survives_restart: bool,
}

#[derive(Clone)]
pub(crate) enum Transport {
    Own(Arc<Connections>),
    Client(Arc<Client>),
    #[cfg(feature = "deadpool")]
    Pool(deadpool_postgres::Pool),
}

impl PostgresBackend {
    /// The statement that creates the table of the locks, for migrations.
    pub const TABLE: &'static str = include_str!("sql/table.sql");

    /// The statement that checks a lock in a transaction of the application. Its parameters are the
    /// key as bytes and the fencing token as a 64-bit integer.
    ///
    /// It raises an error if the lock is not held with this token any more. Otherwise the next
    /// holder waits for the end of the transaction, so all that it writes is written under the
    /// lock. Renewals and releases go on meanwhile.
    ///
    /// ```no_run
    /// use lock_core::LockGuard;
    /// use lock_postgres::PostgresBackend;
    /// use lock_postgres::tokio_postgres::Client;
    ///
    /// /// Changes nothing if the lock is lost.
    /// async fn deposit(
    ///     client: &mut Client,
    ///     lock: &LockGuard,
    ///     amount: i64,
    /// ) -> Result<(), Box<dyn std::error::Error>> {
    ///     let key = lock.key().as_str().as_bytes();
    ///     let token = lock.fencing_token().ok_or("this store has no fencing tokens")?;
    ///     let token = i64::try_from(token.get())?;
    ///
    ///     let transaction = client.transaction().await?;
    ///     transaction.execute(PostgresBackend::CHECK, &[&key, &token]).await?;
    ///     transaction.execute("UPDATE account SET balance = balance + $1", &[&amount]).await?;
    ///     transaction.commit().await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// Keep such a transaction short. Above the isolation level `READ COMMITTED`, make the check
    /// the first statement, and repeat the transaction after a serialization failure.
    pub const CHECK: &'static str = include_str!("sql/check.sql");

    /// Connects to the database at `url`, as in `postgres://user:password@host/database`. With
    /// `?sslmode=require` and the feature `tls`, connections are encrypted, and the server's
    /// certificate is checked.
    ///
    /// Each runtime of the application has up to four connections for its locks. Renewals and
    /// wake-ups have one each.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or there is no connection.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost but the connection.
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect().await
    }

    /// Like [`connect`](Self::connect), but connects at the first call. For a service that starts
    /// before its database.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    pub fn connect_lazy(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect_lazy()
    }

    /// Like [`connect_lazy`](Self::connect_lazy), with settings and a TLS library of the
    /// application's. For a server with a certificate that the system does not trust.
    ///
    /// With a TLS library, a password goes over a network only encrypted, unless the settings
    /// disable that.
    ///
    /// # Errors
    ///
    /// If the system has no thread left.
    pub fn from_config<T>(config: Config, tls: T) -> Result<Self, BackendError>
    where
        T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
        T::Stream: Send + Sync,
        T::TlsConnect: Send + Sync,
        <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        Self::own(Server::new(config, tls, None))
    }

    pub(crate) fn own(server: Arc<Server>) -> Result<Self, BackendError> {
        let runtime = runtime()?;
        let connections = Connections::new(Arc::clone(&server), &runtime, CLEANING_INTERVAL);
        Ok(Self {
            transport: Transport::Own(Arc::new(connections)),
            listener: Some(Listener::new(server, runtime)),
            survives_restart: true,
        })
    }

    /// Uses a client of the application's, which also replaces it when its connection has ended.
    ///
    /// Waiters are not woken but try again from time to time: see
    /// [`with_listener`](Self::with_listener). Locks are renewed only while the application does
    /// not block the runtime of the connection. A long list of locks delays all other requests of
    /// this client until it is read or dropped.
    #[must_use]
    pub fn from_client(client: Arc<Client>) -> Self {
        Self {
            transport: Transport::Client(client),
            listener: None,
            survives_restart: true,
        }
    }

    /// Uses a pool of the application's. What [`from_client`](Self::from_client) says about waiters
    /// and renewals applies too.
    ///
    /// **Warning:** renewals wait for a connection of the pool. If the application keeps all of
    /// them for a ttl, its locks are lost.
    #[cfg(feature = "deadpool")]
    #[must_use]
    pub fn from_pool(pool: deadpool_postgres::Pool) -> Self {
        Self {
            transport: Transport::Pool(pool),
            listener: None,
            survives_restart: true,
        }
    }

    /// Wakes waiters over a connection to `url`. For a client or a pool of the application's, and
    /// for a backend that connects to a pooler, which does not pass messages on: `url` leads to the
    /// server itself. The function of `with_credentials` is asked for this connection too.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    pub fn with_listener(mut self, url: impl AsRef<str>) -> Result<Self, BackendError> {
        let credentials = match &self.transport {
            Transport::Own(connections) => connections.server.credentials(),
            _ => None,
        };
        let server = Server::from_url(url.as_ref(), credentials)?;
        self.listener = Some(Listener::new(server, runtime()?));
        Ok(self)
    }

    /// Waiters are not woken but try again from time to time. For a pooler in front of a server
    /// that cannot be reached directly.
    #[must_use]
    pub fn without_wakeups(mut self) -> Self {
        self.listener = None;
        self
    }

    /// Declares that the table is unlogged (`ALTER TABLE fencelock SET UNLOGGED`). Grants then do
    /// not wait for the disk, and a crash or a failover forgets all locks.
    #[must_use]
    pub const fn with_unlogged_table(mut self) -> Self {
        self.survives_restart = false;
        self
    }

    /// Creates the table of the locks if there is none. For development: in production, run
    /// [`TABLE`](Self::TABLE) in a migration, so that this user needs no right to create tables.
    ///
    /// # Errors
    ///
    /// If the server refuses it or does not answer.
    ///
    /// # Cancel safety
    ///
    /// The table may or may not have been created.
    pub async fn create_table(&self) -> Result<(), BackendError> {
        // `IF NOT EXISTS` alone needs the right to create tables, also if there is one.
        let create = format!(
            "DO $$ BEGIN SET LOCAL lock_timeout TO DEFAULT; \
             IF to_regclass('fencelock') IS NULL THEN {}; END IF; END $$",
            Self::TABLE
        );
        let created = match &self.transport {
            Transport::Own(connections) => {
                let session = connections.for_renewals().await?;
                session.client.batch_execute(&create).await
            }
            Transport::Client(client) => client.batch_execute(&create).await,
            #[cfg(feature = "deadpool")]
            Transport::Pool(pool) => pooled(pool).await?.batch_execute(&create).await,
        };
        created.or_else(|error| match error.code() {
            // Another client has created it at the same time.
            Some(
                &SqlState::UNIQUE_VIOLATION
                | &SqlState::DUPLICATE_TABLE
                | &SqlState::DUPLICATE_OBJECT,
            ) => Ok(()),
            _ => Err(request_failed(error).into()),
        })
    }

    pub(crate) async fn run(
        &self,
        subject: Subject<'_>,
        statement: &Statement,
        arguments: &[Argument<'_>],
    ) -> Result<Vec<Row>, Failure> {
        let rows = match &self.transport {
            Transport::Own(connections) => {
                return connections.run(subject, statement, arguments).await;
            }
            Transport::Client(client) => statement.run(client, arguments).await,
            #[cfg(feature = "deadpool")]
            Transport::Pool(pool) => {
                let client = pooled(pool).await.map_err(Failure::Other)?;
                statement.run(&client, arguments).await
            }
        };
        rows.map_err(request_failed)
    }
}

/// The runtime for our own connections.
fn runtime() -> Result<SharedRuntime, BackendError> {
    SharedRuntime::get().ok_or_else(|| BackendError::transient("the system has no thread left"))
}

#[cfg(feature = "deadpool")]
async fn pooled(pool: &deadpool_postgres::Pool) -> Result<deadpool_postgres::Client, BackendError> {
    pool.get().await.map_err(|error| match error {
        deadpool_postgres::PoolError::Backend(error) => {
            connect_failed("the pool's server", error, false)
        }
        error => BackendError::transient("the pool has no connection").with_source(error),
    })
}

impl fmt::Debug for PostgresBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresBackend")
            .field("listener", &self.listener)
            .finish_non_exhaustive()
    }
}
