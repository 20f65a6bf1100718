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
    /// This method returns a `CheckStatement`. Run the SQL from its `sql` method in your
    /// transaction, and pass the text that the SQL returns to its `verdict` method. If `verdict`
    /// returns `Ok`, no other holder gets the lock before the transaction ends. If the checked lock
    /// is a read lock, no writer gets the lock until then. The transaction must run on the server
    /// that stores the locks.
    ///
    /// Run the SQL that checks the lock **just before `COMMIT`**. The check locks the entry's row
    /// until the transaction ends. Renewals fail during that time, so the holder could lose the
    /// lock in a long transaction.
    ///
    /// If you release the lock while its row is locked, the call returns an error after 1 s. The
    /// release continues in the background, and completes after the transaction has ended.
    ///
    /// A semaphore cannot be checked: `CheckStatement::verdict` returns [`LockError::Unsupported`]
    /// for it.
    ///
    /// If MariaDB's `innodb_snapshot_isolation` is on, use the isolation level `READ COMMITTED` for
    /// the transaction that checks the lock. Otherwise the check fails with error 1020 if the lock
    /// was renewed after the transaction's first read.
    ///
    /// **Warning:** if a holder freezes after it has checked its lock in a transaction and before
    /// `COMMIT`, no client can get the lock until the database session of that holder ends. The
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
    /// #     async fn query_text(&self, _: &str) -> Result<String, Error> { Ok(String::new()) }
    /// #     async fn commit(self) -> Result<(), Error> { Ok(()) }
    /// # }
    /// # async fn doc(backend: MysqlBackend, transaction: Transaction, guard: LockGuard)
    /// # -> Result<(), Error> {
    /// transaction.execute("UPDATE account SET balance = balance + 1").await?;
    /// let check = backend.check_statement(guard.loss())?;
    /// check.verdict(&transaction.query_text(check.sql()).await?)?;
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
        // any remaining digit is the limit of a semaphore.
        let limits = format!(
            "REPLACE({}, '{UNLIMITED}', '')",
            field("holders[*].at_most")
        );
        CheckStatement::new(lock, |token| {
            let token = token.get();
            // `MAX` returns a row even if the lock has none.
            format!(
                "SELECT IFNULL(MAX(CASE WHEN ends <= {NOW} OR JSON_LENGTH({}) = 0 THEN 'absent' \
                 WHEN NOT IFNULL({token} BETWEEN {first} AND {last}, FALSE) THEN 'taken' \
                 WHEN {limits} REGEXP '[0-9]' THEN 'counted' ELSE 'held' END), 'absent') AS verdict \
                 FROM `{database}`.{table} WHERE name = {name} LOCK IN SHARE MODE",
                field("holders")
            )
        })
    }
}
