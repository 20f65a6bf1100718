//! A session advisory lock of PostgreSQL.

use async_trait::async_trait;
use fencelock::tokio_postgres::{Client, error::SqlState};

use super::{OldLock, Result};

/// The server process that holds the advisory lock `$1`.
const HOLDER: &str = "SELECT min(pid) FROM pg_locks JOIN pg_database ON database = oid
    WHERE datname = current_database() AND locktype = 'advisory' AND granted AND objsubid = 1
        AND (classid::bigint << 32 | objid::bigint) = $1";

/// The lock, and the session that holds it.
///
/// Do not use it for a schema migration, which should keep its advisory lock on the connection that
/// migrates. An index build on another connection can hang behind an old waiter.
#[derive(Debug)]
pub struct AdvisoryLock {
    /// A direct connection for this lock alone. One of a pool would keep the lock after a drop.
    pub session: Client,
    /// The number that the old processes lock.
    pub id: i64,
}

#[async_trait]
impl OldLock for AdvisoryLock {
    /// It waits in the server's queue, because old processes in that queue would starve a poller.
    ///
    /// A waiting statement holds a snapshot, for which the holder's `CREATE INDEX CONCURRENTLY`
    /// waits. So each wait ends before `deadlock_timeout`, which is 1 s by default. But the next
    /// one starts at the back of the queue, so it is a long one if the lock has changed hands. The
    /// caller limits the total time.
    async fn acquire(&self) -> Result<bool> {
        self.session
            .batch_execute("SET lock_timeout = '500ms'")
            .await?;
        let lock = "SELECT pg_advisory_lock($1)";
        let mut first_holder = None;
        while let Err(error) = self.session.execute(lock, &[&self.id]).await {
            if error.code() != Some(&SqlState::LOCK_NOT_AVAILABLE) {
                return Err(error.into());
            }
            let holder: Option<i32> = self.session.query_one(HOLDER, &[&self.id]).await?.get(0);
            if *first_holder.get_or_insert(holder) != holder {
                self.session
                    .batch_execute("SET lock_timeout = '30s'")
                    .await?;
            }
        }
        Ok(true)
    }

    /// The lock lasts as long as its session.
    async fn renew(&self) -> Result<bool> {
        self.session.batch_execute("SELECT 1").await?;
        Ok(true)
    }

    async fn release(&self) -> Result<()> {
        Ok(self
            .session
            .batch_execute("SELECT pg_advisory_unlock_all()")
            .await?)
    }
}
