//! Setting entries again that a majority has, and another member has lost or never got.

use std::sync::Arc;

use super::calls::Calls;
use super::members::Members;
use super::renewals::{Batch, Renewal};
use crate::backend::{Attempt, Ownership, Renew};
use crate::policy::{MAX_TTL, MIN_TTL};

/// How many entries are set again at the same time.
const AT_ONCE: usize = 64;

/// What is left to do after the caller of a renewal has its answers.
pub(super) struct Repair {
    members: Members,
    batch: Batch,
    /// The entries that are not set again yet: the index of the member, and that of the renewal.
    missing: Vec<(usize, usize)>,
}

impl Repair {
    /// `None` if all members have answered, and none misses an entry.
    pub(super) fn if_needed(members: &Members, batch: Batch) -> Option<Self> {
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

    /// Sets each missing entry as soon as a majority has confirmed it. Late answers count too:
    /// without the repair, the next renewal would depend on a slow member again.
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
                // The next renewal repeats those that fail.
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
        // Not longer than the other entries, because the lock may have another holder by then.
        let left = move || Some(ttl.saturating_sub(sent.elapsed())).filter(|it| *it >= MIN_TTL);
        let first_ttl = left()?.min(MAX_TTL);
        Some(async move {
            let attempt = Arc::clone(&member).acquire(Arc::clone(&owner), first_ttl, None);
            // No renewal follows `keep_for`. Its period may be longer than an attempt can ask for,
            // and the owner's first attempt may have arrived meanwhile, with its shorter ttl.
            if matches!(attempt.await, Ok(Attempt::Granted(_)))
                && how == Renew::Exactly
                && let Some(ttl) = left()
            {
                let renewal = Renewal {
                    owner,
                    ttl,
                    how: Renew::AtLeast,
                    patience: None,
                };
                member.renew(Arc::new([renewal])).await;
            }
        })
    }
}
