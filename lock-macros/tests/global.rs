//! `#[locked]` without the option `locks`. This test has a process of its own, because
//! `Locks::install_global` works once per process.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::assert_matches;

use fencelock::{LockError, Locks, MemoryBackend, locked};

#[locked("order:{id}", guard)]
async fn pay(id: u64) -> Result<String, LockError> {
    Ok(guard.key().as_str().to_owned())
}

#[tokio::test]
async fn the_global_locks_are_used_and_their_absence_is_an_error_with_advice() {
    let missing = pay(7).await.unwrap_err();
    assert_matches!(missing, LockError::Invalid { .. });
    assert!(
        missing.to_string().contains("Locks::install_global"),
        "{missing}"
    );

    let locks = Locks::new(MemoryBackend::new()).with_prefix("shop:");
    locks.install_global().unwrap();
    assert_eq!(pay(7).await.unwrap(), "shop:order:7");
}
