//! The releases that one member has missed, so that a shutdown can repeat them.
//!
//! The caller of a release only needs a majority, so it never retries for one member. The quorum
//! gives up too: if the member's backlog is full, after a timeout, or after a few errors. Nothing
//! is stored for a member whose requests succeed.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::owners::Id;
use crate::runtime::clock::Moment;

/// Older releases are forgotten, so their entries expire with their ttl.
const MAX_RELEASES: usize = 32_768;

/// At this number, all failed attempts are forgotten: one for a busy lock never gets a release.
const MAX_ATTEMPTS: usize = 4096;

/// How an attempt has ended at the member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    /// It has left no entry. In an outage, most releases follow such an attempt.
    NotApplied,
    Answered,
    /// It may still arrive, even after a release.
    Unknown,
}

#[derive(Default)]
pub(super) struct Missed {
    releases: VecDeque<(Moment, Id)>,
    failed_attempts: HashMap<Id, Delivery>,
    longest_ttl: Duration,
}

impl Missed {
    pub(super) fn record_attempt(&mut self, id: &Id, ttl: Duration, delivery: Delivery) {
        self.longest_ttl = self.longest_ttl.max(ttl);
        let delivery = match self.take_attempt(id) {
            Delivery::Unknown => Delivery::Unknown,
            _ => delivery,
        };
        if delivery != Delivery::Answered {
            if self.failed_attempts.len() >= MAX_ATTEMPTS {
                self.failed_attempts.clear();
            }
            self.failed_attempts.insert(id.clone(), delivery);
        }
    }

    pub(super) fn take_attempt(&mut self, id: &Id) -> Delivery {
        // Saves the hashing.
        if self.failed_attempts.is_empty() {
            return Delivery::Answered;
        }
        let failed = self.failed_attempts.remove(id);
        failed.unwrap_or(Delivery::Answered)
    }

    pub(super) fn record_release(&mut self, id: Id) {
        if self.releases.len() >= MAX_RELEASES {
            self.releases.pop_front();
        }
        self.releases.push_back((Moment::now(), id));
    }

    /// Removes all releases, and returns those whose entries may not have expired yet.
    pub(super) fn take_releases(&mut self) -> Vec<Id> {
        let releases = std::mem::take(&mut self.releases).into_iter();
        releases
            .filter_map(|(missed, id)| (missed.elapsed() < self.longest_ttl).then_some(id))
            .collect()
    }
}
