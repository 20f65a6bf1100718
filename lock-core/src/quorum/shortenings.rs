//! Members that may still shorten an entry.
//!
//! A majority is enough to shorten a lock, so the request to another member may arrive after the
//! holder has extended the lock again. That member confirms no renewal of this owner any more.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};

use super::members::Answer;
use crate::backend::{Ownership, RenewRequest};
use crate::clock::{Deadline, Moment};
use crate::error::BackendError;
use crate::key::LockKey;
use crate::owner::Owner;

#[derive(Default)]
pub(super) struct Shortenings(Mutex<HashMap<(LockKey, Owner), Unanswered>>);

struct Unanswered {
    members: BTreeSet<usize>,
    /// The holder's deadline is not later than this.
    until: Deadline,
}

impl Shortenings {
    /// Records that a majority has confirmed `shortening`, and `member` may still apply it.
    pub(super) fn add(&self, shortening: &RenewRequest<'_>, member: usize) {
        let id = (shortening.key.clone(), shortening.owner.clone());
        let until = Moment::now().after(shortening.ttl);
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let members = BTreeSet::new();
        let unanswered = all.entry(id).or_insert(Unanswered { members, until });
        unanswered.members.insert(member);
    }

    /// Turns the confirmations of such members into unknown outcomes. `answers` are by member.
    pub(super) fn discount(&self, batch: &[RenewRequest<'_>], answers: &mut [Option<Vec<Answer>>]) {
        let now = Moment::now();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, unanswered| !unanswered.until.left(&now).is_zero());
        if all.is_empty() {
            return;
        }
        for (index, renewal) in batch.iter().enumerate() {
            let id = (renewal.key.clone(), renewal.owner.clone());
            let Some(unanswered) = all.get_mut(&id) else {
                continue;
            };
            unanswered.until = unanswered.until.later(now.after(renewal.ttl));
            for member in &unanswered.members {
                if let Some(Some(answers)) = answers.get_mut(*member)
                    && let Some(answer @ Ok(Ownership::Held)) = answers.get_mut(index)
                {
                    let message = "a store may still apply an earlier request to shorten the lock";
                    *answer = Err(BackendError::unknown(message));
                }
            }
        }
    }
}
