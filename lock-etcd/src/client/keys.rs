//! Builds the conditions and the operations of a transaction.

use super::messages::{
    Compare, DeleteRange, Found, KeyValue, Put, Range, RequestOp, ResponseOp, TxnResponse, Watch,
    WatchCreate,
};

// The enums of `Compare`, `Range` and `WatchCreate`.
const EQUAL: i32 = 0;
const GREATER: i32 = 1;
const LESS: i32 = 2;
const MOD_REVISION: i32 = 2;
const VALUE: i32 = 3;
const DESCENDING: i32 = 2;
const BY_CREATION: i32 = 2;
const NO_PUT: i32 = 0;

/// One key, or a range. A condition on a range must hold for each key in it.
#[derive(Clone)]
pub(crate) struct Keys {
    key: Vec<u8>,
    range_end: Vec<u8>,
}

impl Keys {
    pub(crate) fn one(key: &[u8]) -> Self {
        Self {
            key: key.to_vec(),
            range_end: Vec::new(),
        }
    }

    /// The keys that begin with `text`, which is UTF-8.
    pub(crate) fn beginning_with(text: &[u8]) -> Self {
        // A zero byte is the smallest key. As a range end, it means that there is no upper bound.
        let (key, range_end) = match text {
            [] => (vec![0], vec![0]),
            _ => (text.to_vec(), after(text)),
        };
        Self { key, range_end }
    }

    pub(crate) fn are_absent(&self) -> Compare {
        self.compare_revision(EQUAL, 0)
    }

    pub(crate) fn were_written_in(&self, revision: i64) -> Compare {
        self.compare_revision(EQUAL, revision)
    }

    pub(crate) fn are_not_newer_than(&self, revision: i64) -> Compare {
        self.compare_revision(LESS, revision.saturating_add(1))
    }

    /// Checks that a key exists, and that each value begins with `text` and is longer.
    pub(crate) fn have_values_beginning_with(&self, text: &str) -> [Compare; 2] {
        [(GREATER, text.into()), (LESS, after(text.as_bytes()))].map(|(result, value)| Compare {
            value: Some(value),
            ..self.compare(result, VALUE)
        })
    }

    fn compare_revision(&self, result: i32, revision: i64) -> Compare {
        Compare {
            mod_revision: Some(revision),
            ..self.compare(result, MOD_REVISION)
        }
    }

    fn compare(&self, result: i32, target: i32) -> Compare {
        let Self { key, range_end } = self.clone();
        Compare {
            result,
            target,
            key,
            range_end,
            ..Compare::default()
        }
    }

    pub(crate) fn range(&self) -> Range {
        let Self { key, range_end } = self.clone();
        Range {
            key,
            range_end,
            ..Range::default()
        }
    }

    pub(crate) fn get(&self) -> RequestOp {
        get(self.range())
    }

    /// Reads only the keys that were created in `revision` or earlier.
    pub(crate) fn get_up_to(&self, revision: i64) -> RequestOp {
        get(Range {
            max_create_revision: revision,
            ..self.range()
        })
    }

    pub(crate) fn get_newest(&self, limit: i64) -> RequestOp {
        get(Range {
            limit,
            sort_order: DESCENDING,
            sort_target: BY_CREATION,
            ..self.range()
        })
    }

    /// For one key. Without a `lease`, the key keeps the one that it has.
    pub(crate) fn put(&self, value: Vec<u8>, lease: Option<i64>) -> RequestOp {
        let put = Put {
            key: self.key.clone(),
            value,
            lease: lease.unwrap_or(0),
            ignore_lease: lease.is_none(),
        };
        RequestOp {
            put: Some(put),
            ..RequestOp::default()
        }
    }

    pub(crate) fn delete(&self) -> RequestOp {
        let Self { key, range_end } = self.clone();
        let delete = DeleteRange {
            key,
            range_end,
            prev_kv: true,
        };
        RequestOp {
            delete: Some(delete),
            ..RequestOp::default()
        }
    }

    pub(crate) fn watch_deletions(&self) -> Watch {
        let Self { key, range_end } = self.clone();
        let create = WatchCreate {
            key,
            range_end,
            filters: vec![NO_PUT],
        };
        Watch {
            create: Some(create),
        }
    }
}

fn get(range: Range) -> RequestOp {
    RequestOp {
        range: Some(range),
        ..RequestOp::default()
    }
}

/// The smallest byte string that sorts after all strings with the prefix `text`. No byte of UTF-8
/// is 255.
fn after(text: &[u8]) -> Vec<u8> {
    let mut after = text.to_vec();
    if let Some(last) = after.last_mut() {
        *last = last.saturating_add(1);
    }
    after
}

impl KeyValue {
    pub(crate) fn is_unchanged(&self) -> Compare {
        Keys::one(&self.key).were_written_in(self.mod_revision)
    }
}

impl ResponseOp {
    /// The keys that the operation has read or deleted.
    pub(crate) fn into_keys(self) -> Vec<KeyValue> {
        let deleted = self.deleted.map(|deleted| deleted.prev_kvs);
        let found = self.found.map(|found| found.kvs);
        found.or(deleted).unwrap_or_default()
    }
}

impl Found {
    pub(crate) fn term(&self) -> u64 {
        self.header.as_ref().map_or(0, |header| header.raft_term)
    }
}

impl TxnResponse {
    pub(crate) fn term(&self) -> u64 {
        self.header.as_ref().map_or(0, |header| header.raft_term)
    }

    pub(crate) fn revision(&self) -> i64 {
        self.header.as_ref().map_or(0, |header| header.revision)
    }

    /// The keys that all operations have read or deleted.
    pub(crate) fn into_keys(self) -> Vec<KeyValue> {
        let responses = self.responses.into_iter();
        responses.flat_map(ResponseOp::into_keys).collect()
    }
}
