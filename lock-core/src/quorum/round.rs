//! One attempt: asking the members until a majority has decided.
//!
//! An attempt keeps its entries until it ends. Once it has released them, it never asks again: a
//! late copy of that release would delete a new entry of the same owner. A caller that waits makes
//! its next attempt with a new owner.
//!
//! A member in its recovery pause casts no vote. It gets the entry as a *repair* as soon as a
//! majority has granted the lock, so that the lock survives the restart of another member.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::Quorum;
use super::gate::{Gate, busy_at};
use super::group::with_causes;
use super::health::MIN_PATIENCE;
use super::member::Waiter;
use super::owners::ActiveOwner;
use super::requests::Requests;
use crate::backend::{AcquireRequest, Attempt, Busy, Grant};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::timer;
use crate::types::error::{BackendError, BackendErrorKind};
use crate::types::holder::Holder;
use crate::types::owner::Owner;

/// The first and the longest delay before retrying at the members that returned "busy".
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));

/// The maximum time for which an attempt retries at the members that returned "busy".
const RETRY_LIMIT: Duration = Duration::from_secs(1);

/// An attempt that loses a split vote looks for the winner, to name it as the holder. These are the
/// delays before each inspection, in milliseconds.
const WINNER_PAUSES: [u64; 6] = [0, 1, 2, 4, 8, 16];

/// An attempt in progress.
pub(super) struct Round<'a> {
    quorum: &'a Quorum,
    request: &'a AcquireRequest<'a>,
    owner: Arc<ActiveOwner>,
    votes: Requests<Result<Attempt, BackendError>>,
    /// Whether a majority has granted the lock. Requests that outlive the round share this flag.
    is_granted: Arc<AtomicBool>,
}

impl<'a> Round<'a> {
    pub(super) fn new(quorum: &'a Quorum, request: &'a AcquireRequest<'a>) -> Self {
        Self {
            quorum,
            request,
            owner: quorum.owners.activate(request.key, request.owner),
            votes: Requests::new(&quorum.members),
            is_granted: Arc::new(AtomicBool::new(request.is_repair)),
        }
    }

    /// Asks only the gate, and returns its response if the lock is busy there. No other member
    /// queues the waiter.
    pub(super) async fn ask_alone(&mut self, gate: &Gate) -> Option<Busy> {
        let waiter = self.request.waits.then(|| Waiter {
            place: gate.place.clone(),
            max_silence: self.request.max_silence,
        });
        self.ask([gate.member], waiter.as_ref());
        let patience = self.quorum.members.patience();
        self.votes.next_within(patience).await;
        match self.votes.answer_of(gate.member)? {
            Ok(Attempt::Busy(busy)) => Some(busy.clone()),
            _ => None,
        }
    }

    /// Asks the members that were not asked yet or returned "busy".
    fn ask_missing(&mut self) {
        let is_missing = |member: &usize| match self.votes.answer_of(*member) {
            Some(vote) => matches!(vote, Ok(Attempt::Busy(_))),
            None => !self.votes.is_pending(*member),
        };
        let missing: Vec<_> = (0..self.quorum.members.len()).filter(is_missing).collect();
        self.ask(missing, None);
    }

    fn ask(&mut self, members: impl IntoIterator<Item = usize>, waiter: Option<&Waiter>) {
        self.votes.send(members, |member| {
            let (owner, contention) = (Arc::clone(&self.owner), self.quorum.contention.clone());
            let (ttl, waiter) = (self.request.ttl, waiter.cloned());
            let is_granted = Arc::clone(&self.is_granted);
            async move {
                let vote = loop {
                    let is_repair = is_granted.load(Ordering::Relaxed);
                    let member = Arc::clone(&member);
                    let vote = member.acquire(Arc::clone(&owner), ttl, waiter.clone(), is_repair);
                    let vote = vote.await;
                    // A pause can be reported after the grant. Then repair the member from here.
                    if is_repair || !is_paused(&vote) || !is_granted.load(Ordering::Relaxed) {
                        break vote;
                    }
                };
                // Recorded inside the request, so that a "busy" response counts even if it arrives
                // after the attempt has ended.
                if let Ok(Attempt::Busy(_)) = vote {
                    contention.record_refusal(owner.key());
                }
                vote
            }
        });
    }

    /// Repairs the members that have reported a pause. Call it when a majority has granted.
    fn repair_paused(&mut self) {
        self.is_granted.store(true, Ordering::Relaxed);
        let has_paused = |member: &usize| self.votes.answer_of(*member).is_some_and(is_paused);
        let paused: Vec<_> = (0..self.quorum.members.len()).filter(has_paused).collect();
        self.ask(paused, None);
    }

    /// Asks the members until the attempt is decided.
    pub(super) async fn run(mut self) -> Result<Attempt, BackendError> {
        let (start, members) = (Moment::now(), &self.quorum.members);
        let (mut pause, longest_pause) = RETRY_PAUSES;
        self.ask_missing();
        loop {
            if self.grants().filter(|is_grant| *is_grant).count() >= members.majority() {
                self.repair_paused();
                // Polls the remaining requests once, so that each is sent before the caller can
                // release the lock.
                while self.votes.next_within(Duration::ZERO).await.is_some() {}
                self.quorum.contention.record_grant(self.request.key);
                return Ok(Attempt::Granted(Grant::default()));
            }
            if let Some((member, holder)) = self.holder() {
                // The remaining members most likely return "busy" too. Waiting for their responses
                // saves the releases to them, and can narrow the holder's remaining time.
                self.votes.gather().await;
                let holder = self.holder().map_or(holder, |(_, narrower)| narrower);
                // Rare futures are boxed, so that the future of a lock that is free stays small.
                boxed(self.give_back()).await;
                return Ok(busy_at(member, holder, self.request));
            }
            if self.votes.next().await.is_some() {
                continue;
            }
            let errors = self.votes.errors();
            if members.are_too_many(errors.len()) {
                let may_be_applied = boxed(self.give_back()).await;
                return Err(members.failure(&errors, may_be_applied));
            }
            // The vote is split. Slow members may still decide it, or competing attempts may
            // release their entries.
            let may_retry = start.elapsed() < self.retry_limit();
            if !may_retry && self.votes.time_for_slow_members().is_zero() {
                return boxed(self.give_way()).await;
            }
            if self.votes.next_within(pause).await.is_none() && may_retry {
                self.ask_missing();
            }
            pause = pause.saturating_mul(2).min(longest_pause);
        }
    }

    /// For each member that has voted, in the quorum's order: whether it granted the lock.
    fn grants(&self) -> impl DoubleEndedIterator<Item = bool> {
        let votes = self.votes.answers().iter().flatten().flatten();
        votes.map(|vote| matches!(vote, Attempt::Granted(_)))
    }

    /// The holder that a majority names, and the first member that names it.
    fn holder(&self) -> Option<(usize, Holder)> {
        let votes = self.votes.answers().iter().enumerate();
        let named = votes.filter_map(|(member, vote)| match vote {
            Some(Ok(Attempt::Busy(busy))) => Some((member, &busy.holder)),
            _ => None,
        });
        self.quorum.members.holder(named, self.votes.unknown())
    }

    /// How long the attempt keeps its entries in a split vote, and asks the other members again.
    ///
    /// The order of the members breaks the tie. Of the members that have responded, one comes first
    /// in the quorum's list, and the attempt with that member's entry waits longest.
    ///
    /// That entry may also be left over from an ended attempt. So another attempt waits briefly if
    /// it can reach a majority with the members that come after its last one in the list. Two such
    /// attempts never wait for each other, because each waits only for later members.
    fn retry_limit(&self) -> Duration {
        // A tenth of the ttl is half of the caller's default operation timeout.
        let limit = RETRY_LIMIT.min(divide(self.request.ttl, 10));
        let own = self.grants().filter(|is_grant| *is_grant).count();
        let later = self.grants().rev().position(|is_grant| is_grant);
        if self.grants().next() == Some(true) {
            limit
        } else if later.is_some_and(|it| own.saturating_add(it) >= self.quorum.members.majority()) {
            limit.min(MIN_PATIENCE)
        } else {
            Duration::ZERO
        }
    }

    /// Ends the attempt after a split vote, and releases its entries. Returns a "busy" response if
    /// another attempt soon has a majority, and an error otherwise.
    async fn give_way(mut self) -> Result<Attempt, BackendError> {
        let may_be_applied = self.give_back().await;
        let own = Some(Owner::id_of(self.request.owner.expose()));
        for pause in WINNER_PAUSES.map(Duration::from_millis) {
            if !pause.is_zero() {
                timer::sleep(pause).await;
            }
            match self.quorum.find_holder(self.request.key).await {
                Ok(Some((member, holder))) if holder.id != own => {
                    return Ok(busy_at(member, holder, self.request));
                }
                Ok(_) => {}
                Err(_) => break,
            }
        }
        let kind = if may_be_applied {
            BackendErrorKind::Unknown
        } else {
            BackendErrorKind::Transient
        };
        let message = "split vote: no client reached a majority of the stores";
        Err(with_causes(kind, message.to_owned(), &self.votes.errors()))
    }

    /// Releases the entries that members have granted or may still grant. Returns whether a
    /// majority may still have the owner's entry afterwards.
    async fn give_back(&mut self) -> bool {
        let members = &self.quorum.members;
        let may_have_entry = |index: &usize| match self.votes.answer_of(*index) {
            Some(vote) => members
                .get(*index)
                .is_some_and(|it| it.may_have_entry(vote)),
            None => self.votes.is_pending(*index),
        };
        let asked: Vec<_> = (0..members.len()).filter(may_have_entry).collect();
        if asked.is_empty() {
            return false;
        }
        self.votes.detach();
        let (key, owner) = (self.request.key, self.request.owner);
        let releases = self.quorum.release_at(&asked, key, owner).await;
        let may_remain = |index: &&usize| match self.votes.answer_of(**index) {
            Some(Ok(_)) => !matches!(releases.answer_of(**index), Some(Ok(_))),
            // The attempt may arrive after the release.
            Some(Err(error)) => error.may_have_been_applied(),
            None => true,
        };
        asked.iter().filter(may_remain).count() >= members.majority()
    }
}

fn is_paused(vote: &Result<Attempt, BackendError>) -> bool {
    matches!(vote, Err(error) if error.pause_left().is_some())
}
