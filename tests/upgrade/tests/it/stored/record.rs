//! Record format 1, and a store in memory that shows its records.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use fencelock::{BackendError, LockKey, Locks};
use lock_record::{Draft, RecordBackend, RecordStore, Stamp, Stored, WriteOutcome};
use serde_json::{Value, json};

use super::{RELEASED, TODAY, TOKEN, assert_held, attempt, release};
use crate::TTL;

/// Keys, and the names of their Leases and objects.
#[cfg(any(feature = "kubernetes", feature = "object-store"))]
pub(super) const HASHED_NAMES: [(&str, &str); 3] = [
    (
        "/Orders:α/7",
        "orders---7-cc155bfb322e336e5d9a6eff2bbdac05b996f29d",
    ),
    (
        "a key with more than thirty characters",
        "a-key-with-more-than-thirty-ch-bfa1676490e6794452f4238ff68d496a3afb2c00",
    ),
    (
        "0123456789012345678901234567890123456789",
        "012345678901234567890123456789-394f28745cc4992d8d43dd5f788c3366535226e3",
    ),
];

/// The record of an exclusive lock, as the released version writes it.
pub(super) fn held(key: &str, owner: &str) -> Value {
    json!({
        "fencelock": 1, "key": key, "tokens": [TOKEN, TOKEN], "writes": ["f97002e2137141b3"],
        "holders": [{
            "owner": owner, "ttl_ms": 600_000, "write": "f97002e2137141b3",
            "granted_ms": 1_700_000_000_000_u64,
        }],
    })
}

/// Asserts that `found` has each field of `expected`. The released version ignores other fields.
pub(super) fn assert_fields(found: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&found[name], value, "{name} in {found}");
    }
}

/// Asserts that the released version finds [`TODAY`] as the last holder in `record`.
pub(super) fn assert_written(record: &Value, key: &str, token: u64, at_most: u64) {
    let expected = json!({"fencelock": 1, "key": key, "tokens": [token, token]});
    assert_fields(record, &expected);
    let entry = record["holders"].as_array().unwrap().last().unwrap();
    let write = record["writes"][0].as_str().unwrap();
    assert_fields(
        entry,
        &json!({"owner": TODAY, "ttl_ms": 600_000, "write": write}),
    );
    assert_eq!(
        entry.get("at_most").map_or(Some(1), Value::as_u64),
        Some(at_most)
    );
    let granted = Duration::from_millis(entry["granted_ms"].as_u64().unwrap());
    assert!(granted.abs_diff(UNIX_EPOCH.elapsed().unwrap()) < TTL);
}

/// The records by their keys. A record is its own version.
#[derive(Clone, Debug, Default)]
pub(super) struct Table(Arc<Mutex<BTreeMap<String, Value>>>);

impl Table {
    pub(super) fn locks(&self) -> Locks {
        Locks::new(RecordBackend::new(self.clone()))
    }

    pub(super) fn put(&self, record: Value) {
        let key = record["key"].as_str().unwrap().to_owned();
        self.0.lock().unwrap().insert(key, record);
    }

    pub(super) fn get(&self, key: &str) -> Option<Value> {
        self.0.lock().unwrap().get(key).cloned()
    }
}

#[async_trait::async_trait]
impl RecordStore for Table {
    type Version = Value;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<Value>>, BackendError> {
        let (now, record) = (self.now().await?, self.get(key.as_str()));
        Ok(record.map(|it| Stored::new(Some(it.to_string()), it, now)))
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&Value>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<Value>, BackendError> {
        let mut records = self.0.lock().unwrap();
        if records.get(key.as_str()) != expected {
            return Ok(WriteOutcome::Rejected);
        }
        let record: Value = draft.text.parse().unwrap();
        records.insert(key.as_str().to_owned(), record.clone());
        Ok(WriteOutcome::Applied(record))
    }

    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        Ok(Some(Stamp {
            since_epoch: UNIX_EPOCH.elapsed().unwrap(),
            resolution: Duration::from_millis(1),
        }))
    }
}

#[tokio::test]
async fn a_shared_record_keeps_the_holders_of_both_versions() {
    let (table, mut record) = (Table::default(), held("k", RELEASED));
    record["holders"][0]["at_most"] = json!(4_294_967_295_u32);
    record["holders"][0]["since_ms"] = json!(UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000);
    table.put(record.clone());
    let backend = RecordBackend::new(table.clone());
    assert_held(&backend, "k", TOKEN).await;
    assert_eq!(attempt(&backend, "k", 2).await, Some(TOKEN));
    let written = table.get("k").unwrap();
    assert_written(&written, "k", TOKEN, 2);
    assert_fields(&written["holders"][0], &record["holders"][0]);
    assert_eq!(written["writes"][1], record["writes"][0]);
}

#[tokio::test]
async fn an_expired_record_is_free_and_keeps_its_fencing_token() {
    let (table, mut record) = (Table::default(), held("k", RELEASED));
    record["holders"][0]["since_ms"] = json!(1_700_000_000_000_u64);
    table.put(record);
    let backend = RecordBackend::new(table.clone());
    assert_eq!(attempt(&backend, "k", 1).await, Some(TOKEN + 1));
    release(&backend, "k", TODAY).await;
    let free = json!({"fencelock": 1, "holders": [], "tokens": [TOKEN + 1, TOKEN + 1]});
    assert_fields(&table.get("k").unwrap(), &free);
}
