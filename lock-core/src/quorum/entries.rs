//! The entries that one member may have, so that a shutdown can repeat the releases that it missed.
//!
//! The caller of a release only needs a majority, so it never retries for one member. The quorum
//! gives up too: if the member's backlog is full, after a timeout, or after a few errors. Most of
//! those releases follow an attempt that was not sent either. This list identifies the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::health::is_lasting;
use super::owners::Id;
use crate::backend::Ownership;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::mutex::lock;
use crate::types::error::BackendError;

/// Further entries are not tracked. If they miss their release, they expire with their ttl.
const MAX_ENTRIES: usize = 32_768;

/// The minimum number of insertions between two scans for expired entries.
const MIN_SCAN_INTERVAL: usize = 1024;

/// Clones share the entries.
#[derive(Clone, Default)]
pub(super) struct Entries(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    entries: HashMap<Id, Entry>,
    insertions_until_scan: usize,
}

struct Entry {
    expiry: Deadline,
    /// Whether the attempt got no response, and so may arrive after a release.
    may_appear_later: bool,
    has_missed_release: bool,
}

impl Entry {
    fn has_expired(&self, now: &Moment) -> bool {
        self.expiry.left(now).is_zero()
    }
}

/// A release in progress. If it is dropped unconfirmed, its entry has missed the release.
pub(super) struct Release {
    pub(super) id: Id,
    entry: Option<Entry>,
    entries: Entries,
}

impl Entries {
    /// Records an attempt that has ended, and may have created an entry.
    pub(super) fn add(&self, id: Id, ttl: Duration, may_appear_later: bool) {
        let entry = Entry {
            expiry: Moment::now().after(ttl),
            may_appear_later,
            has_missed_release: false,
        };
        self.insert(id, entry);
    }

    fn insert(&self, id: Id, entry: Entry) {
        let mut state = lock(&self.0);
        if state.insertions_until_scan == 0 {
            let now = Moment::now();
            state.entries.retain(|_, entry| !entry.has_expired(&now));
            state.insertions_until_scan = state.entries.len().max(MIN_SCAN_INTERVAL);
        }
        state.insertions_until_scan = state.insertions_until_scan.saturating_sub(1);
        if state.entries.len() < MAX_ENTRIES {
            state.entries.insert(id, entry);
        }
    }

    /// Tracks an entry for at least `ttl` from now.
    pub(super) fn renew(&self, id: &Id, ttl: Duration) {
        let now = Moment::now();
        if let Some(entry) = lock(&self.0).entries.get_mut(id) {
            entry.expiry = now.after(ttl.max(entry.expiry.left(&now)));
        }
    }

    /// Takes the entry out of the list, so that a shutdown does not race with this release.
    pub(super) fn begin_release(&self, id: Id) -> Release {
        let entry = lock(&self.0).entries.remove(&id);
        let entries = self.clone();
        Release { id, entry, entries }
    }

    /// The entries that have missed their release, and may not have expired yet.
    pub(super) fn left_behind(&self) -> Vec<Id> {
        let now = Moment::now();
        let state = lock(&self.0);
        let entries = state.entries.iter();
        entries
            .filter(|(_, entry)| entry.has_missed_release && !entry.has_expired(&now))
            .map(|(id, _)| id.clone())
            .collect()
    }
}

impl Release {
    /// Forgets the entry, unless another release could still remove it.
    pub(super) fn record(&mut self, response: &Result<Ownership, BackendError>) {
        self.entry.take_if(|entry| match response {
            Ok(Ownership::Held) => true,
            // An attempt without a response gets one more release.
            Ok(_) => !entry.may_appear_later || entry.has_missed_release,
            Err(error) => is_lasting(error),
        });
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        if let Some(mut entry) = self.entry.take() {
            entry.has_missed_release = true;
            self.entries.insert(self.id.clone(), entry);
        }
    }
}
