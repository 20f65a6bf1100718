//! A reference model: the simplest store that keeps every promise of the backend trait.

use std::collections::BTreeMap;
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, Busy, Deadline, FencingRange, FencingToken, Forced, Grant, Holder,
    MAX_TOKENS, Moment, Owner, Ownership, Place, Renew, RenewRequest,
};

mod operator;
mod store;

pub use store::HonestStore;

/// A correct store as plain data. Every method is atomic and never waits.
///
/// Compare a backend with it in a property test, or build a broken backend from it. Keys are full
/// keys, including the prefix. Time is [`Moment`], so it is virtual in a paused test.
#[derive(Debug)]
pub struct Honest {
    /// The entries of each key, one for each holder.
    kept: BTreeMap<String, Vec<StoredEntry>>,
    /// The number of keys at which those without a live entry are removed.
    sweep_at: usize,
    newest: u64,
    without_fencing: bool,
    /// The unit of time. Zero means exact.
    resolution: Duration,
    /// Whether waiters are served in FIFO order.
    in_order: bool,
    /// For each key, the numbers of the queued waiters, and when each was last active.
    queues: BTreeMap<String, BTreeMap<u64, Moment>>,
    /// How many numbers were given to waiters so far.
    numbers: u64,
    /// How long a queued waiter may be silent.
    patience: Duration,
}

/// An entry as a test sees it. It contains more than any client is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The owner of the entry.
    pub owner: Owner,
    /// The remaining time of the entry.
    pub remaining: Duration,
}

#[derive(Debug)]
struct StoredEntry {
    owner: Owner,
    grant: Grant,
    granted: Moment,
    ends: Deadline,
    /// How many holders the lock may have while it has this one.
    at_most: u32,
}

impl StoredEntry {
    fn remaining(&self) -> Duration {
        self.ends.left(&Moment::now())
    }

    /// The entry as a test sees it at `now`. `None` if it has expired.
    fn at(&self, now: &Moment) -> Option<Entry> {
        let remaining = self.ends.left(now);
        (!remaining.is_zero()).then(|| Entry {
            owner: self.owner.clone(),
            remaining,
        })
    }
}

impl Honest {
    /// Creates an empty store.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            kept: BTreeMap::new(),
            sweep_at: 0,
            newest: 0,
            without_fencing: false,
            resolution: Duration::ZERO,
            in_order: false,
            queues: BTreeMap::new(),
            numbers: 0,
            patience: Duration::from_secs(36),
        }
    }

    /// Sets whether grants have fencing tokens. Default: `true`.
    pub const fn set_fencing(&mut self, fencing: bool) {
        self.without_fencing = !fencing;
    }

    /// Sets the unit in which the store counts time. It rounds ttls up and reports remaining times
    /// rounded down. Default: exact.
    pub const fn set_resolution(&mut self, resolution: Duration) {
        self.resolution = resolution;
    }

    /// Sets whether waiters are served in the order of their first attempts. Default: `false`.
    ///
    /// A client that finds a key busy gets a number. It is queued from [`join`](Self::join) until
    /// it is granted the lock or [leaves](Self::leave). A client that is not queued gets the lock
    /// only if the queue is empty.
    pub const fn set_order(&mut self, in_order: bool) {
        self.in_order = in_order;
    }

    /// Sets how long a queued waiter may go without an attempt. Default: 36 seconds.
    ///
    /// A waiter that is inactive for longer is skipped until it retries. The store tells all
    /// waiters to retry three times within this timeout.
    pub const fn set_patience(&mut self, patience: Duration) {
        self.patience = patience;
    }

    /// See [`lock_core::LockBackend::try_acquire`].
    pub fn try_acquire(&mut self, request: &AcquireRequest<'_>) -> Attempt {
        let key = request.key.as_str();
        self.remove_ended(key);
        self.mark_active(key, request.place);
        if let Some(kept) = self.entry_of(key, request.owner) {
            return Attempt::Granted(kept.grant);
        }
        let at_most = match request.from {
            Some(from) => self.entry_of(key, from).map(|kept| kept.at_most),
            None => self.is_next(key, request).then_some(request.at_most),
        };
        let Some(at_most) = at_most else {
            let busy = Busy::new(self.inspect(key).unwrap_or_default());
            return Attempt::Busy(self.assign_place(busy, request));
        };
        if let Some(from) = request.from {
            self.release(key, from);
        }
        if let Some(place) = request.place {
            self.leave(key, place);
        }
        Attempt::Granted(self.put(key, request.owner, request.ttl, request.tokens, at_most))
    }

    /// Adds a waiter to the queue of `key`. See [`lock_core::Wakeups::subscribe`].
    pub fn join(&mut self, key: &str, place: &Place) {
        let queue = self.queues.entry(key.to_owned()).or_default();
        queue.extend(number(Some(place)).map(|number| (number, Moment::now())));
    }

    /// Removes a waiter from the queue of `key`. Returns whether it was queued and others still
    /// are. See [`lock_core::Wakeups::leave`].
    pub fn leave(&mut self, key: &str, place: &Place) -> bool {
        let (Some(queue), Some(number)) = (self.queues.get_mut(key), number(Some(place))) else {
            return false;
        };
        let was_there = queue.remove(&number).is_some();
        let are_others = !queue.is_empty();
        if !are_others {
            self.queues.remove(key);
        }
        was_there && are_others
    }

    /// Applies one renewal. See [`lock_core::LockBackend::renew`].
    pub fn renew(&mut self, renewal: &RenewRequest<'_>) -> Ownership {
        self.remove_ended(renewal.key.as_str());
        let ends = Moment::now().after(self.round_up(renewal.ttl));
        let Some(holders) = self.kept.get_mut(renewal.key.as_str()) else {
            return Ownership::Absent;
        };
        let mut holders = holders.iter_mut();
        let Some(kept) = holders.find(|kept| kept.owner == *renewal.owner) else {
            return Ownership::Taken;
        };
        kept.ends = match renewal.how {
            Renew::AtLeast => kept.ends.later(ends),
            Renew::Exactly => ends,
        };
        Ownership::Held
    }

    /// See [`lock_core::LockBackend::release`].
    pub fn release(&mut self, key: &str, owner: &Owner) -> Ownership {
        self.remove_ended(key);
        let Some(holders) = self.kept.get_mut(key) else {
            return Ownership::Absent;
        };
        let Some(place) = holders.iter().position(|kept| kept.owner == *owner) else {
            return Ownership::Taken;
        };
        holders.remove(place);
        if holders.is_empty() {
            self.kept.remove(key);
        }
        Ownership::Held
    }

    /// See [`lock_core::LockBackend::inspect`].
    #[must_use]
    pub fn inspect(&self, key: &str) -> Option<Holder> {
        let living = self.living(key);
        let (last, others) = living.split_last()?;
        let others = u32::try_from(others.len()).expect("fewer holders than their limit");
        Some(self.holder(last).with_others(others))
    }

    /// See [`lock_core::ForceRelease::force_release`].
    pub fn force_release(&mut self, key: &str) -> Option<Forced> {
        let holder = self.inspect(key)?;
        self.kept.remove(key);
        let fencing = self.reserve(1).fencing.map(|range| range.first());
        Some(Forced::new(holder, fencing))
    }

    /// Deletes the entry of `key`, for all holders. Returns whether there was one.
    pub fn evict(&mut self, key: &str) -> bool {
        self.remove_ended(key);
        self.kept.remove(key).is_some()
    }

    /// Makes a new owner hold `key` for `ttl`, even if another owner holds it. Returns the new
    /// owner.
    pub fn steal(&mut self, key: &str, ttl: Duration) -> Owner {
        let thief = Owner::fresh(Some("thief")).expect("the system has randomness");
        self.kept.remove(key);
        self.put(key, &thief, ttl, 1, 1);
        thief
    }

    /// The entries that have not expired, by full key. If a lock has several holders, this is the
    /// entry that lasts longest.
    #[must_use]
    pub fn entries(&self) -> BTreeMap<String, Entry> {
        let keys = self.kept.keys();
        keys.filter_map(|key| Some((key.clone(), self.entry(key)?)))
            .collect()
    }

    /// The entry of `key` that lasts longest, unless it has expired.
    #[must_use]
    pub fn entry(&self, key: &str) -> Option<Entry> {
        self.living(key).last()?.at(&Moment::now())
    }

    /// The entries of `key` that have not expired. The last one lasts longest.
    fn living(&self, key: &str) -> Vec<&StoredEntry> {
        let now = Moment::now();
        let mut living: Vec<_> = self.kept.get(key).into_iter().flatten().collect();
        living.retain(|kept| !kept.ends.left(&now).is_zero());
        living.sort_by_key(|kept| kept.ends.left(&now));
        living
    }

    fn entry_of(&self, key: &str, owner: &Owner) -> Option<&StoredEntry> {
        let mut holders = self.kept.get(key)?.iter();
        holders.find(|kept| kept.owner == *owner)
    }

    /// Whether the lock has room for another holder, and no waiter is before the caller.
    fn is_next(&self, key: &str, request: &AcquireRequest<'_>) -> bool {
        let holders = self.living(key);
        let limits = holders.iter().map(|kept| kept.at_most);
        let limit = limits.fold(request.at_most, u32::min);
        let has_room = u32::try_from(holders.len()).is_ok_and(|count| count < limit);
        let next = self.queue_head(key);
        has_room && (next.is_none() || next == number(request.place))
    }

    /// Records that a queued waiter of `key` is still active.
    fn mark_active(&mut self, key: &str, place: Option<&Place>) {
        let queue = self.queues.get_mut(key);
        let heard = queue.zip(number(place));
        if let Some(heard) = heard.and_then(|(queue, number)| queue.get_mut(&number)) {
            *heard = Moment::now();
        }
    }

    /// The first queued waiter that was active recently.
    fn queue_head(&self, key: &str) -> Option<u64> {
        let queue = self.queues.get(key).filter(|_| self.in_order)?;
        let mut living = queue
            .iter()
            .filter(|(_, heard)| heard.elapsed() < self.patience);
        living.next().map(|(number, _)| *number)
    }

    /// Adds the waiter's place to `busy`, or a new one if it has none.
    fn assign_place(&mut self, busy: Busy, request: &AcquireRequest<'_>) -> Busy {
        if !self.in_order || !request.waits || request.from.is_some() {
            return busy;
        }
        let place = request.place.cloned().unwrap_or_else(|| {
            self.numbers += 1;
            Place::new(self.numbers.to_string())
        });
        busy.with_place(place).with_recheck(self.patience / 3)
    }

    /// Adds an entry. Concurrent holders have the same tokens.
    fn put(&mut self, key: &str, owner: &Owner, ttl: Duration, tokens: u16, at_most: u32) -> Grant {
        let now = Moment::now();
        self.remove_ended(key);
        // A sweep after each doubling keeps the cost of a grant constant.
        if self.kept.len() >= self.sweep_at {
            let is_alive = |kept: &StoredEntry| !kept.ends.left(&now).is_zero();
            self.kept.retain(|_, holders| holders.iter().any(is_alive));
            self.sweep_at = 2 * self.kept.len();
        }
        let other = self.kept.get(key).and_then(|holders| holders.first());
        let grant = match other.map(|other| other.grant) {
            Some(grant) => grant,
            None => self.reserve(tokens),
        };
        let kept = StoredEntry {
            owner: owner.clone(),
            grant,
            granted: now,
            ends: now.after(self.round_up(ttl)),
            at_most,
        };
        self.kept.entry(key.to_owned()).or_default().push(kept);
        grant
    }

    fn reserve(&mut self, tokens: u16) -> Grant {
        let first = self.newest + 1;
        self.newest += u64::from(tokens.clamp(1, MAX_TOKENS));
        let range = FencingRange::new(FencingToken::new(first), FencingToken::new(self.newest));
        Grant::new((!self.without_fencing).then_some(range))
    }

    /// `ttl`, rounded up to the store's unit.
    fn round_up(&self, ttl: Duration) -> Duration {
        let round_down = self.round_down(ttl);
        if round_down < ttl {
            round_down + self.resolution
        } else {
            round_down
        }
    }

    /// `time`, rounded down to the store's unit.
    fn round_down(&self, time: Duration) -> Duration {
        let more = time.as_nanos().checked_rem(self.resolution.as_nanos());
        time - Duration::from_nanos(more.unwrap_or_default().try_into().unwrap_or_default())
    }

    fn holder(&self, kept: &StoredEntry) -> Holder {
        Holder::new()
            .with_label(kept.owner.label().map(str::to_owned))
            .with_id(Some(Owner::id_of(kept.owner.expose())))
            .with_remaining(Some(self.round_down(kept.remaining())))
            .with_fencing(kept.grant.fencing.map(|range| range.last()))
    }

    /// Removes the entries of `key` that have expired. Other keys can wait for the next grant,
    /// because there may be thousands.
    fn remove_ended(&mut self, key: &str) {
        let Some(holders) = self.kept.get_mut(key) else {
            return;
        };
        holders.retain(|kept| !kept.remaining().is_zero());
        if holders.is_empty() {
            self.kept.remove(key);
        }
    }
}

impl Default for Honest {
    fn default() -> Self {
        Self::new()
    }
}

fn number(place: Option<&Place>) -> Option<u64> {
    place?.as_str().parse().ok()
}
