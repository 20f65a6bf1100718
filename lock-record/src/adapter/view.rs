//! What a client knows of a record, and the rule that decides when an entry has expired.
//!
//! An entry has expired when one of two lower bounds of its age reaches its ttl:
//!
//! - the time for which this client has seen the same write of the entry
//! - the store's time minus the timestamp of that write, minus the margin (the tolerated clock
//!   skew)
//!
//! The holder counts its deadline from before it sent its request, so both bounds reach the ttl
//! only after that deadline. A takeover is a compare-and-swap against the version in which the
//! entry has expired, so it fails after a renewal.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use lock_core::backend::kit::lock;
use lock_core::backend::{Moment, Owner};

use super::clock::Span;
use crate::drift::at_fastest;
use crate::format::{Notes, Record, StoredEntry};
use crate::rules::{Entry, LockState, Remaining};

/// One version of a record, as this client has read or written it.
pub(super) struct View<V> {
    pub(super) record: Record,
    /// `None` if there is no record.
    pub(super) version: Option<V>,
    pub(super) span: Span,
    /// The time of the last write, for each entry of the record.
    writes: Vec<WriteTime>,
    /// A write that was sent against this version. If it got no response, it may have been applied.
    /// The next request then reads first, because on a slow store a rejected write, a read and
    /// another write would take too long.
    pub(super) next_write: OnceLock<OwnWrite>,
    /// A time on the store's clock at which an entry was found to have expired. A later sample of
    /// the clock can be less precise, and must not revive the entry.
    pub(super) judged_at: Mutex<Option<Duration>>,
}

/// Bounds of the time of an entry's last write, on this client's clock.
#[derive(Clone, Copy)]
struct WriteTime {
    after: Option<Moment>,
    before: Moment,
    is_own: bool,
}

/// A write that this client has sent.
#[derive(Clone)]
pub(super) struct OwnWrite {
    pub(super) id: String,
    pub(super) asked: Moment,
}

impl<V> View<V> {
    /// Keeps what the `previous` view knows of the entries that were not written since.
    pub(super) fn new(
        record: Record,
        version: Option<V>,
        span: Span,
        previous: Option<&Self>,
        own_writes: &[OwnWrite],
    ) -> Self {
        // Of two concurrent requests, either may have seen the newer version.
        let earlier = previous.filter(|view| span.asked.until(&view.span.answered).is_zero());
        // A revocation changes the owner, and keeps the time.
        let known_times: HashMap<_, _> = previous
            .into_iter()
            .flat_map(Self::entries)
            .map(|(entry, time)| ((entry.owner.revoked(), &entry.notes.write), *time))
            .collect();
        let known_time = |entry: &StoredEntry| {
            known_times
                .get(&(entry.owner.revoked(), &entry.notes.write))
                .copied()
        };
        let time_of = |entry: &StoredEntry| {
            let mut own_writes = own_writes
                .iter()
                .chain(previous.and_then(|it| it.next_write.get()));
            let own = own_writes.find(|own| own.id == entry.notes.write);
            let known = known_time(entry);
            let earlier = earlier.map(|view| view.span.asked);
            known.filter(|_| own.is_none()).unwrap_or(WriteTime {
                after: own.map(|own| own.asked).or(earlier),
                before: span.answered,
                is_own: own.is_some(),
            })
        };
        let is_same = record
            .entries
            .iter()
            .all(|entry| known_time(entry).is_some());
        Self {
            judged_at: Mutex::new(
                earlier
                    .filter(|_| is_same)
                    .and_then(|it| *lock(&it.judged_at)),
            ),
            writes: record.entries.iter().map(time_of).collect(),
            record,
            version,
            span,
            next_write: OnceLock::new(),
        }
    }

    fn entries(&self) -> impl Iterator<Item = (&StoredEntry, &WriteTime)> {
        self.record.entries.iter().zip(&self.writes)
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &Owner> {
        self.record.entries.iter().map(|entry| &entry.owner)
    }

    /// Whether the record is likely to be unchanged, because no other client holds the lock.
    pub(super) fn is_good_guess(&self) -> bool {
        self.version.is_some()
            && self.next_write.get().is_none()
            && self.writes.iter().all(|time| time.is_own)
    }

    /// Whether this client has made the last write of the entry of each owner.
    pub(super) fn has_written(&self, owners: &[Owner]) -> bool {
        let own_entries = self.entries().filter(|(_, time)| time.is_own);
        let written: HashSet<_> = own_entries.map(|(entry, _)| &entry.owner).collect();
        owners.iter().all(|owner| written.contains(owner))
    }

    /// A moment after the last write of each entry.
    pub(super) fn all_written_by(&self) -> Option<Moment> {
        let times = self.writes.iter().map(|time| time.before);
        times.min_by_key(|time| time.until(&self.span.answered))
    }

    /// Whether the store's clock could show that an entry is older than this client knows. It
    /// cannot if the client knows the time of the write to within `margin`.
    pub(super) fn needs_clock(&self, margin: Duration) -> bool {
        let mut of_others = self.entries().filter(|(_, time)| !time.is_own);
        of_others.any(|(entry, time)| {
            let uncertainty = time.after.map(|after| after.until(&time.before));
            entry.notes.since.is_some() && uncertainty.is_none_or(|time| time > margin)
        })
    }

    /// The state of the lock at `moment`. `store_time` is a lower bound of the store's clocks at
    /// that moment.
    pub(super) fn state(&self, moment: Moment, store_time: Option<Duration>) -> LockState<Notes> {
        let entries = self.entries().map(|(entry, time)| {
            let remaining = time.remaining(&entry.notes, moment, store_time);
            let (owner, notes) = (entry.owner.clone(), entry.notes.clone());
            Entry::new(owner, entry.at_most, remaining, entry.granted, notes)
        });
        LockState::new(self.record.tokens, entries.collect(), Vec::new())
    }
}

impl WriteTime {
    fn remaining(&self, entry: &Notes, moment: Moment, store_time: Option<Duration>) -> Remaining {
        let watched = self.before.until(&moment);
        let greatest_age = self.after.map(|after| after.until(&moment));
        let stamped = store_time.zip(entry.since);
        let stamped = stamped.map(|(now, since)| now.saturating_sub(since));
        // Ignore the timestamp if it makes the write older than this client knows it can be.
        let stamped = stamped.filter(|age| greatest_age.is_none_or(|greatest| *age <= greatest));
        let least_age = watched.max(stamped.unwrap_or_default());
        let greatest_age = greatest_age.filter(|_| self.is_own).map(at_fastest);
        Remaining {
            least: greatest_age.map_or(Duration::ZERO, |age| entry.ttl.saturating_sub(age)),
            most: entry.ttl.saturating_sub(least_age),
        }
    }
}
