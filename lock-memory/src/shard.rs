//! A part of the store: the entries and waiters of some keys.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;

use lock_core::backend::{KeyHasher, LockKey, Moment};

use crate::entry::{Entry, Room};
use crate::queue::Waiters;
use crate::signal::Signal;

/// The smallest number of entries at which a shard is swept.
pub(crate) const MIN_SWEEP: usize = 16;

/// Uses the hash that a key computes when it is created.
pub(crate) type KeyHash = BuildHasherDefault<KeyHasher>;

#[derive(Default)]
pub(crate) struct Shard {
    pub(crate) entries: HashMap<LockKey, Entry, KeyHash>,
    pub(crate) waiters: HashMap<LockKey, Waiters, KeyHash>,
    /// The number of the last place that a waiter got.
    pub(crate) last_place: u64,
    sweep_at: usize,
}

impl Shard {
    pub(crate) fn entry(&self, key: &LockKey, now: &Moment) -> Option<&Entry> {
        self.entries.get(key).filter(|entry| entry.is_held(now))
    }

    pub(crate) fn entry_mut(&mut self, key: &LockKey, now: &Moment) -> Option<&mut Entry> {
        self.entries.get_mut(key).filter(|entry| entry.is_held(now))
    }

    /// The wake-ups for the waiters at the front of the queue of `key` for which the lock has room.
    /// Send them after the mutex is unlocked.
    pub(crate) fn wake_leading(&mut self, key: &LockKey, now: &Moment) -> PendingWakeups {
        let Some(waiters) = self.waiters.get_mut(key) else {
            return PendingWakeups::default();
        };
        let entry = self.entries.get(key);
        let room = entry.map_or(Room::FREE, |entry| entry.room(now));
        PendingWakeups {
            leading: waiters.wake_leading(room, now),
            others: None,
        }
    }

    /// The wake-ups after a holder of `key` has gone. Send them after the mutex is unlocked.
    pub(crate) fn wakeups(&mut self, key: &LockKey, now: &Moment) -> PendingWakeups {
        PendingWakeups {
            others: self
                .waiters
                .get(key)
                .and_then(|waiters| waiters.changes(None)),
            ..self.wake_leading(key, now)
        }
    }

    /// Deletes expired entries if the shard has doubled since the last sweep. So the cost for each
    /// new entry is constant, and entries of keys that are never used again do not stay forever.
    pub(crate) fn sweep(&mut self, now: &Moment) {
        if self.entries.len() >= self.sweep_at.max(MIN_SWEEP) {
            self.entries.retain(|_, entry| entry.is_held(now));
            self.sweep_at = self.entries.len().saturating_mul(2);
            self.entries.shrink_to(self.sweep_at);
        }
    }
}

/// Wake-ups for waiters of one key.
#[derive(Default)]
#[must_use = "the waiters are not woken until `send` is called"]
pub(crate) struct PendingWakeups {
    /// For the waiters at the front of the queue.
    pub(crate) leading: Vec<Signal>,
    /// For all subscribers without a place.
    pub(crate) others: Option<Signal>,
}

impl PendingWakeups {
    /// Wakes the waiters. No mutex may be held, because this runs the wakers of other code.
    pub(crate) fn send(self) {
        for changes in self.leading.iter().chain(&self.others) {
            changes.send();
        }
    }
}
