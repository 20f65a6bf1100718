//! Asking the members until a majority has decided.

use std::sync::Arc;
use std::time::Duration;

use super::Quorum;
use super::attempt::MemberPlace;
use super::calls::Calls;
use super::claims::Claim;
use super::members::PATIENCE;
use crate::backend::{AcquireRequest, Attempt, Busy, Grant, LockBackend as _, Place};
use crate::clock::Moment;
use crate::duration::divide;
use crate::error::{BackendError, BackendErrorKind};
use crate::holder::Holder;
use crate::timer;

/// The pauses between requests to members that belong to others for the moment. They double.
pub(super) const PAUSES: (Duration, Duration) =
    (Duration::from_millis(1), Duration::from_millis(20));

/// How long an attempt tries to get a majority that others do not have either. By default, the
/// caller waits for a fifth of the ttl.
pub(super) fn split_limit(ttl: Duration) -> Duration {
    Duration::from_secs(1).min(divide(ttl, 10))
}

/// When an attempt looks for the holder after it has left the members to another one.
const LOOKS: [Duration; 6] = [
    Duration::ZERO,
    Duration::from_millis(1),
    Duration::from_millis(2),
    Duration::from_millis(4),
    Duration::from_millis(8),
    Duration::from_millis(16),
];

/// The answer of one member.
enum Vote {
    Granted,
    Busy(Holder),
    Failed(BackendError),
}

/// An attempt in progress.
pub(super) struct Round<'a> {
    quorum: &'a Quorum,
    claim: Arc<Claim>,
    ttl: Duration,
    calls: Calls<'static, Result<Attempt, BackendError>>,
    /// By member.
    votes: Vec<Option<Vote>>,
    /// The member that was asked alone.
    first: Option<usize>,
}

/// The end of a round.
enum Outcome {
    Granted,
    /// A majority names this holder, and this member is the first of them.
    Busy(usize, Holder),
}

impl<'a> Round<'a> {
    pub(super) fn new(quorum: &'a Quorum, request: &AcquireRequest<'_>) -> Self {
        Self {
            quorum,
            claim: quorum.claims.open(request.key, request.owner),
            ttl: request.ttl,
            calls: Calls::new(),
            votes: quorum.members.iter().map(|_| None).collect(),
            first: None,
        }
    }

    /// Only a request that `waits` may get a place in the member's queue.
    fn ask(&mut self, member: usize, waits: bool, place: Option<Place>) {
        if let Some(asked) = self.quorum.members.get(member) {
            let claim = Arc::clone(&self.claim);
            let call = Arc::clone(asked).take(claim, self.ttl, waits, place);
            self.calls.push(member, call);
        }
    }

    /// Asks one member, and returns its answer if it refuses.
    pub(super) async fn ask_alone(&mut self, first: &MemberPlace, waits: bool) -> Option<Busy> {
        self.first = Some(first.member);
        self.ask(first.member, waits, first.place.clone());
        let (member, answer) = self.quorum.members.next_soon(&mut self.calls).await?;
        let busy = match &answer {
            Ok(Attempt::Busy(busy)) => Some(busy.clone()),
            _ => None,
        };
        self.record(member, answer);
        busy
    }

    /// Asks all members that have not granted the lock and have no request in flight.
    fn ask_others(&mut self) {
        let in_flight: Vec<_> = self.calls.members().collect();
        for member in 0..self.votes.len() {
            let is_missing = match self.votes.get_mut(member) {
                Some(Some(Vote::Granted)) | None => false,
                // Its request may still arrive.
                Some(Some(Vote::Failed(error))) if error.may_have_been_applied() => false,
                Some(vote) => {
                    *vote = None;
                    !in_flight.contains(&member)
                }
            };
            if is_missing {
                self.ask(member, false, None);
            }
        }
    }

    fn record(&mut self, member: usize, answer: Result<Attempt, BackendError>) {
        let vote = match answer {
            Ok(Attempt::Granted(_)) => Vote::Granted,
            Ok(Attempt::Busy(busy)) => Vote::Busy(busy.holder),
            Err(error) => Vote::Failed(error),
        };
        if let Some(slot) = self.votes.get_mut(member) {
            *slot = Some(vote);
        }
    }

    fn count(&self, is_counted: impl Fn(&Vote) -> bool) -> usize {
        let votes = self.votes.iter().flatten();
        votes.filter(|vote| is_counted(vote)).count()
    }

    /// How many members have granted the lock.
    pub(super) fn granted(&self) -> usize {
        self.count(|vote| matches!(vote, Vote::Granted))
    }

    fn errors(&self) -> Vec<BackendError> {
        let errors = self.votes.iter().flatten().filter_map(|vote| match vote {
            Vote::Failed(error) => Some(error.clone()),
            _ => None,
        });
        errors.collect()
    }

    fn outcome(&self) -> Option<Outcome> {
        if self.granted() >= self.quorum.members.majority {
            return Some(Outcome::Granted);
        }
        let votes = self.votes.iter().enumerate();
        let named = votes.filter_map(|(member, vote)| match vote {
            Some(Vote::Busy(holder)) => Some((member, holder)),
            _ => None,
        });
        let (member, holder) = self.quorum.members.holder(named)?;
        Some(Outcome::Busy(member, holder))
    }

    /// Whether this attempt may go on if others have a part of the members too.
    fn may_go_on(&self, elapsed: Duration) -> bool {
        // Other attempts wait for this member. The last holder may still be releasing the others.
        let first = self.first.and_then(|first| self.votes.get(first)?.as_ref());
        if matches!(first, Some(Vote::Granted)) && elapsed < PATIENCE {
            return true;
        }
        let mut votes = self.votes.iter().flatten();
        let first = votes.find(|vote| !matches!(vote, Vote::Failed(_)));
        matches!(first, Some(Vote::Granted) | None)
    }

    /// Asks the members until the attempt is decided. `None` if it has left the members to others,
    /// and none of these got the lock. Then nothing is left of it, and it may begin again.
    pub(super) async fn run(
        &mut self,
        request: &AcquireRequest<'_>,
    ) -> Result<Option<Attempt>, BackendError> {
        let quorum = self.quorum;
        let (start, members) = (Moment::now(), &quorum.members);
        let (mut pause, longest) = PAUSES;
        loop {
            self.ask_others();
            loop {
                let answered = self.count(|vote| !matches!(vote, Vote::Failed(_)));
                let next = members.next(&mut self.calls, answered).await;
                let Some((member, answer)) = next else { break };
                self.record(member, answer);
                if let Some(outcome) = self.outcome() {
                    return Ok(self.finish(outcome, request).await);
                }
            }
            let errors = self.errors();
            if members.are_too_many(errors.len()) {
                let may_be_applied = Box::pin(self.give_back()).await >= members.majority;
                return Err(members.failure(&errors, may_be_applied));
            }
            // The slow members may still answer.
            let possible = self.granted().saturating_add(self.calls.len());
            let is_stuck = possible < members.majority && start.elapsed() > split_limit(self.ttl);
            if is_stuck || !self.may_go_on(start.elapsed()) {
                return Box::pin(self.give_up(request)).await;
            }
            if let Some((member, answer)) = self.calls.next_within(pause).await {
                self.record(member, answer);
                if let Some(outcome) = self.outcome() {
                    return Ok(self.finish(outcome, request).await);
                }
            }
            pause = pause.saturating_mul(2).min(longest);
        }
    }

    async fn finish(&mut self, outcome: Outcome, request: &AcquireRequest<'_>) -> Option<Attempt> {
        let quorum = self.quorum;
        let Quorum {
            members,
            contention,
            ..
        } = quorum;
        match outcome {
            Outcome::Granted => {
                while let Some((member, answer)) = self.calls.next_now().await {
                    self.record(member, answer);
                }
                let refusal = self.votes.iter().flatten().find_map(|vote| match vote {
                    Vote::Busy(holder) => Some(holder),
                    _ => None,
                });
                contention.granted(request.key, refusal, || {
                    let may_grant =
                        |vote: &Option<Vote>| matches!(vote, Some(Vote::Granted) | None);
                    self.votes.iter().position(may_grant)
                });
                self.finish_later();
                Some(Attempt::Granted(Grant::default()))
            }
            Outcome::Busy(member, holder) => {
                contention.refused(request.key, &holder);
                // The other members have most likely refused too. Then there is nothing to release.
                let majority = members.majority;
                while let Some((member, answer)) = members.next(&mut self.calls, majority).await {
                    self.record(member, answer);
                }
                Box::pin(self.give_back()).await;
                Some(quorum.busy(request, member, holder))
            }
        }
    }

    /// Lets the other members answer after a grant. More members than a majority keep the lock when
    /// one of them loses its data, and a late refusal shows contention too.
    fn finish_later(&mut self) {
        let (quorum, claim, mut calls) = (self.quorum, Arc::clone(&self.claim), self.calls.take());
        if calls.is_empty() {
            return;
        }
        let contention = quorum.contention.clone();
        quorum.members.background.run(async move {
            while !calls.is_empty() {
                if let (_, Ok(Attempt::Busy(busy))) = calls.next().await {
                    contention.refused(claim.key(), &busy.holder);
                }
            }
        });
    }

    /// Leaves the members to another attempt, and names the holder that got the lock.
    async fn give_up(
        &mut self,
        request: &AcquireRequest<'_>,
    ) -> Result<Option<Attempt>, BackendError> {
        let quorum = self.quorum;
        let left = self.give_back().await;
        let busy = quorum.look_for_holder(request, &LOOKS).await;
        match busy {
            Ok(Some(busy)) => Ok(Some(busy)),
            // A copy that arrives late could release the lock again.
            _ if left == 0 && !quorum.capabilities().resends => {
                // A look that fails has not paused, and the next round may fail at once too.
                if busy.is_err() {
                    timer::sleep(PAUSES.1).await;
                }
                Ok(None)
            }
            _ if left >= quorum.members.majority => Err(is_split(BackendErrorKind::Unknown)),
            _ => Err(is_split(BackendErrorKind::Transient)),
        }
    }

    /// Releases what the members have granted or may still grant. Returns how many may grant the
    /// lock all the same, or are released later.
    async fn give_back(&mut self) -> usize {
        let in_flight: Vec<_> = self.calls.members().collect();
        let votes = self.votes.iter().enumerate();
        let asked = votes.filter(|(member, vote)| match vote {
            Some(Vote::Granted) => true,
            Some(Vote::Failed(error)) => self.quorum.members.may_apply(*member, error),
            _ => in_flight.contains(member),
        });
        let asked: Vec<_> = asked.map(|(member, _)| member).collect();
        let (key, owner) = (self.claim.key(), self.claim.owner());
        let answers = self.quorum.release_at(&asked, key, owner).await;
        // If they are granted after that, they are released again.
        self.quorum.members.finish_later(self.calls.take());
        let votes = self.votes.iter().zip(&answers).enumerate();
        let left = votes.filter(|(member, (vote, answer))| match vote {
            Some(Vote::Granted) => !matches!(answer, Some(Ok(_))),
            Some(Vote::Failed(error)) => error.may_have_been_applied(),
            _ => in_flight.contains(member),
        });
        left.count()
    }
}

pub(super) fn is_split(kind: BackendErrorKind) -> BackendError {
    let message = "several clients have a part of the stores each, and none has a majority";
    BackendError::new(kind, message)
}
