//! The state of one lock at one instant.

use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::{Owner, Place};
use lock_core::fencing::FencingRange;

/// The entries, the waiters and the fencing tokens of one lock, at one instant.
///
/// `N` is the type of extra data that the store keeps with each entry. Operations on the state
/// preserve this data, and a new entry has `N::default()`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockState<N> {
    /// The most recently issued range of fencing tokens. It is kept after a release, so that the
    /// next grant gets greater tokens.
    pub tokens: Option<FencingRange>,
    /// One entry for each holder.
    pub entries: Vec<Entry<N>>,
    /// The waiters in the store's queue, in order. Each waiter's position is a string
    /// (`Waiter::place`), and the list is sorted lexicographically by these strings.
    pub waiters: Vec<Waiter>,
    /// See [`RecordStore::is_reserved`](crate::RecordStore::is_reserved).
    pub(crate) is_reserved: bool,
}

/// The entry of one holder.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry<N> {
    /// The holder's owner: the random identity of its acquisition.
    pub owner: Owner,
    /// The maximum number of holders that this holder allows, including itself.
    pub at_most: u32,
    /// The time until the entry expires.
    pub remaining: Remaining,
    /// When the lock was granted, as the time since the Unix epoch. It is for information only.
    pub granted: Duration,
    /// Whether the current operation has granted or renewed this entry. If so, `remaining` is a new
    /// ttl, and the store must count it from the moment at which it writes the entry.
    pub is_set: bool,
    /// Extra data that the store keeps with this entry.
    pub notes: N,
}

/// A lower and an upper bound on the time until an entry expires. The entry has expired if the
/// upper bound, `most`, is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remaining {
    /// A lower bound on the time until the entry expires.
    pub least: Duration,
    /// An upper bound of the time until the entry expires. Once this time has passed, the holder no
    /// longer relies on the entry.
    pub most: Duration,
}

/// A waiter in the store's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiter {
    /// The waiter's position in the store's queue.
    pub place: Place,
    /// The limit on concurrent holders of the lock that this waiter has requested. The waiter
    /// itself counts towards the limit.
    pub at_most: u32,
    /// The time until the waiter loses its place, unless it makes another attempt.
    pub remaining: Duration,
}

impl Remaining {
    /// Sets both bounds to `time`, for a remaining time that is known exactly.
    #[must_use]
    pub const fn exactly(time: Duration) -> Self {
        Self {
            least: time,
            most: time,
        }
    }
}

impl<N> Entry<N> {
    /// Creates an entry from values that were read from the store.
    pub const fn new(
        owner: Owner,
        at_most: u32,
        remaining: Remaining,
        granted: Duration,
        notes: N,
    ) -> Self {
        Self {
            owner,
            at_most,
            remaining,
            granted,
            is_set: false,
            notes,
        }
    }
}

/// Returns a placeholder owner for an entry that no client of this library has acquired. Other
/// clients see `label` as the holder's label. The placeholder's ID is all zeros, so it never equals
/// a generated owner, which always has some bits set.
#[must_use]
pub fn stranger(label: &str) -> Owner {
    Owner::from_exposed(format!("{:032}:{label}", 0))
}

impl<N> LockState<N> {
    /// Creates the state of a lock, and discards the entries and waiters that have expired.
    #[must_use]
    pub fn new(
        tokens: Option<FencingRange>,
        mut entries: Vec<Entry<N>>,
        mut waiters: Vec<Waiter>,
    ) -> Self {
        entries.retain(|entry| !entry.remaining.most.is_zero());
        waiters.retain(|waiter| !waiter.remaining.is_zero());
        waiters.sort_by(|one, other| one.place.as_str().cmp(other.place.as_str()));
        Self {
            tokens,
            entries,
            waiters,
            is_reserved: false,
        }
    }

    /// The holder with the entry that lasts longest, or `None` if the lock is free.
    #[must_use]
    pub fn holder(&self) -> Option<Holder> {
        let entries = self.entries.iter();
        let longest = entries.max_by_key(|entry| entry.remaining.most)?;
        let others = u32::try_from(self.entries.len().saturating_sub(1)).unwrap_or(u32::MAX);
        Some(self.describe(longest).with_others(others))
    }

    /// The holder of `entry`, as others see it.
    pub(super) fn describe(&self, entry: &Entry<N>) -> Holder {
        Holder::new()
            .with_label(entry.owner.label().map(str::to_owned))
            .with_id(Some(Owner::id_of(entry.owner.expose())))
            .with_remaining(Some(entry.remaining.most))
            .with_fencing(self.tokens.map(|tokens| tokens.last()))
            .__with_earlier_token(
                entry
                    .owner
                    .label()
                    .is_some_and(|it| entry.owner == stranger(it)),
            )
    }

    /// How many of the callers with these `limits` the lock has room for, in their order.
    pub(super) fn room_for(&self, limits: impl Iterator<Item = u32>) -> usize {
        let of_holders = self.entries.iter().map(|entry| entry.at_most);
        let mut limit = of_holders.min().unwrap_or(u32::MAX);
        let fits = |(at_most, holders): &(u32, usize)| {
            limit = limit.min(*at_most);
            u32::try_from(*holders).is_ok_and(|holders| holders < limit)
        };
        limits.zip(self.entries.len()..).take_while(fits).count()
    }

    /// The places of the leading waiters that the lock has room for.
    pub(super) fn places_due(&self) -> Vec<Place> {
        let count = self.room_for(self.waiters.iter().map(|waiter| waiter.at_most));
        let due = self.waiters.iter().take(count);
        due.map(|waiter| waiter.place.clone()).collect()
    }
}
