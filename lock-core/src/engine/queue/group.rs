//! Groups: waiters that can hold a lock concurrently also send their attempts concurrently.
//!
//! With a single head, a process would get one grant per round trip. So the readers and semaphore
//! tasks at the front of a queue share the head position. Each member of this group has a place of
//! its own in the store's queue, and leaves the group when it gets its grant. An exclusive waiter
//! becomes the head when the group is empty, and the waiters behind it wait for it.
//!
//! The size of a group is limited, because each member polls the store once a second while the lock
//! is busy.

use super::heartbeat::Heartbeat;

/// The size limit of a new group. A failed attempt resets the limit to this value.
const MIN_SIZE: usize = 32;

/// The size limit of a group after many grants in a row.
const MAX_SIZE: usize = 1024;

/// The waiters that have the head position together, each with its rank and heartbeat. The group of
/// a queue is never empty.
pub(super) struct HeadGroup {
    members: Vec<(u64, Heartbeat)>,
}

impl HeadGroup {
    pub(super) fn new(rank: u64, heartbeat: Heartbeat) -> Self {
        Self {
            members: vec![(rank, heartbeat)],
        }
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// Adds a member, or replaces the heartbeat of an existing member.
    pub(super) fn insert(&mut self, rank: u64, heartbeat: Heartbeat) {
        self.remove(rank);
        self.members.push((rank, heartbeat));
    }

    pub(super) fn remove(&mut self, rank: u64) {
        self.members.retain(|(member, _)| *member != rank);
    }

    /// The heartbeat that ends last. The group is overdue only when all its members are.
    pub(super) fn heartbeat(&self) -> Option<Heartbeat> {
        let heartbeats = self.members.iter().map(|(_, heartbeat)| *heartbeat);
        let first = self.members.first()?.1.since;
        heartbeats.max_by_key(|heartbeat| heartbeat.since.after(heartbeat.timeout).left(&first))
    }
}

/// The size limit of a group that a waiter wants to join. `at_most` is the waiter's limit for
/// concurrent holders. Each of the consecutive `grants` raises the limit by one, so on a free lock
/// it doubles with each round trip.
pub(super) fn size_limit(at_most: u32, grants: usize) -> usize {
    let limit = MIN_SIZE.saturating_add(grants).min(MAX_SIZE);
    limit.min(usize::try_from(at_most).unwrap_or(usize::MAX))
}
