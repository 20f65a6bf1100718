//! Renews entries at all members.

use std::sync::Arc;

use super::Quorum;
use super::calls::Calls;
use super::member::Renewal;
use super::repair::Repair;
use super::requests::Requests;
use super::tally::Tally;
use crate::backend::{Ownership, RenewRequest};
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::types::error::BackendError;

/// The responses of one member, or of the quorum, to a batch: one for each renewal.
type Answers = Vec<Result<Ownership, BackendError>>;

/// Renewals that were sent to all members.
pub(super) struct Batch {
    pub(super) renewals: Arc<[Renewal]>,
    pub(super) requests: Requests<Answers>,
    pub(super) sent: Moment,
}

impl Batch {
    /// Counts the members' responses to the renewal at `index`.
    pub(super) fn tally(&self, index: usize) -> Tally {
        let answers = self.requests.answers().iter();
        Tally::of(answers.map(|answers| answers.as_ref()?.get(index)))
    }

    /// Whether a renewal lacks confirmations that the slow members can still give.
    fn depends_on_slow_members(&self, majority: usize) -> bool {
        (0..self.renewals.len()).any(|index| {
            let missing = majority.saturating_sub(self.tally(index).held);
            (1..=self.requests.pending()).contains(&missing)
        })
    }
}

impl Quorum {
    /// Renews a batch at all members.
    pub(super) async fn renew_batch(&self, requests: &[RenewRequest<'_>]) -> Answers {
        let renewals = requests.iter().map(|request| Renewal {
            owner: self.owners.activate(request.key, request.owner),
            ttl: request.ttl,
            how: request.how,
            patience: request.patience,
            is_final: request.is_final,
        });
        let mut batch = Batch {
            renewals: renewals.collect(),
            requests: Requests::new(&self.members),
            sent: Moment::now(),
        };
        batch.requests.send(0..self.members.len(), |member| {
            member.renew(Arc::clone(&batch.renewals))
        });
        batch.requests.gather().await;
        // The wait for slow members takes only half of the caller's remaining time, so that the
        // other renewals of the batch still return in time.
        let patience = requests.iter().filter_map(|request| request.patience).min();
        let halfway = |all| divide(batch.sent.elapsed().saturating_add(all), 2);
        let limit = patience.map_or_else(|| self.members.patience(), halfway);
        while batch.depends_on_slow_members(self.members.majority()) {
            let left = limit.saturating_sub(batch.sent.elapsed());
            if batch.requests.next_within(left).await.is_none() {
                break;
            }
        }
        let tallies: Vec<_> = (0..requests.len()).map(|it| batch.tally(it)).collect();
        if let Some(repair) = Repair::if_needed(&self.members, batch) {
            self.repairs.run(repair.run());
        }
        self.decide(requests, tallies).await
    }

    /// Turns the tally of each renewal into the quorum's response: held, lost, or an error if the
    /// missing responses could decide.
    async fn decide(&self, requests: &[RenewRequest<'_>], tallies: Vec<Tally>) -> Answers {
        let majority = self.members.majority();
        let (mut results, mut lost) = (Vec::with_capacity(requests.len()), Calls::new());
        for (index, (request, tally)) in requests.iter().zip(tallies).enumerate() {
            results.push(if tally.held >= majority {
                Ok(Ownership::Held)
            } else if tally.held_at_most() >= majority {
                let may_be_applied = tally.held > 0 || tally.unanswered > 0;
                Err(self.members.failure(&tally.errors, may_be_applied))
            } else {
                // The remaining entries are not released, but expire with their ttl. Otherwise
                // another client could get the lock before the guard has learned of the loss.
                lost.push(index, self.absent_or_taken(request.key, tally.is_taken));
                Ok(Ownership::Absent)
            });
        }
        while !lost.is_empty() {
            let (index, ownership) = lost.next().await;
            if let Some(result) = results.get_mut(index) {
                *result = Ok(ownership);
            }
        }
        results
    }
}
