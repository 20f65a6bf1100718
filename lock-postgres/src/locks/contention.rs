//! Guesses which locks are uncontended, so that the shortest statements can be used for them.
//!
//! Such a statement *misses* if the lock is busy, shared or has waiters. It then changes nothing,
//! and a longer statement follows. So a wrong guess costs a round trip, but never gives a wrong
//! result.

use std::sync::atomic::{AtomicU8, Ordering};

use lock_core::backend::LockKey;

use crate::statement::hash;

/// Keys share this many counters, which bounds the memory for any number of locks.
const COUNTERS: usize = 64;

/// How many grants without contention make a contended lock count as uncontended again. If
/// contention comes at random, at most one in twenty requests then misses.
const GRANTS_TO_RECOVER: u8 = 8;

/// For each hash of a key, the grants that it still needs to count as uncontended.
pub(super) struct Contention([AtomicU8; COUNTERS]);

impl Contention {
    /// Each lock initially needs one grant, so that a process that only tries once does not miss.
    pub(super) const fn new() -> Self {
        Self([const { AtomicU8::new(1) }; COUNTERS])
    }

    pub(super) fn is_uncontended(&self, key: &LockKey) -> bool {
        self.counter(key)
            .is_some_and(|it| it.load(Ordering::Relaxed) == 0)
    }

    /// Records a busy response, a miss, or an attempt that needs the general statement.
    pub(super) fn note_contended(&self, key: &LockKey) {
        if let Some(counter) = self.counter(key) {
            counter.store(GRANTS_TO_RECOVER, Ordering::Relaxed);
        }
    }

    /// Records the exclusive grant of a lock that had no waiters.
    pub(super) fn note_grant(&self, key: &LockKey) {
        if let Some(counter) = self.counter(key) {
            // The error means that the counter is 0 already.
            let _ = counter.try_update(Ordering::Relaxed, Ordering::Relaxed, |grants| {
                grants.checked_sub(1)
            });
        }
    }

    fn counter(&self, key: &LockKey) -> Option<&AtomicU8> {
        let [low, ..] = hash(key.as_str().as_bytes()).to_le_bytes();
        self.0.get(usize::from(low) % COUNTERS)
    }
}
