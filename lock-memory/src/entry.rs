//! The entry of a lock: one holder, or several that hold the lock concurrently.

use std::{mem, slice};

use lock_core::Holder;
use lock_core::backend::force::{Age, ForceCondition, HolderDetails};
use lock_core::backend::{Deadline, Grant, Moment, Owner};
use lock_core::fencing::FencingRange;

/// What the store keeps for a lock. It counts only while one of its holders has not expired.
pub(crate) struct Entry {
    /// Concurrent holders share the same tokens.
    pub(crate) fencing: FencingRange,
    holders: Holders,
}

/// Most locks have a single holder, which needs no allocation.
enum Holders {
    One(Hold),
    Many(Vec<Hold>),
}

/// One owner's share of an entry.
pub(crate) struct Hold {
    pub(crate) owner: Owner,
    pub(crate) granted: Moment,
    pub(crate) ends: Deadline,
    /// The maximum number of concurrent holders that this owner allows, including itself.
    pub(crate) at_most: u32,
}

/// The number of holders of a lock, and the maximum number that they allow.
#[derive(Clone, Copy)]
pub(crate) struct Room {
    holders: u32,
    limit: u32,
}

impl Room {
    pub(crate) const FREE: Self = Self {
        holders: 0,
        limit: u32::MAX,
    };

    /// Whether there is room for one more owner that allows `at_most` holders.
    pub(crate) fn fits(self, at_most: u32) -> bool {
        self.holders < self.limit.min(at_most)
    }

    pub(crate) fn add(&mut self, at_most: u32) {
        self.holders = self.holders.saturating_add(1);
        self.limit = self.limit.min(at_most);
    }
}

impl Entry {
    pub(crate) fn new(fencing: FencingRange, holder: Hold) -> Self {
        Self {
            fencing,
            holders: Holders::One(holder),
        }
    }

    pub(crate) fn grant(&self) -> Grant {
        Grant::new(Some(self.fencing))
    }

    /// Whether any holder has not expired.
    pub(crate) fn is_held(&self, now: &Moment) -> bool {
        self.present(now).next().is_some()
    }

    /// The capacity that the current holders leave for others.
    pub(crate) fn room(&self, now: &Moment) -> Room {
        let mut room = Room::FREE;
        self.present(now)
            .for_each(|holder| room.add(holder.at_most));
        room
    }

    /// The share of `owner`, unless it has expired.
    pub(crate) fn holder_mut(&mut self, owner: &Owner, now: &Moment) -> Option<&mut Hold> {
        let mut holders = self.holders.as_mut_slice().iter_mut();
        holders.find(|holder| holder.owner == *owner && !holder.has_ended(now))
    }

    /// Adds a holder, and removes the expired ones.
    pub(crate) fn add(&mut self, holder: Hold, now: &Moment) {
        let mut holders = match mem::replace(&mut self.holders, Holders::Many(Vec::new())) {
            Holders::One(first) => vec![first],
            Holders::Many(holders) => holders,
        };
        holders.retain(|holder| !holder.has_ended(now));
        holders.push(holder);
        self.holders = Holders::Many(holders);
    }

    /// Removes the holder `owner`, unless it is the only one. Returns whether others still have the
    /// lock. If not, the caller removes the entry.
    pub(crate) fn remove(&mut self, owner: &Owner, now: &Moment) -> bool {
        let Holders::Many(holders) = &mut self.holders else {
            return false;
        };
        holders.retain(|holder| holder.owner != *owner && !holder.has_ended(now));
        !holders.is_empty()
    }

    /// The number of holders except one.
    pub(crate) fn others(&self, now: &Moment) -> usize {
        self.present(now).skip(1).count()
    }

    /// The holder that lasts longest, as others see it.
    pub(crate) fn describe(&self, now: &Moment) -> Holder {
        let longest = self.present(now).max_by_key(|holder| holder.ends.left(now));
        let Some(longest) = longest else {
            return Holder::new();
        };
        let others = u32::try_from(self.others(now)).unwrap_or(u32::MAX);
        self.describe_one(longest, now).with_others(others)
    }

    /// The details of each holder that has not expired.
    pub(crate) fn details(&self, now: &Moment) -> Vec<HolderDetails> {
        let details = |hold: &Hold| {
            let age = Age::exactly(hold.granted.until(now));
            HolderDetails::new(self.describe_one(hold, now), Some(age), Some(hold.at_most))
        };
        self.present(now).map(details).collect()
    }

    /// The holders that match `condition`, with their owners.
    pub(crate) fn matching(
        &self,
        condition: &ForceCondition,
        now: &Moment,
    ) -> (Vec<Owner>, Vec<Holder>) {
        let all = self.present(now);
        let all = all.map(|hold| (hold.owner.clone(), self.describe_one(hold, now)));
        all.filter(|(_, holder)| condition.matches(holder)).unzip()
    }

    fn describe_one(&self, hold: &Hold, now: &Moment) -> Holder {
        Holder::new()
            .with_label(hold.owner.label().map(str::to_owned))
            .with_id(Some(Owner::id_of(hold.owner.expose())))
            .with_remaining(Some(hold.ends.left(now)))
            .with_fencing(Some(self.fencing.last()))
    }

    fn present<'a>(&'a self, now: &'a Moment) -> impl Iterator<Item = &'a Hold> {
        let holders = self.holders.as_slice().iter();
        holders.filter(move |holder| !holder.has_ended(now))
    }
}

impl Holders {
    fn as_slice(&self) -> &[Hold] {
        match self {
            Self::One(holder) => slice::from_ref(holder),
            Self::Many(holders) => holders,
        }
    }

    fn as_mut_slice(&mut self) -> &mut [Hold] {
        match self {
            Self::One(holder) => slice::from_mut(holder),
            Self::Many(holders) => holders,
        }
    }
}

impl Hold {
    fn has_ended(&self, now: &Moment) -> bool {
        self.ends.left(now).is_zero()
    }
}
