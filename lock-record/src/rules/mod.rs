//! The rules of a lock, without I/O and without a clock.
//!
//! Each request is one pure step on a [`LockState`]. A store reads the state, applies the step, and
//! writes the state if it has changed, all of it atomically.
//! [`RecordBackend`](crate::RecordBackend) does that with a compare-and-swap, and `lock-files`
//! under a file lock.
//!
//! ```
//! use std::time::Duration;
//! use lock_core::{AcquireRequest, Attempt, LockKey, Owner, Ownership};
//! use lock_record::rules::{LockState, Now};
//!
//! let (key, owner) = (LockKey::new("job")?, Owner::fresh(None)?);
//! let mut state = LockState::<()>::default();
//! let request = AcquireRequest::new(&key, &owner, Duration::from_secs(30));
//! let step = state.attempt(&request, Now::at(Duration::from_secs(7)), || None)?;
//! assert!(step.is_changed && matches!(step.answer, Attempt::Granted(_)));
//! assert_eq!(state.release(&owner).answer, Ownership::Held);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod operator;
mod state;
#[cfg(test)]
mod tests;

use std::time::Duration;

use lock_core::backend::force::Forced;
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Busy, Grant, Owner, Ownership, Place, Renew,
    RenewRequest,
};
use lock_core::fencing::{FencingRange, FencingToken, MAX_TOKENS};

pub use state::{Entry, LockState, Remaining, Waiter, stranger};

/// Fencing tokens stay below 2^53, so that every JSON parser can represent them.
const TOKENS_END: u64 = 1 << 53;

/// How often a queued waiter retries.
const RECHECK: Duration = Duration::from_secs(1);

/// The current time for one operation on a `LockState`, as durations since 1970. It is used only
/// for the timestamp of a grant and for new fencing tokens, and never decides whether an entry has
/// expired.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// The timestamp to store with a grant, as a duration since 1970.
    pub wall: Duration,
    /// The lower bound for new fencing tokens, as a duration since 1970. A new token is never less
    /// than this duration in microseconds. So tokens keep growing even if the store loses the state
    /// of the lock.
    pub token_floor: Duration,
}

impl Now {
    /// Creates a `Now` from one wall-clock time, given as a duration since 1970. That time is the
    /// timestamp of new grants, and also sets the lower bound of new fencing tokens.
    #[must_use]
    pub const fn at(wall: Duration) -> Self {
        Self {
            wall,
            token_floor: wall,
        }
    }
}

/// The result of a *step*, which is one operation on a `LockState`: the response, and what the
/// store must do next.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub struct Step<T> {
    /// The response to the request. If the state has changed, the response is valid only after the
    /// store has written the state.
    pub answer: T,
    /// Whether the store must write the state.
    pub is_changed: bool,
    /// Whether an entry was released. If so, the store must also wake the waiters that have
    /// subscribed to wake-ups but are not in its queue.
    pub is_release: bool,
    /// The waiters to wake.
    pub wake: Vec<Place>,
}

impl<T> Step<T> {
    /// Creates the result of an operation that leaves the state unchanged.
    pub const fn unchanged(answer: T) -> Self {
        Self {
            answer,
            is_changed: false,
            is_release: false,
            wake: Vec::new(),
        }
    }

    /// Creates the result of an operation that changes the state, and wakes no waiter.
    pub fn changed(answer: T) -> Self {
        Self {
            is_changed: true,
            ..Self::unchanged(answer)
        }
    }
}

impl<N: Default> LockState<N> {
    /// Decides whether to grant an attempt, and updates the lock's state accordingly. The attempt
    /// may be a hand-over, which replaces the entry of the previous holder.
    ///
    /// `new_place` creates a place for a new waiter at the end of the store's queue. If the store
    /// has such a queue, each `Place` that the closure returns must sort after all those created
    /// before it.
    ///
    /// A waiter needs two attempts to join the store's queue. The first attempt that finds the lock
    /// busy only assigns it a place, so that it can subscribe to the wake-ups for that place. The
    /// second attempt adds it to the queue.
    ///
    /// # Errors
    ///
    /// Fails if the next fencing token would reach the limit of 2^53. In that case, the state is
    /// unchanged.
    pub fn attempt(
        &mut self,
        request: &AcquireRequest<'_>,
        now: Now,
        new_place: impl FnOnce() -> Option<Place>,
    ) -> Result<Step<Attempt>, BackendError> {
        if self.position(request.owner).is_some() {
            return Ok(Step::unchanged(self.grant()));
        }
        let replaced = match request.from.map(|from| self.position(from)) {
            Some(Some(index)) => Some(index),
            Some(None) => return Ok(Step::unchanged(Attempt::Busy(self.busy()))),
            None if self.admits(request) => None,
            None => return Ok(self.refuse(request, new_place)),
        };
        // Concurrent holders share their fencing tokens.
        if self.entries.len() == usize::from(replaced.is_some()) {
            self.reserve(request.tokens, now)?;
        }
        let at_most = replaced.map_or(request.at_most, |index| self.entries.remove(index).at_most);
        self.waiters
            .retain(|waiter| Some(&waiter.place) != request.place);
        self.entries.push(Entry {
            owner: request.owner.clone(),
            at_most,
            remaining: Remaining::exactly(request.ttl),
            granted: now.wall,
            is_set: true,
            notes: N::default(),
        });
        Ok(Step::changed(self.grant()))
    }

    /// Renews the entry of the request's owner.
    ///
    /// A renewal counts as a change even if the entry already lasts long enough. This makes the
    /// store write a new version of the record, so that delayed writes based on the old version
    /// fail. Such a write could otherwise shorten the entry and undo the renewal.
    pub fn renew(&mut self, request: &RenewRequest<'_>) -> Step<Ownership> {
        let mut entries = self.entries.iter_mut();
        let Some(entry) = entries.find(|entry| entry.owner == *request.owner) else {
            return Step::unchanged(self.missing());
        };
        let ttl = match request.how {
            Renew::AtLeast => request.ttl.max(entry.remaining.most),
            Renew::Exactly => request.ttl,
        };
        (entry.remaining, entry.is_set) = (Remaining::exactly(ttl), true);
        Step::changed(Ownership::Held)
    }

    /// Removes the entry of `owner`.
    pub fn release(&mut self, owner: &Owner) -> Step<Ownership> {
        let Some(index) = self.position(owner) else {
            return Step::unchanged(self.missing());
        };
        self.entries.remove(index);
        self.released(Ownership::Held)
    }

    /// Applies a forced release: removes all entries, and reserves a fencing token that is greater
    /// than the tokens of the removed holders.
    ///
    /// # Errors
    ///
    /// Fails if the next fencing token would reach the limit of 2^53. In that case, the state is
    /// unchanged.
    pub fn force(&mut self, now: Now) -> Result<Step<Option<Forced>>, BackendError> {
        let Some(holder) = self.holder() else {
            return Ok(Step::unchanged(None));
        };
        let token = self.reserve(1, now)?.last();
        self.entries.clear();
        Ok(self.released(Some(Forced::new(holder, Some(token)))))
    }

    /// Removes the waiters at `places` from the queue.
    pub fn leave(&mut self, places: &[Place]) -> Step<()> {
        let before = self.waiters.len();
        self.waiters
            .retain(|waiter| !places.contains(&waiter.place));
        if self.waiters.len() == before {
            return Step::unchanged(());
        }
        Step {
            wake: self.places_due(),
            ..Step::changed(())
        }
    }

    fn position(&self, owner: &Owner) -> Option<usize> {
        self.entries.iter().position(|entry| entry.owner == *owner)
    }

    /// The waiters before `place`. A caller without a place comes last.
    fn ahead_of(&self, place: Option<&Place>) -> impl Iterator<Item = &Waiter> {
        let is_ahead =
            move |waiter: &&Waiter| place.is_none_or(|own| waiter.place.as_str() < own.as_str());
        self.waiters.iter().take_while(is_ahead)
    }

    /// Whether the lock has room for the caller and for all waiters before it.
    fn admits(&self, request: &AcquireRequest<'_>) -> bool {
        let limits = self.ahead_of(request.place).map(|waiter| waiter.at_most);
        self.room_for(limits.chain([request.at_most])) > self.ahead_of(request.place).count()
    }

    fn refuse(
        &mut self,
        request: &AcquireRequest<'_>,
        new_place: impl FnOnce() -> Option<Place>,
    ) -> Step<Attempt> {
        let mut busy = self.busy();
        busy.place = request.place.cloned();
        if let Some(place) = request.place {
            self.waiters.retain(|waiter| waiter.place != *place);
            let waiter = Waiter {
                place: place.clone(),
                at_most: request.at_most,
                remaining: request.max_silence,
            };
            let index = self.ahead_of(request.place).count();
            self.waiters.insert(index, waiter);
        } else if request.waits {
            busy.place = new_place();
        }
        // No wake-up is sent when an entry or a waiter expires.
        let entries = self.entries.iter().map(|entry| entry.remaining.most);
        let waiters = self.ahead_of(request.place).map(|waiter| waiter.remaining);
        let next_end = entries.chain(waiters).fold(RECHECK, Duration::min);
        busy.recheck = busy.place.is_some().then_some(next_end);
        Step {
            is_changed: request.place.is_some(),
            wake: self.places_due(),
            ..Step::unchanged(Attempt::Busy(busy))
        }
    }

    fn reserve(&mut self, count: u16, now: Now) -> Result<FencingRange, BackendError> {
        let newest = self.tokens.map_or(0, |tokens| tokens.last().get());
        let floor = u64::try_from(now.token_floor.as_micros()).unwrap_or(u64::MAX);
        let first = newest.saturating_add(1).max(floor);
        let further = count.clamp(1, MAX_TOKENS).saturating_sub(1);
        let last = first.saturating_add(further.into());
        if last >= TOKENS_END {
            return Err(BackendError::permanent(
                "the lock has no fencing tokens left below 2^53: tokens are derived from the time, \
                 so check whether the store's clock is far ahead",
            ));
        }
        let tokens = FencingRange::new(FencingToken::new(first), FencingToken::new(last));
        self.tokens = Some(tokens);
        Ok(tokens)
    }

    fn grant(&self) -> Attempt {
        Attempt::Granted(Grant::new(self.tokens))
    }

    fn busy(&self) -> Busy {
        Busy::new(self.holder().unwrap_or_default())
    }

    /// The response for an owner that has no entry.
    fn missing(&self) -> Ownership {
        if self.entries.is_empty() {
            Ownership::Absent
        } else {
            Ownership::Taken
        }
    }

    fn released<T>(&self, answer: T) -> Step<T> {
        Step {
            is_release: true,
            wake: self.places_due(),
            ..Step::changed(answer)
        }
    }
}
