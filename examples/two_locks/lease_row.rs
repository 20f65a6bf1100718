//! A lease in the service's own table `leases (name, owner, expires)`.

use std::sync::Arc;

use async_trait::async_trait;
use fencelock::tokio_postgres::Client;

use super::{OldLock, Result};

/// One row of that table.
#[derive(Debug)]
pub struct LeaseRow {
    /// Not the connection of the work, on which a long statement would delay the renewals.
    pub database: Arc<Client>,
    /// The primary key of the row.
    pub name: String,
    /// A new random text for each hold, such as a UUID.
    pub owner: String,
}

impl LeaseRow {
    async fn changes_row(&self, statement: &str) -> Result<bool> {
        Ok(self
            .database
            .execute(statement, &[&self.name, &self.owner])
            .await?
            == 1)
    }
}

#[async_trait]
impl OldLock for LeaseRow {
    async fn acquire(&self) -> Result<bool> {
        let statement = "INSERT INTO leases VALUES ($1, $2, now() + '30s') ON CONFLICT (name)
            DO UPDATE SET owner = $2, expires = excluded.expires WHERE leases.expires < now()";
        self.changes_row(statement).await
    }

    async fn renew(&self) -> Result<bool> {
        let statement = "UPDATE leases SET expires = now() + '30s' WHERE name = $1 AND owner = $2";
        self.changes_row(statement).await
    }

    async fn release(&self) -> Result<()> {
        let statement = "DELETE FROM leases WHERE name = $1 AND owner = $2";
        self.changes_row(statement).await.map(drop)
    }
}
