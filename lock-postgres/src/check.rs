//! A transaction of the application that begins with a check of its lock.

use std::time::Duration;

use lock_core::backend::{BackendError, BackendErrorKind};
use lock_core::{CheckStatement, FencingToken, LockError, LockGuard, LossHandle, Term};
use tokio_postgres::{Client, IsolationLevel, Transaction};

use crate::backend::PostgresBackend;
use crate::client::{failure, query};
use crate::statement::Argument::Number;
use crate::statement::{self, Argument, Layout, Preamble};

/// The lock that [`begin_checked`](PostgresBackend::begin_checked) or
/// [`check_statement`](PostgresBackend::check_statement) checks, with settings for the transaction.
/// `&guard` and `&term` convert to it.
///
/// ```
/// # use lock_postgres::{LockCheck, lock_core::Locks, tokio_postgres::IsolationLevel};
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) {
/// # let guard = locks.lock("account").acquire().await.unwrap();
/// let check = LockCheck::from(&guard).with_isolation(IsolationLevel::Serializable);
/// # drop(check); }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a `LockCheck` does nothing until passed to `begin_checked` or `check_statement`"]
pub struct LockCheck {
    lock: LossHandle,
    idle_limit: Option<Duration>,
    isolation: Option<IsolationLevel>,
}

impl LockCheck {
    fn new(lock: LossHandle) -> Self {
        Self {
            idle_limit: Some(lock.ttl()),
            isolation: None,
            lock,
        }
    }

    /// Sets how long the transaction may be idle before the server terminates its session. Over
    /// TCP, this also limits how long the server waits for the client to read a response. Default:
    /// the ttl of the lock. If the session already has a shorter limit, that limit is kept.
    ///
    /// The limit on waiting for the client to read a response applies only if the server supports
    /// `tcp_user_timeout`.
    ///
    /// With `None`, a holder that freezes in the transaction blocks the lock indefinitely.
    pub const fn with_idle_limit(mut self, limit: Option<Duration>) -> Self {
        self.idle_limit = limit;
        self
    }

    /// Sets the isolation level of the transaction. Set it here, because it cannot be changed once
    /// the transaction has checked the lock. Default: the isolation level of the database session.
    pub const fn with_isolation(mut self, level: IsolationLevel) -> Self {
        self.isolation = Some(level);
        self
    }

    /// The idle limit in milliseconds, or 0 for no limit.
    fn idle_milliseconds(&self) -> i64 {
        let milliseconds = |limit: Duration| i32::try_from(limit.as_millis()).unwrap_or(i32::MAX);
        self.idle_limit
            .map_or(0, |limit| milliseconds(limit).max(1).into())
    }

    fn set_isolation(&self) -> Option<&'static str> {
        Some(match self.isolation? {
            IsolationLevel::ReadUncommitted | IsolationLevel::ReadCommitted => {
                "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"
            }
            IsolationLevel::RepeatableRead => "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
            _ => "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE",
        })
    }
}

impl From<&LockGuard> for LockCheck {
    fn from(guard: &LockGuard) -> Self {
        Self::new(guard.loss())
    }
}

impl From<&Term> for LockCheck {
    fn from(term: &Term) -> Self {
        Self::new(term.loss())
    }
}

impl From<LossHandle> for LockCheck {
    fn from(lock: LossHandle) -> Self {
        Self::new(lock)
    }
}

/// A client or pool on which [`begin_checked`](PostgresBackend::begin_checked) can open a
/// transaction: `&mut Client` of tokio-postgres or deadpool-postgres, or `&PgPool` of sqlx. Only
/// this crate implements it.
#[diagnostic::on_unimplemented(
    message = "`begin_checked` cannot open a transaction on `{Self}`",
    note = "pass `&mut client` of tokio-postgres 0.7, or `&pool` of sqlx",
    note = "sqlx needs the feature for its version: `postgres-sqlx-0_8` or `postgres-sqlx-0_9`"
)]
pub trait TransactionSource: Sized + Send {
    /// The client library's own transaction. Dropping it rolls it back.
    type Transaction: Send;

    #[doc(hidden)]
    fn begin(self) -> impl Future<Output = Result<Self::Transaction, BackendError>> + Send;

    /// Runs a statement, and returns the first column of its first row as text.
    #[doc(hidden)]
    fn ask(
        transaction: &mut Self::Transaction,
        text: &str,
    ) -> impl Future<Output = Result<Option<String>, BackendError>> + Send;
}

impl<'a> TransactionSource for &'a mut Client {
    type Transaction = Transaction<'a>;

    async fn begin(self) -> Result<Transaction<'a>, BackendError> {
        Ok(self.transaction().await.map_err(failure)?)
    }

    async fn ask(it: &mut Transaction<'a>, text: &str) -> Result<Option<String>, BackendError> {
        let rows = query(it.client(), text).await?;
        Ok(rows.first().and_then(|row| row.text(0)).map(str::to_owned))
    }
}

#[cfg(feature = "deadpool")]
impl<'a> TransactionSource for &'a mut deadpool_postgres::Client {
    type Transaction = deadpool_postgres::Transaction<'a>;

    async fn begin(self) -> Result<Self::Transaction, BackendError> {
        Ok(self.transaction().await.map_err(failure)?)
    }

    async fn ask(it: &mut Self::Transaction, text: &str) -> Result<Option<String>, BackendError> {
        <&mut Client>::ask(it, text).await
    }
}

impl PostgresBackend {
    /// Begins a transaction for the application, checks the lock in it, and returns the
    /// transaction.
    ///
    /// No other holder gets the lock before the transaction ends, so all its writes happen under
    /// the lock. For a read lock, no writer gets the lock before then. Renewals and releases still
    /// work meanwhile. The transaction must be in the same database as the locks.
    ///
    /// If the transaction is idle for the ttl of the lock, the server terminates its session, so a
    /// frozen holder does not block the lock forever. [`LockCheck`] changes this limit.
    ///
    /// The transaction can still commit after the guard is released. If it stays open after its
    /// lock is released or expires, it keeps that lock busy, as "held by a transaction". `status()`
    /// and a `Busy` error report the PostgreSQL process of that transaction if they can identify
    /// it, and `fencelock list` omits the lock.
    ///
    /// `fencelock release --force --end-transaction` and `ForceRelease::end_blocker` terminate the
    /// session of an open transaction that keeps a lock busy. They must run as the session's user
    /// or as a member of `pg_signal_backend`.
    ///
    /// A user that only checks locks needs `GRANT SELECT, UPDATE (key) ON fencelock`.
    ///
    /// If your tests use the in-memory backend, the database has no lock to check. So keep the
    /// `PostgresBackend` in an `Option`, and begin an unchecked transaction when it is `None`, as
    /// the example `bank` does. The example `account` shows the check with two processes.
    ///
    /// ```
    /// # use lock_postgres::PostgresBackend;
    /// # use lock_postgres::lock_core::LockGuard;
    /// # use lock_postgres::tokio_postgres::Client;
    ///
    /// /// Changes nothing if the lock is lost.
    /// async fn deposit(
    ///     backend: &PostgresBackend,
    ///     client: &mut Client,
    ///     guard: &LockGuard,
    /// ) -> Result<(), Box<dyn std::error::Error>> {
    ///     let transaction = backend.begin_checked(client, guard).await?;
    ///     transaction.execute("UPDATE account SET balance = balance + 1", &[]).await?;
    ///     Ok(transaction.commit().await?)
    /// }
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use lock_postgres::{lock_core::Locks, tokio_postgres::{self, NoTls}};
    /// # let backend = PostgresBackend::connect("postgres://app@localhost/shop").await?;
    /// # backend.migrate().await?;
    /// # let locks = Locks::new(backend.clone());
    /// # let guard = locks.lock("account").acquire().await?;
    /// # let url = "postgres://app@localhost/shop";
    /// # let (mut client, connection) = tokio_postgres::connect(url, NoTls).await?;
    /// # tokio::spawn(connection);
    /// # client.batch_execute("CREATE TABLE account AS SELECT 0 AS balance").await?;
    /// # deposit(&backend, &mut client, &guard).await }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if the lock is lost, or is not from this backend's table.
    /// - [`LockError::Unsupported`] for a semaphore, and for a lock without a fencing token.
    /// - [`LockError::Backend`] if the server rejects the transaction or does not respond.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has the same effect as cancelling the client library's own call that
    /// begins a transaction. The lock stays held.
    pub async fn begin_checked<S: TransactionSource>(
        &self,
        source: S,
        lock: impl Into<LockCheck>,
    ) -> Result<S::Transaction, LockError> {
        let check = lock.into();
        let key = check.lock.key();
        let statement = CheckStatement::new(check.lock.clone(), |token| {
            self.verdict_query(&check, token)
        })?;
        let checked = async {
            let mut transaction = source.begin().await?;
            if let Some(set_isolation) = check.set_isolation() {
                S::ask(&mut transaction, set_isolation).await?;
            }
            Ok((
                S::ask(&mut transaction, statement.sql()).await?,
                transaction,
            ))
        };
        let (answer, transaction) = checked.await.map_err(|error: BackendError| {
            // The transaction has not written anything.
            let not_applied = || BackendError::transient(error.to_string());
            let error = error
                .may_have_been_applied()
                .then(not_applied)
                .unwrap_or(error);
            LockError::from_backend(key, error)
        })?;
        statement.verdict(answer.as_deref().unwrap_or("absent"))?;
        Ok(transaction)
    }

    /// Returns an SQL statement that checks, inside a transaction, that the lock is still held. Use
    /// it with a client that [`begin_checked`](Self::begin_checked) does not support, such as
    /// diesel or sea-orm. The statement has the same effects as in `begin_checked`, including the
    /// idle limit.
    ///
    /// The statement fails with SQLSTATE 22P02 if the lock is lost or is a semaphore, which aborts
    /// the transaction. The message for a loss is
    /// `invalid input syntax for type integer: "the lock is lost: <key>"`.
    ///
    /// Run the statement that checks the lock **first in the transaction**. At isolation levels
    /// above `READ COMMITTED`, an earlier statement fixes the transaction's database snapshot, so
    /// the check could miss a release and pass. Set the isolation level with your client when you
    /// begin the transaction.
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
    /// # client.batch_execute("CREATE TABLE account AS SELECT 0 AS balance").await?;
    /// let transaction = client.transaction().await?;
    /// let check = backend.check_statement(&guard)?;
    /// transaction.execute(check.sql(), &[]).await?;
    /// transaction.execute("UPDATE account SET balance = balance + 1", &[]).await?;
    /// transaction.commit().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if the lock is known to be lost.
    /// - [`LockError::Unsupported`] for a lock without a fencing token, and for
    ///   [`LockCheck::with_isolation`].
    pub fn check_statement(&self, lock: impl Into<LockCheck>) -> Result<CheckStatement, LockError> {
        let check = lock.into();
        if check.isolation.is_some() {
            let what = "`with_isolation` with `check_statement`; set the isolation level when you \
                 begin the transaction";
            let error = BackendError::new(BackendErrorKind::Unsupported, what);
            return Err(LockError::from_backend(check.lock.key(), error));
        }
        CheckStatement::new(check.lock.clone(), |token| {
            let query = self.verdict_query(&check, token);
            let key = Argument::from(check.lock.key());
            // Plain SQL cannot raise an error, but a failed cast prints its input. That input must
            // depend on `verdict`, because the planner evaluates constants even in unused branches.
            format!(
                "SELECT CASE verdict WHEN 'held' THEN verdict ELSE (CASE verdict \
                 WHEN 'counted' THEN 'a semaphore cannot be checked in a transaction: ' \
                 ELSE 'the lock is lost: ' END || encode({key}, 'escape'))::int::text \
                 END AS verdict FROM ({query}) AS checked"
            )
        })
    }

    /// Returns the query that locks the row and sets the idle limit. It reports a loss in its
    /// column `verdict` without failing, so that `begin_checked` gets the reason as a value.
    fn verdict_query(&self, check: &LockCheck, token: FencingToken) -> String {
        // A token beyond `i64::MAX` is from another store, so use one that matches no row.
        let token = token.get().try_into().unwrap_or(-1);
        let (key, idle) = (check.lock.key(), check.idle_milliseconds());
        let database = &self.store.database;
        let text = database.texts.get(&statement::CHECKED, Layout::Unmigrated);
        text.with_arguments(Preamble::None, &[key.into(), Number(token), Number(idle)])
    }
}
