//! Serializes and throttles moving entries to new leases.
//!
//! The moves of one entry take turns, because each would cancel the other. And few run at a time:
//! after an election all entries move, and otherwise none might finish within its time limit.

use std::hash::{BuildHasher as _, RandomState};

use lock_core::{LockKey, Owner};
use tokio::sync::{Mutex, MutexGuard};

#[derive(Debug)]
pub(super) struct Turns {
    /// One for each value of a byte.
    queues: Vec<Mutex<()>>,
    hasher: RandomState,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self {
            queues: (0..=u8::MAX).map(|_| Mutex::new(())).collect(),
            hasher: RandomState::new(),
        }
    }

    pub(super) async fn wait_for(
        &self,
        key: &LockKey,
        owner: &Owner,
    ) -> Option<MutexGuard<'_, ()>> {
        let [byte, ..] = self.hasher.hash_one((key.as_str(), owner)).to_le_bytes();
        Some(self.queues.get(usize::from(byte))?.lock().await)
    }
}
