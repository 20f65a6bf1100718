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

/// How many waiters of one wait queue may initially send attempts concurrently, if they wait for a
/// read lock or a semaphore. Grants raise this limit, and a busy or failed attempt resets it to
/// this value.
const MIN_SIZE: usize = 32;

/// The maximum number of readers or semaphore tasks in one wait queue that may send attempts
/// concurrently. The actual limit starts at `MIN_SIZE`, and each consecutive grant raises it by
/// one.
const MAX_SIZE: usize = 1024;

/// The waiters that are heads of the same wait queue at the same time, which is possible for a read
/// lock or a semaphore. A group always has at least one member. Each member is stored with its
/// sequence number in the order of arrival, and with a `Heartbeat` that says when to consider it
/// stalled.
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

    /// Adds the waiter identified by `rank` to this group of queue heads. `heartbeat` says by when
    /// the waiter must run again, or else it counts as stalled. If the waiter is already a member,
    /// only its `heartbeat` is updated.
    pub(super) fn insert(&mut self, rank: u64, heartbeat: Heartbeat) {
        self.remove(rank);
        self.members.push((rank, heartbeat));
    }

    pub(super) fn remove(&mut self, rank: u64) {
        self.members.retain(|(member, _)| *member != rank);
    }

    /// Returns the heartbeat that expires last in this group of queue heads. A heartbeat is a
    /// task's promise to run again by a certain time. The group thus counts as stalled only when
    /// the heartbeats of all its tasks have expired.
    pub(super) fn heartbeat(&self) -> Option<Heartbeat> {
        let heartbeats = self.members.iter().map(|(_, heartbeat)| *heartbeat);
        let first = self.members.first()?.1.since;
        heartbeats.max_by_key(|heartbeat| heartbeat.since.after(heartbeat.timeout).left(&first))
    }
}

/// Returns how many tasks of one wait queue may send attempts concurrently for a read lock or a
/// semaphore. `grants` is the number of consecutive granted attempts, and each of them raises the
/// limit by one. So if all concurrent attempts are granted, the limit doubles in one round trip.
/// The limit never exceeds `MAX_SIZE`, or `at_most`, the lock's maximum number of holders.
pub(super) fn size_limit(at_most: u32, grants: usize) -> usize {
    let limit = MIN_SIZE.saturating_add(grants).min(MAX_SIZE);
    limit.min(usize::try_from(at_most).unwrap_or(usize::MAX))
}
