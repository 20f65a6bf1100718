//! Groups: waiters that can hold a lock concurrently also send their attempts concurrently.
//!
//! With a single queue head, a process would get only one grant per round trip. So the readers and
//! semaphore tasks at the front of a queue form a *group*, whose members all act as queue heads.
//! Each member has its own place in the store's queue, and leaves the group when it gets its grant.
//! A waiter for an exclusive lock becomes the head only when the group is empty, and the waiters
//! behind it cannot join the group ahead of it.
//!
//! The size of a group is limited, because each member polls the store once a second while the lock
//! is busy.

use super::heartbeat::Heartbeat;

/// The initial limit on the readers or semaphore tasks of one queue that send attempts
/// concurrently. Grants raise the limit, and a busy or failed attempt resets it to this value.
const MIN_SIZE: usize = 32;

/// The maximum number of readers or semaphore tasks in one wait queue that may send attempts
/// concurrently. The actual limit starts at `MIN_SIZE`, and each consecutive grant raises it by
/// one.
const MAX_SIZE: usize = 1024;

/// The readers or semaphore tasks that act as heads of one queue concurrently. For each member, the
/// group stores its arrival number (rank) and the time by which it has promised to run again
/// (heartbeat). A group always has at least one member.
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

    /// Adds the waiter with the arrival number `rank` to the group. If it is a member already, only
    /// updates `heartbeat`, the time by which it promises to run again.
    pub(super) fn insert(&mut self, rank: u64, heartbeat: Heartbeat) {
        self.remove(rank);
        self.members.push((rank, heartbeat));
    }

    pub(super) fn remove(&mut self, rank: u64) {
        self.members.retain(|(member, _)| *member != rank);
    }

    /// Each member promises to run again by a certain time. This returns the latest of these times,
    /// so that the group counts as stalled only when every member has missed its own time.
    pub(super) fn heartbeat(&self) -> Option<Heartbeat> {
        let heartbeats = self.members.iter().map(|(_, heartbeat)| *heartbeat);
        let first = self.members.first()?.1.since;
        heartbeats.max_by_key(|heartbeat| heartbeat.since.after(heartbeat.timeout).left(&first))
    }
}

/// Returns how many tasks of one wait queue may send attempts concurrently for a read lock or a
/// semaphore. The limit grows with `grants`, the number of consecutive granted attempts, so on a
/// free lock it doubles with each round trip. It never exceeds `at_most`, the maximum number of
/// holders of the lock.
pub(super) fn size_limit(at_most: u32, grants: usize) -> usize {
    let limit = MIN_SIZE.saturating_add(grants).min(MAX_SIZE);
    limit.min(usize::try_from(at_most).unwrap_or(usize::MAX))
}
