//! Tests of a service without a server and without waiting: `cargo test --example testing`.

use std::time::Duration;

use fencelock::{LockError, LockGuard, Locks};

/// The code under test. It works for ten minutes.
pub async fn import(locks: &Locks) -> Result<(), LockError> {
    let work = async |_: &LockGuard| tokio::time::sleep(Duration::from_mins(10)).await;
    locks.lock("import").try_run(work).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use fencelock::{MemoryBackend, backend::BackendError};

    #[tokio::test(start_paused = true)]
    async fn a_busy_lock_is_an_error() {
        let locks = Locks::new(MemoryBackend::new());
        let _guard = locks.lock("import").acquire().await.unwrap();
        assert!(import(&locks).await.unwrap_err().is_busy());
    }

    #[tokio::test(start_paused = true)]
    async fn the_import_stops_when_its_lock_is_lost() {
        let store = MemoryBackend::new();
        let locks = Locks::new(store.clone());
        let lose = async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            store.evict("import"); // The import notices it at its next renewal, within 10 s.
        };
        let (result, ()) = tokio::join!(import(&locks), lose);
        std::assert_matches!(result, Err(LockError::Lost { .. }));
    }

    #[tokio::test(start_paused = true)]
    async fn an_unavailable_store_is_an_error() {
        let store = MemoryBackend::new();
        store.fail_until_healed(BackendError::transient("connection refused"));
        let result = import(&Locks::new(store)).await;
        std::assert_matches!(result, Err(LockError::Backend { .. }));
    }
}
