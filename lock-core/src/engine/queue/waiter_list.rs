//! The waiters of one queue, in FIFO order. This is plain data, and wakes no tasks.
//!
//! If a waiter's future is not polled in time when its turn comes, the waiters behind it go first.
//! The waiter stays in the list, and regains its original place when it is polled again.

use std::collections::VecDeque;
use std::task::Waker;

use super::HandoffRequirements;
use super::group::size_limit;
use crate::engine::subscription::StoreSession;

/// The waiters, in order of arrival. The list is boxed, because most queues never have a waiter.
#[derive(Default)]
pub(super) struct Waiters(Option<Box<List>>);

#[derive(Default)]
struct List {
    waiters: VecDeque<Waiter>,
    /// What the previous queue head left for the next one to reuse: its subscription to wake-ups,
    /// and its place in the store's queue.
    session: Option<Box<StoreSession>>,
    /// How many consecutive attempts of readers or semaphore tasks were granted. A busy or failed
    /// attempt resets the count.
    grants_in_a_row: usize,
}

pub(super) struct Waiter {
    /// Waiters that arrived earlier have a lower rank.
    pub(super) rank: u64,
    pub(super) waker: Option<Waker>,
    /// Whether this waiter missed its turn to become the queue head, because its future was not
    /// polled in time. The flag is cleared when the future is polled again.
    pub(super) skipped: bool,
    pub(super) requirements: HandoffRequirements,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|list| list.waiters.is_empty())
    }

    fn iter(&self) -> impl Iterator<Item = &Waiter> {
        self.0.iter().flat_map(|list| &list.waiters)
    }

    /// Saves `session` for the next queue head, and returns the value that it replaces. A session
    /// consists of the subscription to wake-ups and the place in the store's queue. Does nothing if
    /// `session` is `None`.
    pub(super) fn keep_session(
        &mut self,
        session: Option<Box<StoreSession>>,
    ) -> Option<Box<StoreSession>> {
        let session = session?;
        self.0.get_or_insert_default().session.replace(session)
    }

    pub(super) fn take_session(&mut self) -> Option<Box<StoreSession>> {
        self.0.as_mut()?.session.take()
    }

    /// Counts consecutive grants, and resets the count after a busy or failed attempt. The higher
    /// the count, the more waiters for a read lock or a semaphore may send attempts concurrently.
    pub(super) fn record_attempt(&mut self, is_granted: bool) {
        if let Some(list) = &mut self.0 {
            let grants = list.grants_in_a_row.saturating_add(1);
            list.grants_in_a_row = if is_granted { grants } else { 0 };
        }
    }

    /// Returns the waiters that may start to send attempts now. For a read lock or a semaphore, a
    /// limited number of waiters may send attempts concurrently, and `members` is how many already
    /// do. Leaves out waiters that missed their turn because their futures were not polled.
    pub(super) fn joining(&mut self, members: usize) -> impl Iterator<Item = &mut Waiter> {
        let grants = self.0.as_ref().map_or(0, |list| list.grants_in_a_row);
        let waiters = self.0.iter_mut().flat_map(|list| &mut list.waiters);
        let active = waiters.filter(|waiter| !waiter.skipped).zip(members..);
        active.map_while(move |(waiter, size)| {
            let requirements = &waiter.requirements;
            let fits = requirements.is_shared() && size < size_limit(requirements.at_most, grants);
            fits.then_some(waiter)
        })
    }

    /// Whether the waiter identified by `rank` and all waiters ahead of it wait for a shared lock
    /// (a read lock or a semaphore).
    pub(super) fn are_shared_up_to(&self, rank: u64) -> bool {
        let mut leading = self.iter().take_while(|waiter| waiter.rank <= rank);
        leading.all(|waiter| waiter.requirements.is_shared())
    }

    /// Counts the waiters ahead of the waiter `rank`. Waiters are numbered in order of arrival, and
    /// `rank` is such a number.
    pub(super) fn count_before(&self, rank: u64) -> usize {
        let (Ok(index) | Err(index)) = self.index(rank);
        index
    }

    /// Finds the index of a waiter by its `rank`, a sequence number that each waiter gets when it
    /// joins the wait queue. If the waiter is missing, returns `Err` with the index at which to
    /// insert it, like `binary_search`.
    fn index(&self, rank: u64) -> Result<usize, usize> {
        let Some(list) = &self.0 else {
            return Err(0);
        };
        let waiters = &list.waiters;
        // Fast paths: most waiters are added at the back and removed from the front.
        match (waiters.front(), waiters.back()) {
            (Some(first), _) if first.rank == rank => Ok(0),
            (_, Some(last)) if last.rank == rank => Ok(waiters.len().saturating_sub(1)),
            (_, Some(last)) if last.rank < rank => Err(waiters.len()),
            _ => waiters.binary_search_by_key(&rank, |waiter| waiter.rank),
        }
    }

    /// Inserts a waiter so that the list stays sorted by `rank`, the sequence number of arrival.
    pub(super) fn insert(&mut self, rank: u64, requirements: HandoffRequirements) {
        let (Ok(index) | Err(index)) = self.index(rank);
        let waiter = Waiter {
            rank,
            waker: None,
            skipped: false,
            requirements,
        };
        let list = self.0.get_or_insert_default();
        list.waiters.insert(index, waiter);
    }

    pub(super) fn remove(&mut self, rank: u64) -> Option<Waiter> {
        let index = self.index(rank).ok()?;
        self.0.as_mut()?.waiters.remove(index)
    }

    pub(super) fn get_mut(&mut self, rank: u64) -> Option<&mut Waiter> {
        let index = self.index(rank).ok()?;
        self.0.as_mut()?.waiters.get_mut(index)
    }

    /// Returns the waiter that should become the next queue head. This is normally the first
    /// waiter. Waiters whose futures are not being polled are passed over, unless there are no
    /// others.
    pub(super) fn front(&mut self) -> Option<&mut Waiter> {
        let active = self.iter().position(|waiter| !waiter.skipped);
        let list = self.0.as_mut()?;
        list.waiters.get_mut(active.unwrap_or_default())
    }

    /// Counts the waiters ahead of the waiter whose position in arrival order is `rank`. A waiter
    /// does not count if it has missed its turn, and its future has not been polled since.
    pub(super) fn active_before(&self, rank: u64) -> usize {
        let ahead = self.iter().take(self.count_before(rank));
        ahead.filter(|waiter| !waiter.skipped).count()
    }

    pub(super) fn is_active(&self, rank: u64) -> bool {
        let waiter = self
            .index(rank)
            .ok()
            .and_then(|index| self.0.as_ref()?.waiters.get(index));
        waiter.is_some_and(|waiter| !waiter.skipped)
    }

    /// Marks all waiters that arrived before the waiter `rank` as skipped. Other waiters may
    /// overtake a skipped waiter until its future is polled again.
    pub(super) fn skip_before(&mut self, rank: u64) {
        let end = self.count_before(rank);
        let waiters = self.0.iter_mut().flat_map(|list| &mut list.waiters);
        waiters.take(end).for_each(|waiter| waiter.skipped = true);
    }

    pub(super) fn wakers(&mut self) -> impl Iterator<Item = Waker> {
        let waiters = self.0.iter_mut().flat_map(|list| &mut list.waiters);
        waiters.filter_map(|waiter| waiter.waker.take())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::policy::LocalHandoff;

    fn requirements() -> HandoffRequirements {
        HandoffRequirements {
            ttl: Duration::from_secs(1),
            label: None,
            at_most: 1,
            handoff: LocalHandoff::never(),
        }
    }

    fn ranks(waiters: &Waiters) -> Vec<u64> {
        waiters.iter().map(|waiter| waiter.rank).collect()
    }

    #[test]
    fn a_returning_waiter_gets_its_place_back() {
        let mut waiters = Waiters::default();
        for rank in [3, 5, 9, 4] {
            waiters.insert(rank, requirements());
        }
        assert_eq!(ranks(&waiters), [3, 4, 5, 9]);
        assert!(waiters.remove(4).is_some() && waiters.remove(4).is_none());
        assert_eq!(ranks(&waiters), [3, 5, 9]);
    }

    #[test]
    fn skipped_waiters_come_last_until_they_are_active_again() {
        let mut waiters = Waiters::default();
        for rank in [3, 5, 9] {
            waiters.insert(rank, requirements());
        }
        waiters.skip_before(9);
        assert_eq!(
            (waiters.active_before(9), waiters.active_before(10)),
            (0, 1)
        );
        assert_eq!(waiters.front().unwrap().rank, 9);
        waiters.remove(9);
        assert_eq!(waiters.front().unwrap().rank, 3, "all were skipped");
        waiters.get_mut(5).unwrap().skipped = false;
        assert_eq!(waiters.front().unwrap().rank, 5);
        assert!(!waiters.is_active(3) && waiters.is_active(5) && !waiters.is_active(7));
    }
}
