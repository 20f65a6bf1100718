//! Shared steps of the tests.

use std::time::Duration;

use lock_core::{BackendError, LockBackend, Locks};
use lock_object_store::ObjectStoreBackend;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) async fn connect(url: &str) -> Result<ObjectStoreBackend, BackendError> {
    let builder = ObjectStoreBackend::builder(url).with_variables(fixtures::bucket::KEYS);
    builder.connect().await
}

/// Locks whose requests may be slow.
pub(crate) fn patient(backend: impl LockBackend) -> Locks {
    Locks::new(backend).with_op_timeout(20 * SECOND)
}
