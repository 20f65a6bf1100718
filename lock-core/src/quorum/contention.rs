//! Tracks which locks are *contended*: other processes want them at the same time. An attempt for
//! such a lock asks the gate first (`gate.rs`).

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};

use crate::runtime::mutex::lock;
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// After a member has reported a lock as busy, the lock counts as contended until this client has
/// acquired it this many times.
const GRANTS: u8 = 16;

/// The number of buckets to which keys are hashed: a power of two. A lock that shares its bucket
/// with a contended one costs one more round trip, and is still correct.
const BUCKETS: usize = 256;

/// The recent "busy" responses of one quorum, by the bucket of their keys. Clones share the
/// buckets.
#[derive(Clone)]
pub(super) struct Contention(Arc<[Bucket]>);

#[derive(Default)]
struct Bucket {
    grants_left: AtomicU8,
    /// The lock and the [`Holder::id`] in the last "busy" response of a gate.
    last_holder: Mutex<Option<(LockKey, NonZeroU32)>>,
}

impl Contention {
    pub(super) fn new() -> Self {
        Self((0..BUCKETS).map(|_| Bucket::default()).collect())
    }

    pub(super) fn is_contended(&self, key: &LockKey) -> bool {
        let bucket = self.bucket(key);
        bucket.is_some_and(|bucket| bucket.grants_left.load(Ordering::Relaxed) > 0)
    }

    /// Records that a member has reported the lock as busy.
    pub(super) fn record_refusal(&self, key: &LockKey) {
        if let Some(bucket) = self.bucket(key) {
            bucket.grants_left.store(GRANTS, Ordering::Relaxed);
        }
    }

    /// Records that a majority has granted the lock.
    pub(super) fn record_grant(&self, key: &LockKey) {
        if let Some(Bucket { grants_left, .. }) = self.bucket(key) {
            let one_less = |left: u8| left.checked_sub(1);
            // An error means that the counter is zero already.
            let _ = grants_left.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        }
    }

    /// Records the holder that a gate names in a "busy" response. Returns whether the previous one
    /// for this lock named another holder.
    pub(super) fn record_holder(&self, key: &LockKey, holder: &Holder) -> bool {
        let Some((bucket, id)) = self.bucket(key).zip(holder.id) else {
            return false;
        };
        let mut last = lock(&bucket.last_holder);
        let before = last.replace((key.clone(), id));
        before.is_some_and(|(other_key, other_id)| other_key == *key && other_id != id)
    }

    fn bucket(&self, key: &LockKey) -> Option<&Bucket> {
        self.0.get(key.shard(BUCKETS))
    }
}
