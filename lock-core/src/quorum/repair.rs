//! Repairs a held lock: restores its entry at members that have lost it or never had it.

use std::sync::Arc;

use super::calls::Calls;
use super::group::Group;
use super::member::Renewal;
use super::renewals::Batch;
use crate::backend::{Attempt, Ownership, Renew};
use crate::policy::{MAX_TTL, MIN_TTL};

/// The maximum number of entries that are restored concurrently.
const AT_ONCE: usize = 64;

/// The background work after a batch of renewals: collecting late responses, and restoring missing
/// entries.
pub(super) struct Repair {
    members: Group,
    batch: Batch,
    /// The entries that are not restored yet: the index of the member, and that of the renewal.
    missing: Vec<(usize, usize)>,
}

impl Repair {
    /// Returns `None` if all members have responded, and none lacks an entry.
    pub(super) fn if_needed(members: &Group, batch: Batch) -> Option<Self> {
        let mut repair = Self {
            members: members.clone(),
            batch,
            missing: Vec::new(),
        };
        for member in 0..members.len() {
            repair.find_missing(member);
        }
        (!repair.missing.is_empty() || repair.batch.requests.pending() > 0).then_some(repair)
    }

    /// Restores each missing entry as soon as a majority has confirmed the renewal of its lock.
    /// Late responses count too: without the repair, the next renewal would depend on a slow member
    /// again.
    pub(super) async fn run(mut self) {
        loop {
            let majority = self.members.majority();
            let is_confirmed = |entry: &mut (_, usize)| self.batch.tally(entry.1).held >= majority;
            let confirmed: Vec<_> = self.missing.extract_if(.., is_confirmed).collect();
            for entries in confirmed.chunks(AT_ONCE) {
                let mut calls = Calls::new();
                for &(member, index) in entries {
                    if let Some(set_again) = self.set_again(member, index) {
                        calls.push(member, set_again);
                    }
                }
                // If a repair fails, the next renewal finds the entry missing again.
                calls.finish().await;
            }
            let Some(member) = self.batch.requests.next_of_any().await else {
                return;
            };
            self.find_missing(member);
        }
    }

    fn find_missing(&mut self, member: usize) {
        let answers = self.batch.requests.answer_of(member).into_iter().flatten();
        for (index, answer) in answers.enumerate() {
            if matches!(answer, Ok(Ownership::Absent)) {
                self.missing.push((member, index));
            }
        }
    }

    fn set_again(&self, member: usize, index: usize) -> Option<impl Future<Output = ()> + use<>> {
        let member = Arc::clone(self.members.get(member)?);
        let (renewal, sent) = (self.batch.renewals.get(index)?, self.batch.sent);
        let (owner, ttl, how) = (Arc::clone(&renewal.owner), renewal.ttl, renewal.how);
        // The new entry expires together with the renewed ones. A longer entry could block the next
        // holder.
        let left = move || Some(ttl.saturating_sub(sent.elapsed())).filter(|it| *it >= MIN_TTL);
        let first_ttl = left()?.min(MAX_TTL);
        Some(async move {
            let attempt = Arc::clone(&member).acquire(Arc::clone(&owner), first_ttl, None, true);
            // The restored entry can expire before the period of `keep_for` ends: an attempt is
            // limited to 24 h, and it does not change an entry that a late copy has created. No
            // renewal follows `keep_for`, so the entry is extended here.
            if matches!(attempt.await, Ok(Attempt::Granted(_)))
                && how == Renew::Exactly
                && let Some(ttl) = left()
            {
                let renewal = Renewal {
                    owner,
                    ttl,
                    how: Renew::AtLeast,
                    patience: None,
                    is_final: false,
                };
                member.renew(Arc::new([renewal])).await;
            }
        })
    }
}
