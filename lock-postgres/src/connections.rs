//! Connections of our own. Those for renewals are on the thread that lock-core has for connections,
//! so they work while the application blocks its runtimes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::SharedRuntime;
use lock_core::backend::kit::{Connect, Open, PerRuntime, Reconnecting};
use lock_core::{BackendError, Moment};
use tokio::task::AbortHandle;
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;

use crate::argument::Argument;
use crate::error::{Failure, request_failed};
use crate::server::Server;
use crate::session::Session;
use crate::statement::{Statement, hash};

/// The number of connections for locks on each runtime. Each is opened when it is needed.
const LOCKS: usize = 4;

/// How long a request waits for the connection of its key before it uses another one that is open.
/// Logging in to a distant server takes longer than a request may.
const PATIENCE: Duration = Duration::from_millis(100);

/// The longest pause between two searches for old rows.
pub(crate) const CLEANING_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// How many rows `sql/clean.sql` deletes at most.
const CLEANED_AT_ONCE: u64 = 1000;

/// What a request is about, which decides over which connection it goes.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// The key of a lock.
    Key(&'a str),
    Renewals,
    List,
}

/// All connections of a backend but that of its listener.
pub(crate) struct Connections {
    pub(crate) server: Arc<Server>,
    /// On the runtimes of the callers, because a way to another thread and back takes as long as
    /// the request. A key has the same one once that is open, so that a release does not
    /// overtake a late attempt. If one does, lock-core's second release ends that entry.
    locks: PerRuntime<[Reconnecting<Primary>; LOCKS]>,
    /// A renewal does not wait for grants, which wait for the disk.
    renewals: Reconnecting<Primary>,
    /// Until the first renewal, other requests may use that connection too.
    has_renewed: AtomicBool,
    /// A list reads the whole table, and blocks its connection while its caller is not polled.
    lists: Reconnecting<Primary>,
    /// The task that deletes old rows.
    cleaning: AbortHandle,
}

/// Opens sessions with the host that accepts writes.
struct Primary(Arc<Server>);

impl Connect for Primary {
    type Connection = Session;

    async fn connect(&self) -> Result<Session, BackendError> {
        Session::open(&self.0).await
    }

    fn is_usable(&self, session: &Session) -> bool {
        !session.client.is_closed() && session.epoch == self.0.epoch()
    }
}

impl fmt::Display for Primary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Connections {
    /// Looks for old rows at least once in each `cleaning_interval`.
    pub(crate) fn new(
        server: Arc<Server>,
        runtime: &SharedRuntime,
        cleaning_interval: Duration,
    ) -> Self {
        let cleaning = clean(Arc::clone(&server), cleaning_interval);
        let shared = || Reconnecting::on(runtime.clone(), Primary(Arc::clone(&server)));
        Self {
            locks: PerRuntime::default(),
            renewals: shared(),
            has_renewed: AtomicBool::new(false),
            lists: shared(),
            cleaning: runtime.handle().spawn(cleaning).abort_handle(),
            server,
        }
    }

    /// The connection for renewals. If this fails, nothing was sent.
    pub(crate) async fn for_renewals(&self) -> Result<Arc<Open<Session>>, BackendError> {
        self.renewals.get().await
    }

    pub(crate) async fn run(
        &self,
        subject: Subject<'_>,
        statement: &Statement,
        arguments: &[Argument<'_>],
    ) -> Result<Vec<Row>, Failure> {
        let connection = match subject {
            Subject::Key(key) => self.for_lock(key).await.map_err(Failure::Other)?,
            Subject::Renewals => {
                self.has_renewed.store(true, Ordering::Relaxed);
                self.renewals.clone()
            }
            Subject::List => self.lists.clone(),
        };
        let session = connection.get().await.map_err(Failure::Other)?;
        let pending = connection.pending_reply(&session, Moment::now());
        let rows = session.run(statement, arguments).await;
        pending.finish();
        rows.map_err(|error| {
            if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) {
                self.server.end_epoch(session.epoch);
            }
            request_failed(error)
        })
    }

    async fn for_lock(&self, key: &str) -> Result<Reconnecting<Primary>, BackendError> {
        let new = |_| Reconnecting::new(Primary(Arc::clone(&self.server)));
        let all = self.locks.get(|| std::array::from_fn(new)).ok();
        let all = all.as_deref().map_or(&[][..], |all| &all[..]);
        let Some(own) = all.get(hash(key.as_bytes()) as usize % LOCKS) else {
            // A caller outside a runtime can only use the thread of the library.
            return Ok(self.renewals.clone());
        };
        if own.get_within(PATIENCE).await?.is_some() {
            return Ok(own.clone());
        }
        let unused = Some(&self.renewals).filter(|_| !self.has_renewed.load(Ordering::Relaxed));
        let mut others = all.iter().chain(unused);
        let open = others.find(|other| other.current().is_some());
        Ok(open.unwrap_or(own).clone())
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.cleaning.abort();
    }
}

/// Deletes rows of locks that have been free for a day, over connections of its own: this reads the
/// whole table.
async fn clean(server: Arc<Server>, interval: Duration) {
    loop {
        // A random part of it, so that the processes of an application take turns.
        tokio::time::sleep(interval.mul_f64(fastrand::f64())).await;
        let Ok(session) = Session::open(&server).await else {
            continue;
        };
        let delete = || {
            session
                .client
                .execute_typed(include_str!("sql/clean.sql"), &[])
        };
        // Without the right to delete, rows stay. The time limit is for a silent connection.
        while let Ok(Ok(CLEANED_AT_ONCE..)) =
            tokio::time::timeout(CLEANING_INTERVAL, delete()).await
        {}
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::thread;

    use lock_testkit::server::PostgresServer;

    use super::*;

    const SHORT: Duration = Duration::from_millis(10);

    fn eventually(what: &str, is_true: impl Fn() -> bool) {
        for _ in 0..6000 {
            if is_true() {
                return;
            }
            thread::sleep(SHORT);
        }
        panic!("not within a minute: {what}");
    }

    #[test]
    fn old_rows_are_deleted_until_the_backend_is_dropped() {
        let server = PostgresServer::start();
        server.sql(include_str!("sql/table.sql"));
        server.sql("CREATE USER app");
        server.sql("GRANT SELECT, INSERT, UPDATE, DELETE ON fencelock TO app");
        let runtime = SharedRuntime::get().unwrap();
        let target = Server::from_url(&server.url_for("app", "postgres"), None).unwrap();
        let connections = Connections::new(target, &runtime, SHORT);
        for _ in 0..2 {
            server.sql(
                "INSERT INTO fencelock SELECT n::text::bytea, NULL, now() - interval '25 hours', 1
                 FROM generate_series(1, 2500) AS n",
            );
            eventually("the rows are deleted", || {
                server.sql("SELECT count(*) FROM fencelock") == "0"
            });
        }
        let cleaning = connections.cleaning.clone();
        assert!(!cleaning.is_finished());
        drop(connections);
        eventually("the task ends", || cleaning.is_finished());
    }
}
