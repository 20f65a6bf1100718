//! Asks one member first if a lock is contended.
//!
//! If many clients ask all members concurrently, each client gets a few entries, and none gets a
//! majority. So the clients first ask the *gate*, which is the first healthy member, and wait in
//! the gate's queue if it has one. The gate only saves requests: a [`Round`] alone decides which
//! owner has the lock.

use super::Quorum;
use super::round::Round;
use crate::backend::{AcquireRequest, Attempt, Busy, Place};
use crate::types::error::BackendError;
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// The member that is a waiter's gate, and the waiter's place in that member's queue, if any.
pub(super) struct Gate {
    pub(super) member: usize,
    pub(super) place: Option<Place>,
}

impl Gate {
    const fn at(member: usize) -> Self {
        let place = None;
        Self { member, place }
    }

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

    /// Encodes the member and the place in its queue as one place, which the caller passes to its
    /// next attempt.
    fn to_place(&self) -> Place {
        let member = self.member;
        Place::new(match &self.place {
            Some(place) => format!("{member} {}", place.as_str()),
            None => member.to_string(),
        })
    }
}

/// A waiter that the gate has queued because the lock is busy. Unless the waiter `stays`, dropping
/// this value removes it from the gate's queue. This matters if an attempt is dropped before its
/// caller has received the place, because no other code could give that place up.
struct QueuedWaiter<'a> {
    quorum: &'a Quorum,
    key: &'a LockKey,
    gate: Gate,
    stays: bool,
}

impl QueuedWaiter<'_> {
    /// Keeps the waiter in the gate's queue, and returns the "busy" response with its place.
    fn stay(mut self, busy: Busy) -> Attempt {
        self.stays = true;
        Attempt::Busy(Busy {
            holder: busy.holder.with_fencing(None),
            place: Some(self.gate.to_place()),
            // The queue of one member does not order the quorum.
            is_queued: false,
            may_park: false,
            ..busy
        })
    }

    fn leave(mut self) {
        self.stays = false;
    }
}

impl Drop for QueuedWaiter<'_> {
    fn drop(&mut self) {
        let place = self.gate.place.take().filter(|_| !self.stays);
        let member = self.quorum.members.get(self.gate.member);
        if let (Some(place), Some(member)) = (place, member)
            && let Some(wakeups) = member.backend.wakeups()
        {
            let key = self.key.clone();
            member.finish_later(async move { wakeups.leave(&key, &place).await });
        }
    }
}

impl Quorum {
    /// The member that an attempt for `key` asks first. `None` if the lock is not contended, or no
    /// member is healthy.
    pub(super) fn gate_of(&self, key: &LockKey) -> Option<usize> {
        if !self.contention.is_contended(key) {
            return None;
        }
        (0..self.members.len()).find(|member| self.members.is_healthy(*member))
    }

    /// The gate of this attempt, if it needs one. A waiter keeps its gate while that member is
    /// healthy.
    pub(super) fn gate_for(&self, request: &AcquireRequest<'_>) -> Option<Gate> {
        let own = request.place.and_then(Gate::parse);
        own.filter(|gate| self.members.is_healthy(gate.member))
            .or_else(|| self.gate_of(request.key).map(Gate::at))
    }

    /// Asks the gate. Returns its response if the lock is busy, and `None` if the round must
    /// continue.
    pub(super) async fn ask_gate(
        &self,
        gate: Gate,
        round: &mut Round<'_>,
        request: &AcquireRequest<'_>,
    ) -> Result<Option<Attempt>, BackendError> {
        let Some(busy) = round.ask_alone(&gate).await else {
            return Ok(None);
        };
        let has_waited = request.place.is_some();
        let place = busy.place.clone();
        let waiter = QueuedWaiter {
            quorum: self,
            key: request.key,
            gate: Gate { place, ..gate },
            stays: has_waited,
        };
        let has_changed_hands = self.contention.record_holder(request.key, &busy.holder);
        let is_others_turn = busy.holder.id.is_none() && busy.place.is_some();
        if is_others_turn || has_waited && has_changed_hands {
            return Ok(Some(waiter.stay(busy)));
        }
        // The gate's entry may belong to an owner without a majority, and the lock may be free. An
        // inspection of all members finds that out. An attempt at all members would too, but if it
        // failed, releasing its entries would wake waiters needlessly.
        Ok(match self.find_holder(request.key).await? {
            Some((_, holder)) if holder.is_same(&busy.holder) => {
                Some(waiter.stay(Busy { holder, ..busy }))
            }
            found => {
                waiter.leave();
                // If this attempt is a retry, the holder can be its own owner. The round then
                // continues, and grants the lock again.
                let own = Some(Owner::id_of(request.owner.expose()));
                let other = found.filter(|(_, holder)| holder.id != own);
                other.map(|(member, holder)| busy_at(member, holder, request))
            }
        })
    }
}

/// Creates the "busy" response that names `holder`. `member` has the holder's entry, and becomes
/// the gate of a caller that waits.
pub(super) fn busy_at(member: usize, holder: Holder, request: &AcquireRequest<'_>) -> Attempt {
    let place = request.waits.then(|| Gate::at(member).to_place());
    Attempt::Busy(Busy {
        place,
        ..Busy::new(holder)
    })
}
