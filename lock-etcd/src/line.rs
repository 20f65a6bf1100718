//! A waiter's position in the FIFO queue of a lock, which is ordered by the creation of the keys.

use lock_core::backend::UNLIMITED;

use crate::client::messages::KeyValue;
use crate::entry::{Entries, Entry, Waiter};
use crate::layout::Reach;

/// The directory of a lock, as one caller sees it.
pub(crate) struct Line<'a> {
    entries: &'a Entries,
    limit: u32,
    /// The caller's key. Without one, the caller comes last.
    pub(crate) own: Option<&'a KeyValue>,
    barrier: Option<&'a KeyValue>,
    ahead: Vec<&'a (KeyValue, Waiter)>,
}

/// The keys that a waiter must read again to confirm that its position is unchanged.
#[derive(Clone)]
pub(crate) struct Position {
    /// The revision in which the waiter joined the queue.
    pub(crate) revision: i64,
    /// The waiter's own key, the key just before it, and its predecessor's key if that is a
    /// different one.
    pub(crate) keys: Vec<Vec<u8>>,
}

impl Position {
    /// The first waiter reads all waiters before it (there are none), so that its grant needs only
    /// one read.
    pub(crate) fn reach(self) -> Reach {
        match self.keys.len() {
            1 => Reach::Before(self.revision),
            _ => Reach::Keys(self.keys),
        }
    }
}

impl<'a> Line<'a> {
    pub(crate) fn new(entries: &'a Entries, caller: Waiter) -> Self {
        let waiters = entries.waiters.iter();
        let ahead: Vec<_> = waiters.take_while(|(_, it)| it.id != caller.id).collect();
        let mut waiters = entries.waiters.iter();
        let barrier = waiters.find(|(_, it)| it.id == caller.id && it.is_barrier);
        Self {
            entries,
            limit: caller.limit,
            own: entries.waiters.get(ahead.len()).map(|(stored, _)| stored),
            barrier: barrier.map(|(stored, _)| stored),
            ahead,
        }
    }

    /// Whether the lock has room for the caller and for all waiters before it. Only a caller that
    /// `waits` stops at a barrier, because the lock is not busy.
    pub(crate) fn has_room(&self, waits: bool) -> bool {
        let of_waiters = self
            .ahead
            .iter()
            .map(|(_, it)| if it.is_barrier && waits { 1 } else { it.limit });
        let limits = self.entries.all.iter().map(Entry::limit).chain(of_waiters);
        let count = u32::try_from(limits.clone().count()).unwrap_or(u32::MAX);
        count < limits.fold(self.limit, u32::min)
    }

    /// The key of the nearest earlier waiter that must leave before a release can matter to the
    /// caller.
    pub(crate) fn predecessor(&self) -> Option<&'a KeyValue> {
        let blocks = |it: &Waiter| it.is_barrier || it.limit.min(self.limit) != UNLIMITED;
        let (nearest, _) = self.ahead.iter().rfind(|(_, it)| blocks(it))?;
        self.own.and(Some(nearest))
    }

    /// `None` if the caller is not in the queue.
    pub(crate) fn position(&self) -> Option<Position> {
        let (own, nearest) = (self.own?, self.ahead.last().map(|(stored, _)| stored));
        let keys = [Some(own), nearest, self.predecessor()]
            .into_iter()
            .flatten();
        let mut keys: Vec<_> = keys.map(|it| it.key.clone()).collect();
        keys.dedup();
        Some(Position {
            revision: own.create_revision,
            keys,
        })
    }

    /// The value that the first waiter must write, if any. It writes a barrier if a client that
    /// ignores the queue has overtaken it. While `etcdctl lock` holds the lock, it rewrites its own
    /// key once, to mark that it is next.
    pub(crate) fn next_write(&self, caller: Waiter) -> Option<Waiter> {
        let own = self
            .own
            .filter(|_| self.ahead.is_empty() && self.barrier.is_none())?;
        let mut holders = self.entries.ours().peekable();
        if holders.peek().is_none() {
            let is_marked = own.mod_revision > own.create_revision;
            return (!is_marked && self.entries.newest_foreign().is_some()).then_some(caller);
        }
        holders
            .any(|(key, it)| !it.is_queued && key.create_revision > own.create_revision)
            .then(|| caller.barrier())
    }

    /// Whether the caller must move to the back of the queue, because `etcdctl lock` arrived after
    /// the caller's barrier or mark. `etcdctl lock` waits for a barrier, but would not wait for the
    /// newer key of our grant. After a mark, the caller has missed its turn, and must not block the
    /// queue if it is too slow to ever use one.
    pub(crate) fn must_go_back(&self) -> bool {
        let mark = self.own.filter(|it| it.mod_revision > it.create_revision);
        let keys = self.barrier.or(mark).zip(self.entries.newest_foreign());
        keys.is_some_and(|(ours, foreign)| foreign.create_revision > ours.mod_revision)
    }
}
