//! Which locks can share a request.
//!
//! One address may lead to a cluster or to a proxy that shards keys, and nothing says so in
//! advance. So all locks share requests at first, until a response shows that they cannot.

use std::sync::atomic::{AtomicU8, Ordering};

use lock_core::backend::LockKey;

use super::Backend;
use crate::errors::failure::Failure;
use crate::locks::keys;
use crate::topology::slot;

/// Which locks share requests, from the widest rule to the narrowest.
#[derive(Clone, Copy)]
pub(super) enum Grouping {
    Together,
    BySlot,
    /// A proxy routes each script by its first key.
    Alone,
}

/// The narrowest grouping that the server has needed.
#[derive(Default)]
pub(super) struct LearnedGrouping(AtomicU8);

/// Locks in the same group can share a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Group {
    All,
    Slot(u16),
}

impl LearnedGrouping {
    pub(super) fn narrow_to(&self, grouping: Grouping) {
        self.0.fetch_max(grouping as u8, Ordering::Relaxed);
    }

    /// Limits later batches to one slot, if the server has rejected one for its several slots.
    pub(super) fn note_cross_slot(&self, failure: &Failure) {
        if failure.has_code("CROSSSLOT") {
            self.narrow_to(Grouping::BySlot);
        }
    }

    fn get(&self) -> Grouping {
        match self.0.load(Ordering::Relaxed) {
            0 => Grouping::Together,
            1 => Grouping::BySlot,
            _ => Grouping::Alone,
        }
    }
}

impl Backend {
    /// The group in which `key` is renewed. `None` if it needs a request of its own.
    pub(super) fn renewal_group(&self, key: &LockKey) -> Option<Group> {
        let grouping = if self.is_cluster() {
            Grouping::BySlot
        } else {
            self.grouping.get()
        };
        match grouping {
            Grouping::Together => Some(Group::All),
            Grouping::BySlot => Some(Group::Slot(slot(key.as_str()))),
            Grouping::Alone => None,
        }
    }

    /// The same for an attempt, a release or a read. A wrong server would not reject these, so they
    /// share a request only if the address is known to lead to one server.
    pub(super) fn batch_group(&self, key: &LockKey) -> Option<Group> {
        let group = self.renewal_group(key)?;
        // Without a hash tag, two keys hardly ever have the same slot.
        let has_others = group == Group::All || keys::hash_tag(key.as_str()).is_some();
        (has_others && self.deployment.keeps_keys_together()).then_some(group)
    }
}
