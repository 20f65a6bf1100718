//! The requests to the store. Each holds one mutex for a short time and never waits.

use std::collections::hash_map::Entry as Slot;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::force::Forced;
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Busy, LockKey, Moment, Owner, Ownership, Place, Renew,
    RenewRequest,
};
use lock_core::fencing::{FencingRange, FencingToken, MAX_TOKENS};

use crate::entry::{Entry, Hold, Room};
use crate::queue::{RECHECK, number};
use crate::shard::{KeyHash, Shard};

/// The number of shards. Operations on keys in the same shard wait for each other, for well under a
/// microsecond. It is a power of two.
const SHARDS: usize = 64;

/// Fencing tokens stay below 2^53 - 64, so that every store and every JSON parser can represent
/// them.
const TOKENS_END: u64 = (1 << 53) - 64;

#[derive(Default)]
pub(crate) struct Store {
    shards: Shards,
    /// The greatest fencing token of all keys so far. It is increased under the mutex of the key
    /// that gets the token, so the tokens of one key grow in the order of its grants.
    newest: AtomicU64,
}

struct Shards([Padded; SHARDS]);

/// A shard on its own cache lines, so that writes to neighbouring shards do not slow each other
/// down.
#[derive(Default)]
#[repr(align(128))]
struct Padded(Mutex<Shard>);

impl Default for Shards {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Padded::default()))
    }
}

impl Store {
    pub(crate) fn try_acquire(
        &self,
        request: &AcquireRequest<'_>,
    ) -> Result<Attempt, BackendError> {
        let (answer, wakeups) = {
            let mut shard = self.shard(request.key);
            let now = Moment::now();
            shard.sweep(&now);
            let answer = self.attempt(&mut shard, request, &now);
            // There may be room for waiters, because a holder or a waiter may have expired.
            (answer, shard.wake_leading(request.key, &now))
        };
        wakeups.send();
        answer
    }

    fn attempt(
        &self,
        shard: &mut Shard,
        request: &AcquireRequest<'_>,
        now: &Moment,
    ) -> Result<Attempt, BackendError> {
        let mut slot = shard.entries.entry(request.key.clone());
        let mut entry = match &mut slot {
            Slot::Occupied(slot) => Some(slot.get_mut()).filter(|entry| entry.is_held(now)),
            Slot::Vacant(_) => None,
        };
        if let Some(entry) = &mut entry
            && entry.holder_mut(request.owner, now).is_some()
        {
            return Ok(Attempt::Granted(entry.grant()));
        }
        if let Some(from) = request.from {
            return self.hand_over(entry, from, request, now);
        }
        let waiters = shard.waiters.get_mut(request.key);
        let room = entry.as_ref().map_or(Room::FREE, |entry| entry.room(now));
        let is_admitted = match &waiters {
            Some(waiters) => waiters.admits(request, room, now),
            None => room.fits(request.at_most),
        };
        if !is_admitted {
            if let Some(waiters) = waiters {
                waiters.enter(request, now);
            }
            let mut busy = Busy::new(entry.map(|entry| entry.describe(now)).unwrap_or_default());
            busy.place = request.place.cloned();
            if request.waits && busy.place.is_none() {
                shard.last_place = shard.last_place.saturating_add(1);
                busy.place = Some(Place::new(shard.last_place.to_string()));
            }
            busy.recheck = busy.place.is_some().then_some(RECHECK);
            return Ok(Attempt::Busy(busy));
        }
        let holder = Hold {
            owner: request.owner.clone(),
            granted: *now,
            ends: now.after(request.ttl),
            at_most: request.at_most,
        };
        let grant = match entry {
            Some(entry) => {
                entry.add(holder, now);
                entry.grant()
            }
            None => {
                let entry = Entry::new(self.reserve(request.tokens)?, holder);
                let grant = entry.grant();
                slot.insert_entry(entry);
                grant
            }
        };
        if let Some(waiters) = waiters {
            waiters.leave(request.place.and_then(number));
        }
        Ok(Attempt::Granted(grant))
    }

    /// Replaces the holder `from` by the owner of `request`, with the same limit.
    fn hand_over(
        &self,
        entry: Option<&mut Entry>,
        from: &Owner,
        request: &AcquireRequest<'_>,
        now: &Moment,
    ) -> Result<Attempt, BackendError> {
        let Some(entry) = entry else {
            return Ok(Attempt::Busy(Busy::default()));
        };
        let is_only = entry.others(now) == 0;
        let Some(holder) = entry.holder_mut(from, now) else {
            return Ok(Attempt::Busy(Busy::new(entry.describe(now))));
        };
        // Reserve the tokens before any change, because that can fail. Several holders keep their
        // common tokens.
        let fencing = if is_only {
            Some(self.reserve(request.tokens)?)
        } else {
            None
        };
        holder.owner = request.owner.clone();
        holder.granted = *now;
        holder.ends = now.after(request.ttl);
        if let Some(fencing) = fencing {
            entry.fencing = fencing;
        }
        Ok(Attempt::Granted(entry.grant()))
    }

    pub(crate) fn renew(&self, renewal: &RenewRequest<'_>) -> Ownership {
        let mut shard = self.shard(renewal.key);
        let now = Moment::now();
        let Some(entry) = shard.entry_mut(renewal.key, &now) else {
            return Ownership::Absent;
        };
        let Some(holder) = entry.holder_mut(renewal.owner, &now) else {
            return Ownership::Taken;
        };
        let ends = now.after(renewal.ttl);
        holder.ends = match renewal.how {
            Renew::AtLeast => holder.ends.later(ends),
            Renew::Exactly => ends,
        };
        Ownership::Held
    }

    pub(crate) fn release(&self, key: &LockKey, owner: &Owner) -> Ownership {
        let wakeups = {
            let mut shard = self.shard(key);
            let now = Moment::now();
            let Some(entry) = shard.entry_mut(key, &now) else {
                return Ownership::Absent;
            };
            if entry.holder_mut(owner, &now).is_none() {
                return Ownership::Taken;
            }
            if !entry.remove(owner, &now) {
                shard.entries.remove(key);
            }
            shard.wakeups(key, &now)
        };
        wakeups.send();
        Ownership::Held
    }

    /// Deletes the entry of `key` with all its holders, and reserves a greater fencing token.
    pub(crate) fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        let (forced, wakeups) = {
            let mut shard = self.shard(key);
            let now = Moment::now();
            let Some(holder) = shard.entry(key, &now).map(|entry| entry.describe(&now)) else {
                return Ok(None);
            };
            let range = self.reserve(1)?;
            shard.entries.remove(key);
            let forced = Forced::new(holder, Some(range.first()));
            (forced, shard.wakeups(key, &now))
        };
        wakeups.send();
        Ok(Some(forced))
    }

    pub(crate) fn inspect(&self, key: &LockKey) -> Option<Holder> {
        let now = Moment::now();
        self.shard(key)
            .entry(key, &now)
            .map(|entry| entry.describe(&now))
    }

    /// The first `at_most` locks with a key that starts with `prefix`, sorted by key.
    pub(crate) fn list(&self, prefix: &str, at_most: usize) -> Vec<(LockKey, Holder)> {
        let mut locks = Vec::new();
        for shard in &self.shards.0 {
            let (shard, now) = (lock(shard), Moment::now());
            let found = shard
                .entries
                .iter()
                .filter(|(key, entry)| key.as_str().starts_with(prefix) && entry.is_held(&now));
            locks.extend(found.map(|(key, entry)| (key.clone(), entry.describe(&now))));
        }
        locks.sort_by(|(one, _), (other, _)| one.as_str().cmp(other.as_str()));
        locks.truncate(at_most);
        locks
    }

    pub(crate) fn len(&self) -> usize {
        let unexpired = |shard: &Padded| {
            let now = Moment::now();
            lock(shard)
                .entries
                .values()
                .filter(|entry| entry.is_held(&now))
                .count()
        };
        self.shards.0.iter().map(unexpired).sum()
    }

    /// Removes the entry of `key` without waking waiters. Returns whether there was one that had
    /// not expired.
    pub(crate) fn remove(&self, key: &LockKey) -> bool {
        let removed = self.shard(key).entries.remove(key);
        removed.is_some_and(|entry| entry.is_held(&Moment::now()))
    }

    pub(crate) fn steal(&self, key: &LockKey, thief: Owner, ttl: Duration) {
        let mut shard = self.shard(key);
        let now = Moment::now();
        shard.sweep(&now);
        // If no new token is left, the thief gets the newest one.
        let newest = FencingToken::new(self.newest.load(Ordering::Relaxed));
        let fencing = self.reserve(1).unwrap_or(FencingRange::new(newest, newest));
        let holder = Hold {
            owner: thief,
            granted: now,
            ends: now.after(ttl),
            at_most: 1,
        };
        shard
            .entries
            .insert(key.clone(), Entry::new(fencing, holder));
    }

    /// Locks the shard of `key`. Do not hold this across an `await`, or while code of other crates
    /// runs.
    #[allow(
        clippy::indexing_slicing,
        reason = "a remainder is smaller than its divisor"
    )]
    pub(crate) fn shard(&self, key: &LockKey) -> MutexGuard<'_, Shard> {
        // The map in the shard uses the other bits.
        let hash = KeyHash::default().hash_one(key) >> 32;
        lock(&self.shards.0[hash as usize % SHARDS])
    }

    /// Reserves the next `tokens` fencing tokens. The caller holds the mutex of the key's shard.
    pub(crate) fn reserve(&self, tokens: u16) -> Result<FencingRange, BackendError> {
        let tokens = u64::from(tokens.clamp(1, MAX_TOKENS));
        let last_after = |newest: u64| newest.checked_add(tokens).filter(|last| *last < TOKENS_END);
        self.newest
            .try_update(Ordering::Relaxed, Ordering::Relaxed, last_after)
            .map(|newest| {
                let (first, last) = (newest.saturating_add(1), newest.saturating_add(tokens));
                FencingRange::new(FencingToken::new(first), FencingToken::new(last))
            })
            .map_err(|_| BackendError::permanent("the store has no fencing tokens left below 2^53"))
    }
}

/// A poisoned mutex can be used, because nothing panics between two changes that belong together.
fn lock(shard: &Padded) -> MutexGuard<'_, Shard> {
    lock_core::backend::kit::lock(&shard.0)
}

#[cfg(test)]
#[path = "store_tests.rs"]
mod tests;
