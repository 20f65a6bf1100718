//! Connections of our own. Those for renewals are on the thread that lock-core has for connections,
//! so they work while the application blocks its runtimes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::BackendError;
use lock_core::backend::SharedRuntime;
use tokio::runtime::{Handle, Id};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::server::Server;
use crate::session::Session;
use crate::statement::hash;

/// The number of connections for locks on each runtime. Each is opened when it is needed.
const LOCKS: usize = 4;

/// The longest pause between two searches for old rows.
pub(crate) const CLEANING_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// How many rows `sql/clean.sql` deletes at most.
const CLEANED_AT_ONCE: u64 = 1000;

/// All connections of a backend but that of its listener.
pub(crate) struct Connections {
    server: Server,
    runtime: SharedRuntime,
    /// On the runtimes of the callers, because a way to another thread and back takes as long as
    /// the request. A key always has the same one, so that a release does not overtake a late
    /// attempt.
    locks: Mutex<Vec<(Id, [Arc<Connection>; LOCKS])>>,
    /// A renewal does not wait for grants, which wait for the disk.
    renewals: Arc<Connection>,
    /// A list reads the whole table, and blocks its connection while its caller is not polled.
    lists: Arc<Connection>,
    /// The task that deletes old rows.
    cleaning: AbortHandle,
}

impl Connections {
    /// Looks for old rows at least once in each `cleaning_interval`.
    pub(crate) fn new(server: Server, runtime: SharedRuntime, cleaning_interval: Duration) -> Self {
        let cleaning = clean(server.clone(), cleaning_interval);
        Self {
            locks: Mutex::default(),
            renewals: Connection::new(&server),
            lists: Connection::new(&server),
            cleaning: runtime.handle().spawn(cleaning).abort_handle(),
            server,
            runtime,
        }
    }

    /// The connection for the lock at `key`. If this fails, nothing was sent.
    pub(crate) async fn for_lock(&self, key: &str) -> Result<Arc<Session>, BackendError> {
        let runtime = Handle::try_current().unwrap_or_else(|_| self.runtime.handle().clone());
        let connection = self.lock_connection(runtime.id(), key);
        connection.session(&runtime).await
    }

    /// The connection for renewals. If this fails, nothing was sent.
    pub(crate) async fn for_renewals(&self) -> Result<Arc<Session>, BackendError> {
        self.renewals.session(self.runtime.handle()).await
    }

    /// The connection for lists of locks. If this fails, nothing was sent.
    pub(crate) async fn for_lists(&self) -> Result<Arc<Session>, BackendError> {
        self.lists.session(self.runtime.handle()).await
    }

    #[allow(
        clippy::indexing_slicing,
        reason = "a remainder is smaller than its divisor"
    )]
    fn lock_connection(&self, runtime: Id, key: &str) -> Arc<Connection> {
        let index = hash(key.as_bytes()) as usize % LOCKS;
        let mut locks = lock(&self.locks);
        if let Some((_, connections)) = locks.iter().find(|(id, _)| *id == runtime) {
            return Arc::clone(&connections[index]);
        }
        // The connections of a runtime end with it.
        locks.retain(|(_, connections)| connections.iter().any(Connection::is_used));
        let connections = std::array::from_fn(|_| Connection::new(&self.server));
        let connection = Arc::clone(&connections[index]);
        locks.push((runtime, connections));
        connection
    }

    /// Hosts and ports.
    pub(crate) fn address(&self) -> String {
        self.server.to_string()
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.cleaning.abort();
    }
}

/// Deletes rows of locks that have been free for a day, over connections of its own: this reads the
/// whole table.
async fn clean(server: Server, interval: Duration) {
    loop {
        // A random part of it, so that the processes of an application take turns.
        tokio::time::sleep(interval.mul_f64(fastrand::f64())).await;
        let Ok(Session { client, .. }) = Session::open(&server).await else {
            continue;
        };
        // Without the right to delete, rows stay.
        while let Ok(CLEANED_AT_ONCE..) = client
            .execute_typed(include_str!("sql/clean.sql"), &[])
            .await
        {}
    }
}

/// A connection that is opened when it is needed, and again after it has ended.
pub(crate) struct Connection {
    server: Server,
    state: Mutex<State>,
}

enum State {
    Closed,
    Opening(Opening),
    Open(Arc<Session>),
}

/// The result of a task that opens a connection. Several requests can wait for it.
type Opening = watch::Receiver<Option<Result<Arc<Session>, BackendError>>>;

impl Connection {
    fn new(server: &Server) -> Arc<Self> {
        Arc::new(Self {
            server: server.clone(),
            state: Mutex::new(State::Closed),
        })
    }

    /// The open connection, or a new one on `runtime`.
    async fn session(self: &Arc<Self>, runtime: &Handle) -> Result<Arc<Session>, BackendError> {
        let mut opening = match self.join(runtime) {
            Ok(session) => return Ok(session),
            Err(opening) => opening,
        };
        match opening.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(result)) => result.clone(),
            _ => Err(BackendError::transient(
                "connecting was cut off: the runtime has ended, or has no I/O (`enable_all`)",
            )),
        }
    }

    /// Returns the open connection, or joins the task that opens one. It is a task because a caller
    /// may give up before the connection is open, and the next one should not have to begin again.
    fn join(self: &Arc<Self>, runtime: &Handle) -> Result<Arc<Session>, Opening> {
        let mut state = lock(&self.state);
        match &*state {
            State::Open(session) if !session.client.is_closed() => return Ok(Arc::clone(session)),
            // If the task was dropped unfinished, its sender is gone.
            State::Opening(opening) if opening.has_changed().is_ok() => {
                return Err(opening.clone());
            }
            _ => {}
        }
        let (sender, opening) = watch::channel(None);
        *state = State::Opening(opening.clone());
        drop(state);
        let connection = Arc::clone(self);
        runtime.spawn(async move {
            let result = Session::open(&connection.server).await.map(Arc::new);
            *lock(&connection.state) = match &result {
                Ok(session) => State::Open(Arc::clone(session)),
                Err(_) => State::Closed,
            };
            sender.send_replace(Some(result));
        });
        Err(opening)
    }

    /// Whether it is open, or a request has it.
    fn is_used(self: &Arc<Self>) -> bool {
        let is_open =
            matches!(&*lock(&self.state), State::Open(session) if !session.client.is_closed());
        is_open || Arc::strong_count(self) > 1
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
        let target = Server::from_url(&server.url_for("app", "postgres")).unwrap();
        let connections = Connections::new(target, runtime, SHORT);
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
