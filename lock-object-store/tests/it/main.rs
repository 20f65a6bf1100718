//! Tests on real servers, which they start, and on a bucket in memory.
#![cfg(all(unix, feature = "azure", feature = "gcs", feature = "s3"))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod conformance;
mod files;
mod requests;
mod servers;
mod urls;
mod with_proxies;

use fixtures::bucket as server;

use std::time::Duration;

use lock_core::{BackendError, LockBackend, Locks};
use lock_object_store::ObjectStoreBackend;

/// The target `full` has them.
const SKIPS_HEAVY_CASES: bool = true;

const SECOND: Duration = Duration::from_secs(1);

async fn connect(url: &str) -> Result<ObjectStoreBackend, BackendError> {
    let builder = ObjectStoreBackend::builder(url).with_variables(server::KEYS);
    builder.connect().await
}

/// Locks whose requests may be slow.
fn patient(backend: impl LockBackend) -> Locks {
    Locks::new(backend).with_op_timeout(20 * SECOND)
}
