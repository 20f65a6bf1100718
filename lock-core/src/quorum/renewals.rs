//! Renewing entries at all members, and setting them again where they were lost.

use std::sync::Arc;
use std::time::Duration;

use super::Quorum;
use super::calls::Calls;
use super::claims::Claim;
use super::members::{Member, Members, errors_in};
use crate::backend::{Ownership, Renew, RenewRequest};
use crate::clock::Moment;
use crate::duration::divide;
use crate::error::BackendError;
use crate::key::LockKey;
use crate::policy::{MAX_TTL, MIN_TTL};

/// How many lost entries are set again at the same time.
const AT_ONCE: usize = 64;

/// What one member, or the quorum, says about an entry.
pub(super) type Answer = Result<Ownership, BackendError>;

/// One renewal. It owns its values, because slow members may need longer than the caller.
struct Renewal {
    claim: Arc<Claim>,
    ttl: Duration,
    how: Renew,
    patience: Option<Duration>,
}

/// Sets entries again that a majority has, and another member has lost.
struct Repair {
    members: Members,
    batch: Arc<[Renewal]>,
    /// For each renewal, how many members have confirmed the entry.
    held: Vec<usize>,
    /// The entries that are not set again yet: the index of the member, and that of the renewal.
    lost: Vec<(usize, usize)>,
    sent: Moment,
}

impl Quorum {
    /// Renews a batch at all members.
    pub(super) async fn renew_batch(&self, renewals: &[RenewRequest<'_>]) -> Vec<Answer> {
        let sent = Moment::now();
        let batch = renewals.iter().map(|renewal| Renewal {
            claim: self.claims.open(renewal.key, renewal.owner),
            ttl: renewal.ttl,
            how: renewal.how,
            patience: renewal.patience,
        });
        let batch: Arc<[_]> = batch.collect();
        let mut calls = Calls::new();
        for (index, member) in self.members.iter().enumerate() {
            calls.push(index, Arc::clone(member).renew(Arc::clone(&batch)));
        }
        let mut answers = self.members.gather(&mut calls).await;
        // Slow members decide if the others disagree. The rest of the batch must still be in time.
        let patience = renewals.iter().filter_map(|renewal| renewal.patience).min();
        let end =
            sent.after(patience.map_or_else(|| self.members.patience(), |all| divide(all, 2)));
        while self.may_be_confirmed(batch.len(), &answers, calls.len())
            && let Some((member, late)) = calls.next_within(end.left(&Moment::now())).await
            && let Some(slot) = answers.get_mut(member)
        {
            *slot = Some(late);
        }

        let results = self.combine(&batch, &answers).await;

        let mut repair = Repair {
            members: self.members.clone(),
            held: vec![0; batch.len()],
            lost: Vec::new(),
            batch,
            sent,
        };
        for (member, answers) in answers.iter().enumerate() {
            repair.record(member, answers.as_deref().unwrap_or_default());
        }
        if !repair.lost.is_empty() || !calls.is_empty() {
            self.members.repairs.run(repair.run(calls));
        }
        results
    }

    /// Whether one of `count` renewals lacks a majority that the `pending` members can complete.
    fn may_be_confirmed(
        &self,
        count: usize,
        answers: &[Option<Vec<Answer>>],
        pending: usize,
    ) -> bool {
        (0..count).any(|index| {
            let said = answers.iter().flatten().filter_map(|all| all.get(index));
            let held = said.filter(|answer| is_held(answer)).count();
            (1..=pending).contains(&self.members.majority.saturating_sub(held))
        })
    }

    /// The result of each renewal. `answers` has those of each member.
    async fn combine(&self, batch: &[Renewal], answers: &[Option<Vec<Answer>>]) -> Vec<Answer> {
        let mut results: Vec<_> = batch.iter().map(|_| Ok(Ownership::Held)).collect();
        let mut lost = Calls::new();
        for (index, (renewal, result)) in batch.iter().zip(&mut results).enumerate() {
            let said = answers.iter().map(|answers| answers.as_ref()?.get(index));
            let said: Vec<_> = said.collect();
            let held = said.iter().flatten().filter(|answer| is_held(answer));
            let unknown = said.iter().filter(|answer| !matches!(answer, Some(Ok(_))));
            let (held, unknown) = (held.count(), unknown.count());
            if held >= self.members.majority {
                continue;
            }
            if held.saturating_add(unknown) >= self.members.majority {
                let may_be_applied = held > 0 || said.iter().any(Option::is_none);
                let errors = errors_in(said.into_iter().flatten());
                *result = Err(self.members.failure(&errors, may_be_applied));
            } else {
                // The remaining entries are not released, but end with their ttl. Otherwise another
                // client could get the lock before the guard has learned of the loss.
                let is_taken = said.into_iter().flatten().any(is_taken);
                lost.push(index, self.absent_or_taken(renewal.claim.key(), is_taken));
            }
        }
        while !lost.is_empty() {
            let (index, ownership) = lost.next().await;
            if let Some(result) = results.get_mut(index) {
                *result = Ok(ownership);
            }
        }
        results
    }

    /// Why an owner has no entry. Only if a member `is_taken`, another owner may have the lock.
    pub(super) async fn absent_or_taken(&self, key: &LockKey, is_taken: bool) -> Ownership {
        if is_taken && matches!(self.holder(key).await, Ok(Some(_))) {
            Ownership::Taken
        } else {
            Ownership::Absent
        }
    }
}

pub(super) fn is_taken(answer: &Answer) -> bool {
    matches!(answer, Ok(Ownership::Taken))
}

pub(super) fn is_held(answer: &Answer) -> bool {
    matches!(answer, Ok(Ownership::Held))
}

impl Member {
    async fn renew(self: Arc<Self>, batch: Arc<[Renewal]>) -> Vec<Answer> {
        let requests = batch.iter().map(|renewal| {
            let (key, owner) = (renewal.claim.key(), renewal.claim.owner());
            RenewRequest::new(key, owner, renewal.ttl, renewal.how).with_patience(renewal.patience)
        });
        let requests: Vec<_> = requests.collect();
        self.shortenings.renew(&*self.backend, &requests).await
    }
}

impl Repair {
    fn record(&mut self, member: usize, answers: &[Answer]) {
        for (index, (held, answer)) in self.held.iter_mut().zip(answers).enumerate() {
            match answer {
                Ok(Ownership::Held) => *held = held.saturating_add(1),
                Ok(Ownership::Absent) => self.lost.push((member, index)),
                Ok(Ownership::Taken) | Err(_) => {}
            }
        }
    }

    /// Sets each lost entry again as soon as a majority has confirmed it. The members in `calls`
    /// count too: without the repair, the next renewal would depend on a slow member again.
    async fn run(mut self, mut calls: Calls<'static, Vec<Answer>>) {
        loop {
            let is_confirmed = |(_, index): &mut (usize, usize)| {
                let held = self.held.get(*index);
                held.is_some_and(|held| *held >= self.members.majority)
            };
            let confirmed: Vec<_> = self.lost.extract_if(.., is_confirmed).collect();
            for entries in confirmed.chunks(AT_ONCE) {
                self.set_again(entries).await;
            }
            if calls.is_empty() {
                return;
            }
            let (member, answers) = calls.next().await;
            self.record(member, &answers);
        }
    }

    async fn set_again(&self, entries: &[(usize, usize)]) {
        let mut calls = Calls::new();
        for (member, index) in entries {
            let Some((store, renewal)) = self.members.get(*member).zip(self.batch.get(*index))
            else {
                continue;
            };
            // Not longer than the other entries, because the lock may have another holder by then.
            let left = renewal.ttl.saturating_sub(self.sent.elapsed());
            if left >= MIN_TTL && !renewal.claim.is_released() {
                let (claim, ttl) = (Arc::clone(&renewal.claim), left.min(MAX_TTL));
                calls.push(*member, Arc::clone(store).take(claim, ttl, false, None));
            }
        }
        // The next renewal repeats those that fail.
        calls.finish().await;
    }
}
