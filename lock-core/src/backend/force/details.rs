//! The details that a store reports about one lock.

use std::time::Duration;

use crate::types::fencing::FencingToken;
use crate::types::holder::Holder;

/// September 2001, in microseconds. Smaller fencing tokens come from a counter, not from a clock.
const FIRST_CLOCK_TOKEN: u64 = 1_000_000_000_000_000;

/// How far a token may be ahead of the clock. A grant reserves tokens for the microseconds after
/// it.
const TOKEN_LEAD: u64 = 1000;

/// The result of [`ForceRelease::details`](super::ForceRelease::details). The default is a free
/// lock with unknown waiters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockDetails {
    /// The holders, in any order. A [blocker](Holder::blocker) counts as one.
    pub holders: Vec<HolderDetails>,
    /// How many further holders the store has not described.
    pub more_holders: u32,
    /// The waiters in the store's queue, in their order. `None` if the store has no queue, or
    /// cannot read it.
    ///
    /// The tasks of one process that wait for an exclusive lock count as one waiter. A waiter
    /// without wake-ups may not be in the queue.
    pub waiters: Option<Vec<WaiterDetails>>,
    /// How many further waiters the store has not described.
    pub more_waiters: u32,
}

impl LockDetails {
    /// A lock with these holders and waiters, and no others.
    #[must_use]
    pub const fn new(holders: Vec<HolderDetails>, waiters: Option<Vec<WaiterDetails>>) -> Self {
        Self {
            holders,
            more_holders: 0,
            waiters,
            more_waiters: 0,
        }
    }

    /// Creates the details from the result of an [inspection](crate::LockBackend::inspect).
    #[must_use]
    pub fn from_holder(holder: Option<Holder>) -> Self {
        let more_holders = holder.as_ref().map_or(0, |holder| holder.others);
        let holders = holder.map(|holder| HolderDetails::new(holder.with_others(0), None, None));
        Self {
            more_holders,
            ..Self::new(holders.into_iter().collect(), None)
        }
    }

    /// The lock as an [inspection](crate::LockBackend::inspect) describes it: the holder that lasts
    /// longest, and the number of the others. `None` if the lock is free.
    #[must_use]
    pub fn holder(&self) -> Option<Holder> {
        let holders = self.holders.iter().map(|details| &details.holder);
        let longest = holders.max_by_key(|holder| holder.remaining.unwrap_or(Duration::MAX))?;
        let others = u32::try_from(self.holders.len().saturating_sub(1)).unwrap_or(u32::MAX);
        let others = others.saturating_add(self.more_holders);
        Some(longest.clone().with_others(others))
    }
}

/// One holder of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HolderDetails {
    /// Its label, remaining time and fencing token. [`Holder::others`] is 0.
    pub holder: Holder,
    /// How long this holder has held the lock. `None` if the store does not know.
    pub age: Option<Age>,
    /// The maximum number of concurrent holders that this holder allows, as in
    /// [`AcquireRequest`](crate::AcquireRequest). `None` if the store does not know.
    pub at_most: Option<u32>,
}

impl HolderDetails {
    /// Creates the details from their fields.
    #[must_use]
    pub const fn new(holder: Holder, age: Option<Age>, at_most: Option<u32>) -> Self {
        Self {
            holder,
            age,
            at_most,
        }
    }
}

/// One waiter in the store's queue. Stores do not know its label.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WaiterDetails {
    /// The time since its first attempt. `None` if the store does not know.
    pub waited: Option<Duration>,
    /// The maximum number of concurrent holders that this waiter allows. `None` if the store does
    /// not know.
    pub at_most: Option<u32>,
}

impl WaiterDetails {
    /// Creates the details from their fields.
    #[must_use]
    pub const fn new(waited: Option<Duration>, at_most: Option<u32>) -> Self {
        Self { waited, at_most }
    }
}

/// The time since the store granted a lock. It is only informational: no decision depends on it.
///
/// Renewals and extensions do not change it. Neither does a hand-off, which the store does not see.
/// A hand-over is a new grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Age {
    /// The time since the grant.
    pub time: Duration,
    /// Whether `time` is exact. Otherwise it is an upper bound.
    pub is_exact: bool,
}

impl Age {
    /// The grant was `time` ago.
    #[must_use]
    pub const fn exactly(time: Duration) -> Self {
        Self {
            time,
            is_exact: true,
        }
    }

    /// The grant was at most `time` ago.
    #[must_use]
    pub const fn at_most(time: Duration) -> Self {
        Self {
            time,
            is_exact: false,
        }
    }

    /// The age of `token`, for a store whose tokens are its clock in microseconds since 1970. `now`
    /// is that clock. `None` if the token is too small to be a timestamp, or ahead of the clock.
    #[must_use]
    pub fn of_token(token: FencingToken, now: u64) -> Option<Self> {
        let times = FIRST_CLOCK_TOKEN..=now.saturating_add(TOKEN_LEAD);
        let time = Duration::from_micros(now.saturating_sub(token.get()));
        times.contains(&token.get()).then_some(Self::exactly(time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_that_is_a_past_time_has_an_age() {
        let now = 1_800_000_000_000_000;
        let age = |token| Age::of_token(FencingToken::new(token), now).map(|age| age.time);
        assert_eq!(age(now - 2_000_000), Some(Duration::from_secs(2)));
        assert_eq!(age(now + 63), Some(Duration::ZERO));
        assert_eq!((age(7), age(now + 1_000_000)), (None, None));
    }

    #[test]
    fn the_details_of_an_inspection_keep_the_number_of_holders() {
        let holder = Some(Holder::new().with_others(2));
        let details = LockDetails::from_holder(holder.clone());
        assert_eq!((details.holders.len(), details.more_holders), (1, 2));
        assert_eq!(details.holder(), holder);
        assert_eq!(LockDetails::from_holder(None), LockDetails::default());
    }
}
