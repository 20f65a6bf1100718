//! The kit finds the faults of a careless store, and names the rule. `check.rs` has further ones.

use std::assert_matches;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use async_trait::async_trait;
use lock_core::{BackendError, BackendErrorKind, ForceRelease, LockKey, Locks};
use lock_record::{CheckError, Draft, RecordBackend, RecordStore, Stored, WriteOutcome};
use lock_testkit::{Fixture, extended};

/// Its versions begin at 1 for each row, and its list is empty. `fault` names one more fault.
#[derive(Debug, Clone, Default)]
struct Careless {
    rows: Arc<Mutex<HashMap<String, Stored<u64>>>>,
    /// The last version of any row. It begins again after a restart.
    counter: Arc<AtomicU64>,
    fault: &'static str,
    first_read: OnceLock<Option<Stored<u64>>>,
    has_written: OnceLock<()>,
}

fn with(fault: &'static str) -> Careless {
    Careless {
        fault,
        ..Careless::default()
    }
}

impl Careless {
    fn name(&self, key: &LockKey) -> String {
        match self.fault {
            "case" => key.as_str().to_lowercase(),
            "trailing space" => key.as_str().trim_end().into(),
            "512 bytes" => key.as_str().chars().take(255).collect(),
            _ => key.as_str().into(),
        }
    }
}

#[async_trait]
impl RecordStore for Careless {
    type Version = u64;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<u64>>, BackendError> {
        let row = self.rows.lock().unwrap().get(&self.name(key)).cloned();
        match self.fault {
            "cache" if self.has_written.get().is_none() => {
                Ok(self.first_read.get_or_init(|| row).clone())
            }
            "broken" => Err(BackendError::unknown("the connection broke")),
            "stale" => Ok(None),
            _ => Ok(row),
        }
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&u64>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<u64>, BackendError> {
        self.has_written.get_or_init(|| ());
        if self.read(key).await?.map(|it| it.version).as_ref() != expected {
            return Ok(WriteOutcome::InDoubt);
        }
        if self.fault == "create" && expected.is_none() {
            tokio::task::yield_now().await;
        }
        let text = match self.fault {
            "truncates" => draft.text.chars().take(4000).collect(),
            "limit" => draft.text.replace("\"at_most\":2", "\"at_most\":3"),
            _ => draft.text.into(),
        };
        let version = match self.fault {
            "counter" | "counter and disk" => self.counter.fetch_add(1, Ordering::Relaxed),
            "random" => lock_record::random_version()?,
            _ => expected.unwrap_or(&0) + 1,
        };
        if self.fault == "expiry" && draft.holder.is_some() {
            let (rows, name) = (Arc::clone(&self.rows), self.name(key));
            let expiry = tokio::time::sleep(draft.lasts());
            tokio::runtime::Handle::current().spawn(async move {
                expiry.await;
                rows.lock().unwrap().remove(&name);
            });
        }
        self.rows
            .lock()
            .unwrap()
            .insert(self.name(key), Stored::new(Some(text), version, None));
        Ok(WriteOutcome::Applied(version))
    }

    async fn list(&self, _: &str) -> Result<Vec<Stored<u64>>, BackendError> {
        match self.fault {
            "no list" => Err(BackendError::new(BackendErrorKind::Unsupported, "lists")),
            _ => Ok(Vec::new()),
        }
    }
}

impl Fixture for Careless {
    type Backend = RecordBackend<Self>;
    const PAUSED: bool = true;

    async fn start() -> Self {
        Self::default()
    }

    async fn client(&self) -> Self::Backend {
        RecordBackend::new(self.clone())
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.rows.lock().unwrap().remove(key.as_str()).is_some()
    }

    async fn restart(&self) -> bool {
        self.counter.store(0, Ordering::Relaxed);
        if self.fault != "counter and disk" {
            self.rows.lock().unwrap().clear();
        }
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.client().await))
    }
}

#[tokio::test]
async fn the_extended_check_names_each_fault() {
    with("").client().await.check_extended("").await.unwrap();
    for fault in [
        "case",
        "trailing space",
        "512 bytes",
        "stale",
        "create",
        "truncates",
    ] {
        let error = with(fault)
            .client()
            .await
            .check_extended("")
            .await
            .unwrap_err();
        assert!(error.to_string().contains(fault), "{fault}: {error}");
    }
}

#[tokio::test]
async fn a_failed_read_is_no_unknown_outcome() {
    let attempt = Locks::new(with("broken").client().await)
        .lock("k")
        .try_acquire()
        .await;
    assert_matches!(attempt, Err(lock_core::LockError::Backend { .. }));
}

#[tokio::test]
#[should_panic = "the same version twice"]
async fn a_version_that_begins_again_is_found() {
    extended::a_deleted_entry_cannot_replace_the_next_one(with("")).await;
}

#[tokio::test]
#[should_panic = "even after a restart"]
async fn a_version_that_begins_again_after_a_restart_is_found() {
    extended::a_holder_from_before_a_restart_cannot_replace_the_next_one(with("counter")).await;
}

#[tokio::test]
#[should_panic = "even after a restart"]
async fn a_version_that_begins_again_is_found_in_a_store_that_keeps_its_data() {
    let store = with("counter and disk");
    extended::a_holder_from_before_a_restart_cannot_replace_the_next_one(store).await;
}

#[tokio::test]
async fn random_versions_pass_a_restart() {
    extended::a_holder_from_before_a_restart_cannot_replace_the_next_one(with("random")).await;
}

#[tokio::test(start_paused = true)]
async fn a_record_that_expires_with_its_lock_is_found() {
    let found = with("expiry").client().await.check_contract("").await;
    assert_matches!(found, Err(CheckError::ExpiresRecords));
}

#[tokio::test]
async fn a_store_without_a_list_does_not_fail() {
    extended::a_list_has_the_held_locks_of_its_prefix(with("no list")).await;
}

#[tokio::test]
#[should_panic = "must list"]
async fn an_empty_list_is_found() {
    extended::a_list_has_the_held_locks_of_its_prefix(with("")).await;
}

#[tokio::test]
#[should_panic = "must list"]
async fn an_empty_list_of_jobs_is_found() {
    extended::a_list_of_jobs_has_each_job_of_its_prefix_once(with("")).await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "differs from the model"]
async fn a_wrong_limit_is_found() {
    extended::random_requests_get_the_answers_of_the_model(with("limit")).await;
}

#[tokio::test]
#[should_panic = "stale read"]
async fn a_cache_in_the_client_is_found() {
    extended::a_read_sees_the_last_write_of_another_client(with("cache")).await;
}
