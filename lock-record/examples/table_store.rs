//! A complete store: a table with a revision and a timestamp in each row. The table stands for a
//! server, and each method for one request to it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use lock_core::Locks;
use lock_core::backend::{BackendError, LockKey, Moment};
use lock_record::{Draft, RecordBackend, RecordStore, Stamp, Stored, WriteOutcome};
use tokio::sync::Mutex;

/// Clones share the table, as the clients of one server do.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(crate) rows: Arc<Mutex<HashMap<String, Stored<u64>>>>,
    /// One counter for all rows, so that a row that is deleted does not begin again.
    revisions: Arc<AtomicU64>,
    /// The start of the table's clock, and the time since 1970 then.
    start: (Moment, Duration),
}

impl Table {
    pub(crate) fn new() -> Self {
        Self {
            rows: Arc::default(),
            revisions: Arc::default(),
            start: (Moment::now(), UNIX_EPOCH.elapsed().unwrap_or_default()),
        }
    }

    fn stamp(&self) -> Stamp {
        let (start, since_epoch) = self.start;
        Stamp {
            since_epoch: since_epoch.saturating_add(start.elapsed()),
            resolution: Duration::from_nanos(1),
        }
    }
}

#[async_trait]
impl RecordStore for Table {
    type Version = u64;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<u64>>, BackendError> {
        Ok(self.rows.lock().await.get(key.as_str()).cloned())
    }

    // In SQL: UPDATE locks SET text = $1, revision = nextval('revisions'),
    //         written = clock_timestamp() WHERE key = $2 AND revision = $3
    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&u64>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<u64>, BackendError> {
        let mut rows = self.rows.lock().await;
        if rows.get(key.as_str()).map(|row| &row.version) != expected {
            return Ok(WriteOutcome::Rejected);
        }
        let revision = self.revisions.fetch_add(1, Ordering::Relaxed);
        let row = Stored::new(Some(draft.text.to_owned()), revision, Some(self.stamp()));
        rows.insert(key.as_str().to_owned(), row);
        Ok(WriteOutcome::Applied(revision))
    }

    // This client never retries a request, so a rejected write was not applied.
    fn proves_rejections(&self) -> bool {
        true
    }

    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        Ok(Some(self.stamp()))
    }

    async fn list(&self, _prefix: &str) -> Result<Vec<Stored<u64>>, BackendError> {
        Ok(self.rows.lock().await.values().cloned().collect())
    }
}

/// The table has one clock, so it needs no margin. Only tests in virtual time need another wall
/// clock.
pub(crate) fn client(table: &Table) -> RecordBackend<Table> {
    let clock = table.clone();
    RecordBackend::new(table.clone())
        .with_margin(Duration::ZERO)
        .with_wall_clock(move || clock.stamp().since_epoch)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let table = Table::new();
    client(&table).check_extended("").await?;

    let (one, other) = (Locks::new(client(&table)), Locks::new(client(&table)));
    let guard = one.lock("job").acquire().await?;
    println!("held, with fencing token {:?}", guard.fencing_token());
    assert!(other.lock("job").try_acquire().await.is_err());
    guard.release().await?;
    other.lock("job").try_acquire().await?.release().await?;
    Ok(())
}
