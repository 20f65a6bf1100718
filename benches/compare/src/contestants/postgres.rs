//! Locks on PostgreSQL without fencelock.

use std::sync::Arc;

use distributed_lock_core::traits::{DistributedLock as _, LockHandle as _, LockProvider as _};
use distributed_lock_postgres::PostgresLockProvider;
use distributed_lock_postgres::handle::PostgresLockHandle;
use fencelock::tokio_postgres::{self, NoTls, Statement};
use sqlx::postgres::PgPoolOptions;

use super::raw::Held;
use crate::client::{Client, Target};

/// A connection with two prepared statements.
struct Session {
    client: tokio_postgres::Client,
    take: Statement,
    give_back: Statement,
}

/// As many sessions as fencelock has for its locks. Each key always has the same one.
#[derive(Clone)]
struct Sessions(Arc<[Session]>);

impl Sessions {
    async fn open(target: &Target, table: &str, take: &str, give_back: &str) -> Self {
        let mut sessions = Vec::new();
        for _ in 0..4 {
            let connecting = tokio_postgres::connect(&target.url, NoTls);
            let (client, connection) = connecting.await.expect("a connection");
            tokio::spawn(connection);
            client.batch_execute(table).await.expect("a table");
            let take = client.prepare(take).await.expect("a statement");
            let give_back = client.prepare(give_back).await.expect("a statement");
            sessions.push(Session {
                client,
                take,
                give_back,
            });
        }
        Self(sessions.into())
    }

    fn of(&self, key: &str) -> &Session {
        let sum: usize = key.bytes().map(usize::from).sum();
        &self.0[sum % self.0.len()]
    }
}

/// The least that a lock in a table needs.
#[derive(Clone)]
pub(crate) struct Raw {
    sessions: Sessions,
    ttl: f64,
}

impl Raw {
    const TABLE: &str = "CREATE TABLE IF NOT EXISTS bare (
        key text PRIMARY KEY, owner text NOT NULL, ends timestamptz NOT NULL
    ) WITH (fillfactor = 50)";

    const TAKE: &str = "INSERT INTO bare AS b VALUES ($1, $2, now() + $3 * interval '1 ms')
        ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, ends = excluded.ends
        WHERE b.ends <= now()";

    const GIVE_BACK: &str = "UPDATE bare SET ends = now() WHERE key = $1 AND owner = $2";
}

impl Client for Raw {
    type Held = Held;

    fn name() -> String {
        "raw tokio-postgres".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let (take, give_back) = (Self::TAKE, Self::GIVE_BACK);
        Self {
            sessions: Sessions::open(target, Self::TABLE, take, give_back).await,
            ttl: target.ttl_millis() as f64,
        }
    }

    async fn take(&self, key: &str) -> Held {
        let held = Held::new(key);
        let Session { client, take, .. } = self.sessions.of(key);
        let taken = client
            .execute(take, &[&held.key, &held.token, &self.ttl])
            .await;
        assert_eq!(taken.expect("an answer"), 1);
        held
    }

    async fn give_back(&self, held: Held) {
        let Session {
            client, give_back, ..
        } = self.sessions.of(&held.key);
        let released = client.execute(give_back, &[&held.key, &held.token]).await;
        assert_eq!(released.expect("an answer"), 1);
    }
}

/// An advisory lock of the session. Tasks can share a session, because each has a key of its own.
/// With `WRITES`, each grant also commits a row, as a lock must that survives a crash.
#[derive(Clone)]
pub(crate) struct Advisory<const WRITES: bool = false>(Sessions);

impl<const WRITES: bool> Client for Advisory<WRITES> {
    type Held = String;

    fn name() -> String {
        let write = if WRITES { " and one durable write" } else { "" };
        format!("advisory lock{write}")
    }

    async fn connect(target: &Target) -> Self {
        let table = "SELECT pg_advisory_xact_lock(0);
            CREATE TABLE IF NOT EXISTS tokens (key text PRIMARY KEY, token bigint)";
        let take = if WRITES {
            "INSERT INTO tokens SELECT $1, 1 FROM pg_advisory_lock(hashtextextended($1, 0))
             ON CONFLICT (key) DO UPDATE SET token = tokens.token + 1"
        } else {
            "SELECT pg_advisory_lock(hashtextextended($1, 0))"
        };
        let give_back = "SELECT pg_advisory_unlock(hashtextextended($1, 0))";
        Self(Sessions::open(target, table, take, give_back).await)
    }

    async fn take(&self, key: &str) -> String {
        let Session { client, take, .. } = self.0.of(key);
        let taken = client.execute(take, &[&key]).await;
        taken.expect("an answer");
        key.to_owned()
    }

    async fn give_back(&self, key: String) {
        let session = self.0.of(&key);
        let released = session.client.execute(&session.give_back, &[&key]).await;
        released.expect("an answer");
    }
}

/// distributed-lock, which needs a connection for each advisory lock, with a pool of `CONNECTIONS`.
///
/// `try_acquire` sends one statement and `acquire` five, so it waits only if the lock is busy.
#[derive(Clone)]
pub(crate) struct DistributedLock<const CONNECTIONS: u32 = DEFAULT_CONNECTIONS> {
    for_session: Arc<PostgresLockProvider>,
    /// For waiting. A lock of the session would need a `COMMIT` between the grant and the work.
    for_transaction: Arc<PostgresLockProvider>,
}

/// The size of sqlx's pool, unless it is set.
const DEFAULT_CONNECTIONS: u32 = 10;

impl<const CONNECTIONS: u32> DistributedLock<CONNECTIONS> {
    async fn wait(&self, key: &str) -> PostgresLockHandle {
        let lock = self.for_transaction.create_lock(key);
        lock.acquire(None).await.expect("granted")
    }
}

impl<const CONNECTIONS: u32> Client for DistributedLock<CONNECTIONS> {
    type Held = PostgresLockHandle;

    fn name() -> String {
        match CONNECTIONS {
            DEFAULT_CONNECTIONS => "distributed-lock".to_owned(),
            _ => format!("distributed-lock, {CONNECTIONS} connections"),
        }
    }

    async fn connect(target: &Target) -> Self {
        let options = PgPoolOptions::new()
            .max_connections(CONNECTIONS)
            // The test is one more round trip for each lock.
            .test_before_acquire(false);
        let pool = options.connect(&target.url).await.expect("a connection");
        let provider = || PostgresLockProvider::builder().pool(pool.clone());
        let for_session = provider().build().await;
        let for_transaction = provider().use_transaction(true).build().await;
        Self {
            for_session: Arc::new(for_session.expect("a provider")),
            for_transaction: Arc::new(for_transaction.expect("a provider")),
        }
    }

    async fn take(&self, key: &str) -> PostgresLockHandle {
        let lock = self.for_session.create_lock(key);
        match lock.try_acquire().await.expect("a response") {
            Some(handle) => handle,
            None => self.wait(key).await,
        }
    }

    async fn give_back(&self, handle: PostgresLockHandle) {
        handle.release().await.expect("a response");
    }
}

/// distributed-lock without `try_acquire`, which is a wasted round trip if the lock is busy.
#[derive(Clone)]
pub(crate) struct DistributedLockWaiting(DistributedLock);

impl Client for DistributedLockWaiting {
    type Held = PostgresLockHandle;

    fn name() -> String {
        "distributed-lock, acquire only".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self(DistributedLock::connect(target).await)
    }

    async fn take(&self, key: &str) -> PostgresLockHandle {
        self.0.wait(key).await
    }

    async fn give_back(&self, handle: PostgresLockHandle) {
        self.0.give_back(handle).await;
    }
}
