//! Locks on PostgreSQL without fencelock.

use std::sync::Arc;

use distributed_lock_core::traits::{DistributedLock as _, LockHandle as _, LockProvider as _};
use distributed_lock_postgres::PostgresLockProvider;
use distributed_lock_postgres::handle::PostgresLockHandle;
use fencelock::tokio_postgres::{self, NoTls, Statement};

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

/// distributed-lock, which has advisory locks on a connection each.
#[derive(Clone)]
pub(crate) struct DistributedLock(Arc<PostgresLockProvider>);

impl Client for DistributedLock {
    type Held = PostgresLockHandle;

    fn name() -> String {
        "distributed-lock".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let provider = PostgresLockProvider::builder().connection_string(&target.url);
        Self(Arc::new(provider.build().await.expect("a connection")))
    }

    async fn take(&self, key: &str) -> PostgresLockHandle {
        let lock = self.0.create_lock(key);
        lock.acquire(None).await.expect("granted")
    }

    async fn give_back(&self, handle: PostgresLockHandle) {
        handle.release().await.expect("an answer");
    }
}
