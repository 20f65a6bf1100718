//! The store of the guide passes the conformance suite. Its `main` runs as a test of the guide.

#[allow(dead_code, reason = "its main function")]
#[path = "../../examples/table_store.rs"]
mod table_store;

use std::sync::Arc;
use std::time::Duration;

use lock_core::{ForceRelease, LockKey};
use lock_record::RecordBackend;
use lock_testkit::Fixture;

use table_store::{Table, client};

impl Fixture for Table {
    type Backend = RecordBackend<Self>;
    const PAUSED: bool = true;
    const RECORD_STORE: bool = true;

    async fn start() -> Self {
        Self::new()
    }

    async fn client(&self) -> RecordBackend<Self> {
        client(self)
    }

    async fn evict(&self, key: &LockKey) -> bool {
        // After a deletion, tokens grow only with the clock, which stands still in virtual time.
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.rows.lock().await.remove(key.as_str()).is_some()
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(client(self)))
    }
}

mod conformance {
    lock_testkit::backend_tests!(fixture = super::Table);
}
