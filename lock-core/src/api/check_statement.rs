//! Checks a lock inside a transaction of any SQL client.

use crate::api::loss_handle::LossHandle;
use crate::fencing::FencingToken;
use crate::types::error::{LockError, LossReason};

/// A SQL statement that checks a lock inside a transaction of the application. It works with any
/// client, such as diesel or sea-orm.
///
/// The statement fails if the lock is lost, and your client returns the server's error, whose
/// message contains `the lock is lost`. It also fails for a permit of a semaphore, which cannot be
/// checked. Roll the transaction back after an error.
///
/// `PostgresBackend::check_statement` and `MysqlBackend::check_statement` return one, and say where
/// in the transaction it belongs.
///
/// ```no_run
/// # use lock_core::CheckStatement;
/// # struct Transaction;
/// # impl Transaction {
/// #     async fn execute(&self, sql: &str) -> std::io::Result<()> { Ok(()) }
/// #     async fn commit(self) -> std::io::Result<()> { Ok(()) }
/// # }
/// # async fn doc(check: CheckStatement, transaction: Transaction)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// // `check` is from `backend.check_statement(&guard)`. This is the order for PostgreSQL.
/// transaction.execute(check.sql()).await?;
/// transaction.execute("UPDATE account SET balance = balance + 1").await?;
/// transaction.commit().await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "the lock is not checked until you run `sql()` in your transaction"]
pub struct CheckStatement {
    lock: LossHandle,
    sql: String,
}

impl CheckStatement {
    /// Creates a check, for authors of backends. `sql` builds the statement from the lock's fencing
    /// token.
    ///
    /// The statement must keep other holders out until its transaction ends. It returns `held`, and
    /// fails if the lock is lost or is a semaphore.
    ///
    /// If only the backend itself runs the statement and calls [`verdict`](Self::verdict), the
    /// statement can return the reason instead of failing: `counted` for a semaphore, `taken` if
    /// the lock has another holder, or `absent`.
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] if the lock is known to be lost, and [`LockError::Unsupported`] if it
    /// has no fencing token.
    pub fn new(
        lock: LossHandle,
        sql: impl FnOnce(FencingToken) -> String,
    ) -> Result<Self, LockError> {
        lock.lease.forbid_handoff();
        lock.check()?;
        match lock.fencing_token().map(sql) {
            Some(sql) => Ok(Self { lock, sql }),
            None => Err(unsupported(
                &lock,
                "checking a lock without a fencing token",
            )),
        }
    }

    /// Returns a single `SELECT` without parameters. If it succeeds, its result is one row, whose
    /// first column is the text column `verdict`.
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// Interprets the first column of the statement's row, and also checks the guard's own state.
    /// This call is optional: the statement alone protects the transaction.
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if the guard has lost its lock, or for `taken` and `absent`.
    /// - [`LockError::Unsupported`] for `counted`.
    /// - [`LockError::Invalid`] for any other text than these and `held`.
    pub fn verdict(&self, answer: &str) -> Result<(), LockError> {
        let lock = &self.lock;
        let lost = |reason| {
            lock.lease.waive_notice();
            Err(LockError::lost(lock.key(), reason))
        };
        match answer {
            "held" => lock.check(),
            // If the permit is lost during the transaction, another holder could acquire it.
            "counted" => Err(unsupported(lock, "checking a semaphore in a transaction")),
            "taken" => lost(LossReason::Taken),
            "absent" => lost(LossReason::Absent),
            _ => Err(LockError::invalid(
                "answer",
                "pass the text of the column `verdict` as it is",
            )),
        }
    }
}

fn unsupported(lock: &LossHandle, what: &str) -> LockError {
    LockError::Unsupported {
        key: lock.key().clone(),
        what: what.to_owned(),
    }
}
