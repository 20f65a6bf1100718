//! The check of a lock in a transaction of the application.

use lock_core::backend::UNLIMITED;
use lock_core::{CheckStatement, LockError, LossHandle};

use crate::backend::MysqlBackend;
use crate::table::{Hex, NOW};

impl MysqlBackend {
    /// Returns an SQL statement that checks whether a lock is still held. Run the statement in your
    /// own transaction, with any MySQL client library. For `lock`, pass `guard.loss()`, or
    /// `term.loss()` for the leader of an election.
    ///
    /// If the statement succeeds, no other holder gets the lock before the transaction ends. If the
    /// checked lock is a read lock, no writer gets the lock until then. The transaction must run on
    /// the server that stores the locks.
    ///
    /// If the lock is lost, the statement fails in any `sql_mode` with error 1690 (value out of
    /// range), whose message contains `the lock is lost`. The server keeps the transaction open
    /// after that error, so roll it back. Most clients do that when you drop the transaction.
    ///
    /// Run the SQL that checks the lock **just before `COMMIT`**. The check locks the entry's row
    /// until the transaction ends. Renewals fail during that time, so the holder could lose the
    /// lock in a long transaction.
    ///
    /// If you release the lock while its row is locked, the call returns an error after 1 s. The
    /// release continues in the background, and completes after the transaction has ended.
    ///
    /// A semaphore cannot be checked. The statement fails for it too, with a message that says so.
    ///
    /// If MariaDB's `innodb_snapshot_isolation` is on, use the isolation level `READ COMMITTED` for
    /// the transaction that checks the lock. Otherwise the check fails with error 1020 if the lock
    /// was renewed after the transaction's first read.
    ///
    /// If a holder freezes after it has checked its lock in a transaction and before `COMMIT`, no
    /// client can get the lock until the database session of that holder ends. The
    /// [guide](crate::guide#check-a-lock-in-your-transaction) shows how to set an idle timeout for
    /// such sessions.
    ///
    /// If a frozen holder's open transaction blocks a lock beyond its ttl, `status` shows the lock
    /// as free, but attempts fail with error 1205 (lock wait timeout). A forced release does not
    /// help. Find the holder's session in `information_schema.innodb_trx`, and `KILL` it.
    ///
    /// ```no_run
    /// # use lock_core::LockGuard;
    /// # use lock_mysql::MysqlBackend;
    /// # type Error = Box<dyn std::error::Error>;
    /// # struct Transaction;
    /// # impl Transaction {
    /// #     async fn execute(&self, _: &str) -> Result<(), Error> { Ok(()) }
    /// #     async fn commit(self) -> Result<(), Error> { Ok(()) }
    /// # }
    /// # async fn doc(backend: MysqlBackend, transaction: Transaction, guard: LockGuard)
    /// # -> Result<(), Error> {
    /// transaction.execute("UPDATE account SET balance = balance + 1").await?;
    /// let check = backend.check_statement(guard.loss())?;
    /// transaction.execute(check.sql()).await?;
    /// transaction.commit().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] if the lock is known to be lost, and [`LockError::Unsupported`] if it
    /// has no fencing token.
    pub fn check_statement(&self, lock: LossHandle) -> Result<CheckStatement, LockError> {
        let table = &self.0.store().table;
        let database = table.url().database.replace('`', "``");
        let name = Hex(lock.key().as_str()).to_string();
        let field = |path| format!("JSON_EXTRACT(CONVERT(record USING utf8mb4), '$.{path}')");
        let number = |path| format!("CAST({} AS UNSIGNED)", field(path));
        let (first, last) = (number("tokens[0]"), number("tokens[1]"));
        // An exclusive holder has no limit in the record. So after the readers' limit is removed,
        // any remaining digit is the limit of a semaphore. The replacement is a space, because an
        // empty string is `NULL` in MariaDB's mode `EMPTY_STRING_IS_NULL`.
        let limits = format!(
            "REPLACE({}, '{UNLIMITED}', ' ')",
            field("holders[*].at_most")
        );
        let lost = fail_with("the lock is lost");
        let counted = fail_with("a semaphore cannot be checked in a transaction");
        CheckStatement::new(lock, |token| {
            let token = token.get();
            // `MAX` returns a row even if the lock has none.
            let query = format!(
                "SELECT CASE MAX(CASE WHEN ends <= {NOW} OR JSON_LENGTH({}) = 0 THEN 'absent' \
                 WHEN NOT IFNULL({token} BETWEEN {first} AND {last}, FALSE) THEN 'taken' \
                 WHEN {limits} REGEXP '[0-9]' THEN 'counted' ELSE 'held' END) \
                 WHEN 'held' THEN 'held' WHEN 'counted' THEN {counted} ELSE {lost} END AS verdict \
                 FROM `{database}`.{table} WHERE name = {name} LOCK IN SHARE MODE",
                field("holders")
            );
            // The server evaluates a derived table of one row before it sends the result's header.
            // A later error would be part of the rows, which a client may discard unread.
            format!("SELECT verdict FROM ({query}) AS checked")
        })
    }
}

/// Returns an SQL expression whose evaluation fails with an error that contains `message`.
///
/// A `SELECT` cannot use `SIGNAL`, and a bad cast is only a warning. An integer overflow is an
/// error in any `sql_mode`, and its message prints the expression. `COUNT(*)` keeps the optimizer
/// from evaluating the expression as a constant.
fn fail_with(message: &str) -> String {
    format!("~0 + (LENGTH('{message}') + COUNT(*))")
}
