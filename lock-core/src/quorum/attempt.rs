//! Trying to take the lock.

use std::iter;

use super::Quorum;
use super::round::{PAUSES, Round, is_split, split_limit};
use crate::backend::{AcquireRequest, Attempt, Busy, Place};
use crate::clock::Moment;
use crate::duration::divide;
use crate::error::{BackendError, BackendErrorKind};
use crate::holder::Holder;
use crate::key::LockKey;
use crate::owner::Owner;
use crate::timer;

/// A place in the queue of one member. It has its index, and its own place if it has queues.
pub(super) struct MemberPlace {
    pub(super) member: usize,
    pub(super) place: Option<Place>,
}

impl MemberPlace {
    pub(super) fn parse(place: &Place) -> Option<Self> {
        let text = place.as_str();
        let (member, place) = text
            .split_once(' ')
            .map_or((text, None), |(member, place)| (member, Some(place)));
        Some(Self {
            member: member.parse().ok()?,
            place: place.map(Place::new),
        })
    }

    pub(super) fn to_place(&self) -> Place {
        let member = self.member;
        Place::new(match &self.place {
            Some(place) => format!("{member} {}", place.as_str()),
            None => member.to_string(),
        })
    }
}

/// A waiter that may be in the queue of a member. If the caller does not know its place, it leaves
/// when this is dropped. Otherwise the waiters behind it would wait for it in vain.
struct Waiter<'a> {
    quorum: &'a Quorum,
    key: &'a LockKey,
    at: MemberPlace,
    is_known: bool,
}

impl Waiter<'_> {
    /// The busy answer of the member, which tells the caller the place.
    fn busy(mut self, busy: Busy) -> Attempt {
        self.is_known = true;
        let holder = busy.holder.with_fencing(None);
        Attempt::Busy(Busy {
            holder,
            place: Some(self.at.to_place()),
            ..busy
        })
    }

    fn leave(mut self) {
        self.is_known = false;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let place = self.at.place.take().filter(|_| !self.is_known);
        let member = self.quorum.members.get(self.at.member);
        if let (Some(place), Some(member)) = (place, member)
            && let Some(wakeups) = member.backend.wakeups()
        {
            let key = self.key.clone();
            let leave = async move { drop(wakeups.leave(&key, &place).await) };
            self.quorum.members.background.run(leave);
        }
    }
}

impl Quorum {
    /// Tries to take the lock.
    ///
    /// 1. Without contention, asks all members at once.
    /// 2. With contention, asks one member alone, and the others after it has granted the lock.
    ///    Waiters are in its queue, if it has one.
    /// 3. The lock is busy if a majority names one holder. If several attempts have a part of the
    ///    members each, the one with the first member goes on, and the others give theirs back.
    pub(super) async fn attempt(
        &self,
        request: &AcquireRequest<'_>,
    ) -> Result<Attempt, BackendError> {
        let start = Moment::now();
        loop {
            if let Some(answer) = self.attempt_once(request).await? {
                return Ok(answer);
            }
            if start.elapsed() > split_limit(request.ttl) {
                return Err(is_split(BackendErrorKind::Transient));
            }
        }
    }

    /// `None`: see [`Round::run`].
    async fn attempt_once(
        &self,
        request: &AcquireRequest<'_>,
    ) -> Result<Option<Attempt>, BackendError> {
        let mut round = Round::new(self, request);
        let Some(first) = self.first_member(request) else {
            return round.run(request).await;
        };
        // Boxed, so that the future of a lock without contention stays small.
        Box::pin(self.attempt_in_order(round, first, request)).await
    }

    /// Asks `first` alone, and the other members after it has granted the lock.
    async fn attempt_in_order(
        &self,
        mut round: Round<'_>,
        first: MemberPlace,
        request: &AcquireRequest<'_>,
    ) -> Result<Option<Attempt>, BackendError> {
        let mut waiter = Waiter {
            quorum: self,
            key: request.key,
            at: first,
            is_known: request.place.is_some(),
        };
        let own = Some(Owner::id_of(request.owner.expose()));
        // An entry of a holder that gets no majority within this time is left over.
        let limit = self.members.patience().min(divide(request.ttl, 20));
        let (mut pause, longest) = PAUSES;
        let mut refused: Option<(Holder, Moment)> = None;
        while let Some(busy) = round.ask_alone(&waiter.at, request.waits).await {
            waiter.at.place.clone_from(&busy.place);
            let is_new = self.contention.refused(request.key, &busy.holder);
            // Others are before it in the queue.
            let is_queued = busy.holder.id.is_none() && busy.place.is_some();
            // For a waiter, one refusal by each new holder is enough.
            if is_queued || request.place.is_some() && is_new {
                return Ok(Some(waiter.busy(busy)));
            }
            // The member has named this holder before, so one look is enough.
            let mut found = self.look(request.key).await?;
            if !found
                .as_ref()
                .is_some_and(|(_, holder)| holder.is_same(&busy.holder))
            {
                found = self.holder(request.key).await?;
            }
            match found {
                Some((_, holder)) if holder.is_same(&busy.holder) => {
                    return Ok(Some(waiter.busy(Busy { holder, ..busy })));
                }
                Some((member, holder)) if holder.id != own => {
                    waiter.leave();
                    return Ok(Some(self.busy(request, member, holder)));
                }
                _ => {}
            }
            let since = refused.filter(|(before, _)| before.is_same(&busy.holder));
            let since = since.map_or_else(Moment::now, |(_, since)| since);
            if since.elapsed() >= limit {
                waiter.leave();
                return round.run(request).await;
            }
            refused = Some((busy.holder, since));
            timer::sleep(pause).await;
            pause = pause.saturating_mul(2).min(longest);
        }
        if round.granted() > 0 {
            // The member has removed the waiter from its queue.
            waiter.at.place = None;
        }
        round.run(request).await
    }

    /// The member that is asked alone: the one with the waiter's place, or if there is contention.
    fn first_member(&self, request: &AcquireRequest<'_>) -> Option<MemberPlace> {
        let place = request.place.and_then(MemberPlace::parse);
        if let Some(place) = place.filter(|place| self.members.is_fast(place.member)) {
            return Some(place);
        }
        let first = self.contention.first(request.key)?;
        let mut members = iter::once(first).chain(0..self.members.len());
        let member = members.find(|member| self.members.is_fast(*member))?;
        Some(MemberPlace {
            member,
            place: None,
        })
    }
}
