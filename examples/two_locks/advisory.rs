//! A session advisory lock of PostgreSQL.

use async_trait::async_trait;
use fencelock::tokio_postgres::Client;

use super::{OldLock, Result};

/// The lock, and the session that holds it.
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
    async fn acquire(&self) -> Result<bool> {
        self.session
            .batch_execute("SET lock_timeout = '30s'")
            .await?;
        self.session
            .execute("SELECT pg_advisory_lock($1)", &[&self.id])
            .await?;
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
