//! Finding, creating, repairing, migrating and cleaning the table.
//!
//! A caller chooses how recent its knowledge of the table must be:
//!
//! | Method | Reads the catalog | Fails if other clients may find another table |
//! |---|---|---|
//! | `layout` | only the first time | no |
//! | `current_layout` | until the table is migrated | no |
//! | `read_layout` | always | no |
//! | `ensure_unambiguous` | until it has passed once | yes |
//! | `read_unambiguous_layout` | always | yes |
//!
//! `docs/formats.md` lists the columns. Two of them are JSON arrays, which are a stored format too:
//!
//! - `holders` has an object `{"id", "ends", "at_most", "since"}` for each of several holders. The
//!   array is valid only while the columns `owner` and `ends` say that the lock is shared and held.
//! - `waiters` has an object `{"place", "ends", "at_most", "channel"}` for each waiter. A place is
//!   the server's time in microseconds and three random digits. The waiter listens on `fencelock_`
//!   and the number in `channel`.

mod choice;
mod repair;

use std::sync::{Arc, Weak};
use std::time::Duration;

use lock_core::backend::kit::{AbortOnDrop, boxed, warn};
use lock_core::backend::{BackendError, BackendErrorCause};
use tokio::time::{sleep, timeout};

use self::choice::{Choice, choose};
use crate::connections::Route;
use crate::database::Database;
use crate::driver::LOGIN_TIMEOUT;
use crate::error::{Failure, code};
use crate::statement::{self, HAS_CHOSEN_SCHEMA, Layout, TableName};

pub(crate) const TABLE: &str = concat!(
    "DO $table$ BEGIN\n",
    include_str!("sql/table.sql"),
    include_str!("sql/revoke.sql"),
    "END $table$\n"
);
pub(crate) const MIGRATION: &str = include_str!("sql/migration.sql");

/// The longest delay between two searches for old rows.
pub(crate) const CLEANING_INTERVAL: Duration = Duration::from_hours(1);

/// The time limit for creating or migrating the table: a login, and half a minute of waiting.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(45);

/// How many rows `sql/clean.sql` deletes at most.
const CLEANED_AT_ONCE: usize = 1000;

/// The advisory lock of a transaction that creates the table: "fencelck" in ASCII.
const CREATING: i64 = 0x6665_6e63_656c_636b;

impl Database {
    /// Opens a connection, and finds the table, which saves the first request a round trip.
    pub(crate) async fn connect(self: &Arc<Self>) -> Result<(), BackendError> {
        self.connections.ready().await?;
        let database = Arc::clone(self);
        // The caller's runtime may have no timers.
        let read = async move { timeout(LOGIN_TIMEOUT, boxed(database.read_layout())).await };
        // The table may be created later. If it is not, the first request says so.
        let _ = self.connections.spawn(boxed(read)).await;
        Ok(())
    }

    /// Waits for a connection, and looks up the table unless its layout is known. If this fails,
    /// nothing was changed.
    pub(crate) async fn layout(&self) -> Result<Layout, BackendError> {
        self.connections.ready().await?;
        match self.known_layout() {
            Some(layout) => Ok(layout),
            // Boxed, because it is rare.
            None => boxed(self.read_layout()).await,
        }
    }

    /// Like [`layout`](Self::layout), for a request that would not notice a migration.
    pub(crate) async fn current_layout(&self) -> Result<Layout, BackendError> {
        match self.known_layout() {
            Some(Layout::Unmigrated) => boxed(self.read_layout()).await,
            _ => self.layout().await,
        }
    }

    /// Fails if other clients may find another table. Once this has passed it sends no request, so
    /// a table that is created later stops no running process.
    pub(crate) async fn ensure_unambiguous(&self) -> Result<(), BackendError> {
        if !self.is_unambiguous() {
            boxed(self.read_unambiguous_layout()).await?;
        }
        Ok(())
    }

    /// Reads the table's current state from the catalog.
    pub(crate) async fn read_layout(&self) -> Result<Layout, BackendError> {
        Ok(self.choose_table().await?.layout)
    }

    /// Like [`read_layout`](Self::read_layout), but also fails if other clients may find another
    /// table.
    pub(crate) async fn read_unambiguous_layout(&self) -> Result<Layout, BackendError> {
        let choice = self.choose_table().await?;
        choice.ambiguity.map_or(Ok(choice.layout), Err)
    }

    /// Whether only the `search_path` selects the table among several.
    pub(crate) async fn is_selected_by_path(&self) -> bool {
        self.table.schema().is_none()
            && self
                .choose_table()
                .await
                .is_ok_and(|choice| choice.has_several)
    }

    /// Chooses among the tables in the catalog, and remembers the result for later statements.
    async fn choose_table(&self) -> Result<Choice, BackendError> {
        let rows = self.list_tables().await;
        let rows = rows.map_err(|failure| match BackendError::from(failure) {
            error if error.may_have_been_applied() => BackendError::transient(error.to_string()),
            error => error,
        })?;
        let current = self.texts.table();
        let in_use = current.schema().filter(|_| self.is_unambiguous());
        let choice = choose(&rows, self.table.schema(), in_use)?;
        self.texts.set_table(choice.table.clone());
        if choice.ambiguity.is_none() {
            self.note_unambiguous();
        }
        self.note_layout(choice.layout);
        Ok(choice)
    }

    /// Creates a migrated table, unless there is one that processes may use. Repairs such a table.
    pub(crate) async fn create_table(&self) -> Result<Layout, BackendError> {
        match self.read_unambiguous_layout().await {
            Err(error) if error.known_cause() == Some(BackendErrorCause::MissingTable) => {}
            Err(error) => return Err(error),
            Ok(layout) => return self.repair().await.map(|()| layout),
        }
        // The advisory lock keeps two users with different schemas from creating a table each.
        let create = format!(
            "DO $create$ BEGIN
               SET LOCAL lock_timeout TO DEFAULT;
               PERFORM pg_advisory_xact_lock({CREATING});
               IF NOT EXISTS (
                 SELECT FROM pg_class WHERE relname = 'fencelock' AND relpersistence <> 't'
                   AND (pg_table_is_visible(oid) OR NOT {HAS_CHOSEN_SCHEMA})
               ) THEN {TABLE}; EXECUTE $migration${MIGRATION}$migration$; END IF;
             END $create$"
        );
        let created = self.change(&self.table, &create, "TABLE").await;
        // Another client may have created the table at the same time.
        let choice = self
            .choose_table()
            .await
            .or_else(|error| created.and(Err(error)))?;
        if choice.has_several {
            warn(
                "the database now has several tables named fencelock, so a client that starts \
                 without naming its schema gets no locks: add `?schema=` to the URLs of the other \
                 clients",
            );
        }
        choice.ambiguity.map_or(Ok(choice.layout), Err)
    }

    pub(crate) async fn migrate(&self) -> Result<(), BackendError> {
        if self.create_table().await? == Layout::Unmigrated {
            self.change(&self.texts.table(), MIGRATION, "MIGRATION")
                .await?;
            self.read_layout().await?;
        }
        Ok(())
    }

    /// Runs `statement` in the schema of `table`. `item` is the constant or the method that a
    /// permission error recommends.
    async fn change(
        &self,
        table: &TableName,
        statement: &str,
        item: &str,
    ) -> Result<(), BackendError> {
        // Each statement must see what other transactions have committed before it.
        let mut text = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; ".to_owned();
        if let Some(path) = table.search_path() {
            text = format!("{text}SELECT set_config('search_path', {path}, true); ");
        }
        let (message, advice) = match self.execute(text + statement).await {
            Ok(()) => return Ok(()),
            Err(Failure::Refused(server_error))
                if server_error.code == code::INSUFFICIENT_PRIVILEGE =>
            {
                let step = format!("`fencelock init` or `PostgresBackend::{item}`");
                (
                    server_error.message,
                    format!(
                        "run {step} as a user that has CREATE on the schema, or as the table's \
                         owner if the table exists"
                    ),
                )
            }
            Err(Failure::Refused(server_error)) if server_error.code == code::INVALID_SCHEMA => (
                server_error.message,
                "create the schema, and grant USAGE on it".to_owned(),
            ),
            Err(failure) => return Err(failure.into()),
        };
        Err(BackendError::permanent(message).with_advice(advice))
    }

    /// Starts the task that looks for old rows at least once in each `interval`.
    pub(crate) fn start_cleaning(self: &Arc<Self>, interval: Duration) -> AbortOnDrop {
        let cleaning = clean(Arc::downgrade(self), interval);
        self.connections.spawn(boxed(cleaning))
    }
}

/// Deletes rows of locks that have been free for a day. This reads the whole table.
async fn clean(database: Weak<Database>, interval: Duration) {
    loop {
        // Sleep for a random part of the interval, so that the processes of an application take
        // turns.
        sleep(interval.mul_f64(fastrand::f64())).await;
        let Some(database) = database.upgrade() else {
            return;
        };
        let delete = || database.run(Route::Own, &statement::CLEAN, Vec::new());
        // Without the permission to delete, rows stay. The timeout is for an unresponsive
        // connection.
        while let Ok(Ok(rows)) = timeout(CLEANING_INTERVAL, delete()).await
            && rows.len() >= CLEANED_AT_ONCE
        {}
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use lock_testkit::server::PostgresServer;

    use super::*;
    use crate::PostgresBackend;

    /// Shared entries would look like those of another owner, and their locks would be lost.
    #[test]
    fn an_old_answer_does_not_undo_the_migration() {
        let backend = PostgresBackend::connect_lazy("postgres://app@127.0.0.1:1/shop").unwrap();
        let database = &backend.store.database;
        for layout in [Layout::Unmigrated, Layout::Migrated, Layout::Unmigrated] {
            database.note_layout(layout);
        }
        assert_eq!(database.known_layout(), Some(Layout::Migrated));
    }

    /// Usually the cache lags for microseconds. Here it lags until the end of the transaction,
    /// because a prepared statement that has all its locks does not refresh the cache.
    #[tokio::test]
    async fn a_table_that_was_just_created_is_not_taken_for_one_in_another_schema() {
        use crate::statement::Preamble;

        let server = PostgresServer::start();
        let connected = tokio_postgres::connect(&server.url(), tokio_postgres::NoTls).await;
        let (client, connection) = connected.unwrap();
        let _connection = tokio::runtime::Handle::current().spawn(boxed(connection));
        let text = statement::TABLES.text(&TableName::default(), Layout::Unmigrated);
        let tables = text.with_preamble(Preamble::None);
        let tables = client.prepare_typed(&tables, text.types()).await.unwrap();
        let are_ours = async || {
            let rows = client.query(&tables, &[&0_i64]).await.unwrap();
            let found = rows
                .iter()
                .filter(|row| row.get::<_, Option<&str>>(0).is_some());
            Vec::from_iter(found.map(|row| row.get::<_, Option<bool>>(1)))
        };
        client.batch_execute("BEGIN").await.unwrap();
        assert_eq!(are_ours().await, []);
        let cache_the_miss = client.batch_execute("SELECT to_regclass('fencelock')");
        cache_the_miss.await.unwrap();
        server.sql(TABLE);
        assert_eq!(are_ours().await, []);
        client.batch_execute("COMMIT").await.unwrap();
        assert_eq!(are_ours().await, [Some(true)]);
    }

    #[tokio::test]
    async fn rows_of_locks_that_were_free_for_a_day_are_deleted() {
        let server = PostgresServer::start();
        server.sql(&format!(
            "CREATE SCHEMA locks; SET search_path = locks; {TABLE}"
        ));
        server.sql("CREATE USER app; GRANT USAGE ON SCHEMA locks TO app");
        server.sql("GRANT SELECT, INSERT, UPDATE, DELETE ON locks.fencelock TO app");
        server.sql("INSERT INTO locks.fencelock VALUES ('new', NULL, now() - interval '23h', 1)");
        let url = server.url_for("app", "postgres") + "?schema=locks";
        let backend = PostgresBackend::connect_lazy(url).unwrap();
        let pause = Duration::from_millis(100);
        let _cleaning = backend.store.database.start_cleaning(pause);
        for _ in 0..2 {
            server.sql(
                "INSERT INTO locks.fencelock SELECT n::text::bytea, NULL, now() - interval '25h', 1
                 FROM generate_series(1, 2500) AS n",
            );
            let deleted = async {
                while server.sql("SELECT count(*) FROM locks.fencelock") != "1" {
                    sleep(pause).await;
                }
            };
            timeout(Duration::from_secs(60), deleted).await.unwrap();
        }
    }
}
