//! Shared steps of the tests.

use std::time::Duration;

pub(crate) use fixtures::files::*;
use lock_core::{AcquireRequest, Attempt, BackendError, Grant, LockBackend as _, LockKey, Owner};
use lock_files::FileBackend;
pub(crate) use lock_testkit::eventually;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

pub(crate) fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

pub(crate) fn owner() -> Owner {
    Owner::fresh(None).unwrap()
}

/// One attempt of a new owner, for five minutes.
pub(crate) async fn attempt(client: &FileBackend, name: &str) -> Result<Attempt, BackendError> {
    let (key, owner) = (key(name), owner());
    let request = AcquireRequest::new(&key, &owner, 5 * MINUTE);
    client.try_acquire(request.without_waiting()).await
}

pub(crate) async fn take(client: &FileBackend, name: &str, ttl: Duration) -> (Owner, Grant) {
    let (key, owner) = (key(name), owner());
    let request = AcquireRequest::new(&key, &owner, ttl);
    match client.try_acquire(request).await.unwrap() {
        Attempt::Granted(grant) => (owner, grant),
        Attempt::Busy(busy) => panic!("{busy:?}"),
    }
}
