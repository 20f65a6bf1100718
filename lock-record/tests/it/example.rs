//! The store of the guide passes the conformance suite. Its `main` runs as a test of the guide.

#[allow(dead_code, reason = "its main function")]
#[path = "../../examples/table_store.rs"]
mod table_store;

use std::sync::Arc;
use std::time::Duration;

use lock_core::ForceRelease;
use lock_record::RecordBackend;
use lock_testkit::{Ability, Fixture, Gap};

use table_store::{Table, client};

impl Fixture for Table {
    type Backend = RecordBackend<Self>;
    const PAUSED: bool = true;
    const ALSO: &[Ability] = &[Ability::Shared, Ability::Counted];
    const GAPS: &[Gap] = &[
        Gap::Wakeups,
        Gap::Order,
        Gap::SurvivesRestart,
        Gap::Evict,
        Gap::Expire,
        Gap::Obstruct,
        Gap::Restart,
        Gap::Stop,
        Gap::Stall,
        Gap::CutConnections,
        Gap::Processes,
    ];
    // A client advances its sample of the clock at 99 % of its own.
    const RESOLUTION: Duration = Duration::from_millis(500);

    async fn start() -> Self {
        Self::new()
    }

    async fn client(&self) -> RecordBackend<Self> {
        client(self)
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(client(self)))
    }
}

mod conformance {
    lock_testkit::conformance!(super::Table);
}
