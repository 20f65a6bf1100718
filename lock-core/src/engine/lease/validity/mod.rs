//! The deadline of a lease, as a function of the requests that were sent and of their responses.
//!
//! Mutual exclusion rests on one invariant: **until a lease ends, its deadline is never later than
//! the expiry of the store's entry.** The store grants the lock to another owner only after that
//! expiry, so two guards are never valid at the same time. [`Validity`] is the only code that moves
//! a deadline. It has no clock, mutex or I/O, so a property test can check it against a model of
//! the store.
//!
//! # Why a late response cannot cause two holders
//!
//! A request can be lost, be applied long after it was sent, or be applied twice. Its response can
//! be lost or late too. Four rules preserve the invariant in all these cases:
//!
//! 1. **Time counts from sending.** The store applies a request at some time after it was sent, so
//!    the entry lasts at least until `sent + ttl`. [`Sent`] carries that time, and the time of the
//!    response never moves a deadline. A late response only leaves less of the ttl.
//! 2. **The worst case applies immediately.** A request that may shorten the entry lowers the
//!    deadline before it is sent. It also *caps* the deadline: renewals no longer extend it,
//!    because the request could still arrive after a renewal and undo it. Only a definite outcome
//!    lifts the cap. So a timeout, a dropped future or a panic is safe without any cleanup.
//! 3. **Only the response to the latest request counts.** An older response may describe the entry
//!    as it was before a later shortening.
//! 4. **An end is final.** No response extends a deadline that has passed, or that of a lease that
//!    was released, handed off or handed over. The entry may have a new guard by then, and that
//!    guard may have shortened it.
//!
//! Only a request that shortens the entry is dangerous as a late copy. A late renewal with
//! [`Renew::AtLeast`] can only extend the entry, and the store ignores requests from an owner that
//! no longer has the entry.
//!
//! A store that loses its data breaks the invariant, and its recovery pause stands in for the lost
//! entry. A reclaim restores the invariant: it follows rule 2, because the restored entry can be
//! shorter than the lost one.

use std::time::Duration;

use crate::backend::{Ownership, Renew};
use crate::engine::client::Outcome;
use crate::policy::validity;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::nanos;

/// What a lease knows about the expiry of its entry.
#[derive(Debug, Clone)]
pub(super) struct Validity {
    /// When the request that set the entry's current expiry was sent. The entry lasts for at least
    /// `ttl` after this time.
    since: Moment,
    /// The ttl in nanoseconds, which takes less space than a `Duration` in each held lock.
    ttl: u64,
    deadline: Deadline,
    latest_expiry: Deadline,
    /// When the last request that the store has confirmed was sent. Unlike `since`, it never moves
    /// without a response.
    confirmed: Moment,
    /// Whether a reclaim was sent since that confirmation.
    has_reclaimed: bool,
    /// The sequence number of the latest request.
    requests: u32,
    uncertainty: Uncertainty,
    has_ended: bool,
}

/// Tracks whether requests with an unknown outcome may still change the entry.
#[derive(Debug, Clone, Copy, Default)]
struct Uncertainty {
    /// Whether any request that was sent since the store's last successful response has an unknown
    /// outcome.
    is_unknown: bool,
    /// The store may still apply a request that shortens the entry.
    is_capped: bool,
}

/// A record of a request that sets the expiry of a lease's entry. [`Validity::sending`] creates it
/// just before the request is sent. The outcome of the request counts as unknown until this record
/// is passed to [`Validity::answered`].
#[derive(Debug)]
pub(super) struct Sent {
    at: Moment,
    /// When the entry's ttl begins. That is `at`, unless the request only checks the entry.
    since: Moment,
    ttl: Duration,
    how: Renew,
    number: u32,
    /// Whether earlier requests could still change or shorten the entry when this request was sent.
    /// Sending marks the entry's expiry as uncertain. If the store definitely did not apply this
    /// request, the lease goes back to this saved value.
    uncertainty_before: Uncertainty,
}

impl Sent {
    pub(super) const fn at(&self) -> Moment {
        self.at
    }

    pub(super) const fn ttl(&self) -> Duration {
        self.ttl
    }

    pub(super) const fn how(&self) -> Renew {
        self.how
    }
}

impl Validity {
    /// Creates the state for a new grant of `ttl`, whose attempt was sent at `sent`.
    pub(super) fn new(sent: Moment, ttl: Duration) -> Self {
        Self {
            since: sent,
            ttl: nanos(ttl),
            deadline: sent.after(validity(ttl)),
            latest_expiry: sent.after(ttl),
            confirmed: sent,
            has_reclaimed: false,
            requests: 0,
            uncertainty: Uncertainty::default(),
            has_ended: false,
        }
    }

    /// Records that a renewal for `ttl` is about to be sent. The caller must read `now` from the
    /// clock, call this method, and only then send the request. This order keeps the holder's
    /// deadline from being later than the entry's expiry.
    pub(super) fn sending(&mut self, now: Moment, ttl: Duration, how: Renew) -> Sent {
        let uncertainty_before = self.uncertainty;
        self.requests = self.requests.wrapping_add(1);
        self.uncertainty.is_unknown = true;
        self.latest_expiry = self.latest_expiry.later(now.after(ttl));
        if how == Renew::Exactly {
            self.uncertainty.is_capped = true;
            self.shorten(now, ttl);
        }
        Sent {
            at: now,
            since: now,
            ttl,
            how,
            number: self.requests,
            uncertainty_before,
        }
    }

    /// Like [`sending`](Self::sending), for a renewal that only asks for the time that the entry
    /// has left. Its confirmation restores the deadline after a reclaim, and never passes it.
    pub(super) fn checking(&mut self, now: Moment) -> Sent {
        Sent {
            since: self.since,
            ..self.sending(now, self.entry_time_left(now), Renew::AtLeast)
        }
    }

    /// Moves the deadline earlier, as if the entry expired `ttl` after `now`. This never extends
    /// the deadline, so it is safe even if no request to shorten the entry is ever sent.
    pub(super) fn shorten(&mut self, now: Moment, ttl: Duration) {
        self.lower_deadline(now.after(validity(ttl)));
        if ttl < self.entry_time_left(now) {
            self.since = now;
            self.ttl = nanos(ttl);
        }
    }

    /// Applies the outcome of the request `sent`. `resends` is `true` if the store's client library
    /// may have silently sent that request more than once.
    pub(super) fn answered(
        &mut self,
        sent: Sent,
        outcome: &Outcome<Ownership>,
        now: Moment,
        resends: bool,
    ) {
        if sent.number != self.requests {
            return;
        }
        match outcome {
            Outcome::Answered(Ownership::Held) => self.confirm(&sent, now, resends),
            Outcome::NotApplied(_) => self.uncertainty = sent.uncertainty_before,
            // There is nothing to record. If the store reports that the lock is lost, the lease
            // ends anyway. If the outcome is unknown, the request stays marked as possibly applied:
            // that mark was set before the request was sent.
            Outcome::Answered(_) | Outcome::Unknown(_) => {}
        }
    }

    fn confirm(&mut self, sent: &Sent, now: Moment, resends: bool) {
        self.uncertainty.is_unknown = false;
        self.confirmed = sent.at;
        self.has_reclaimed = false;
        if sent.how == Renew::Exactly && !resends {
            // The store has applied this request to shorten the entry. The request was sent only
            // once, so no late copy can shorten the entry again. Renewals may therefore extend the
            // deadline again, unless an earlier request to shorten the entry may still arrive.
            self.uncertainty.is_capped = sent.uncertainty_before.is_capped;
            self.latest_expiry = now.after(sent.ttl);
        }
        if !self.uncertainty.is_capped && !self.has_ended && !self.remaining(now).is_zero() {
            let ttl = sent.since.until(&sent.at).saturating_add(sent.ttl);
            self.since = sent.since;
            self.ttl = nanos(ttl);
            self.deadline = self.deadline.later(sent.since.after(validity(ttl)));
        }
    }

    /// How long a reclaim that is sent `now` is valid: until one `pause` after the last
    /// confirmation, because no other client that observes the pause gets the lock before then. It
    /// never ends later than the lost entry would have.
    pub(super) fn reclaim_time(&self, pause: Duration, now: Moment) -> Option<Duration> {
        let protected = pause.saturating_sub(self.confirmed.until(&now));
        let time = protected.min(self.entry_time_left(now));
        (!validity(time).is_zero()).then_some(time)
    }

    /// Records that a reclaim is about to be sent, and lowers the deadline to the end of the entry
    /// that it restores. Returns the [`reclaim_time`](Self::reclaim_time), or `None` if no reclaim
    /// may be sent. Each confirmation allows one.
    pub(super) fn reclaiming(&mut self, pause: Duration, now: Moment) -> Option<Duration> {
        let time = self
            .reclaim_time(pause, now)
            .filter(|_| !self.has_reclaimed)?;
        self.has_reclaimed = true;
        self.lower_deadline(now.after(validity(time)));
        Some(time)
    }

    /// When the last request that the store has confirmed was sent.
    pub(super) const fn confirmed(&self) -> Moment {
        self.confirmed
    }

    /// Records that the lease has ended for its holder. The deadline is never extended again.
    pub(super) const fn end(&mut self) {
        self.has_ended = true;
    }

    /// Lowers the deadline to `deadline`, unless it is earlier already. That is always safe.
    pub(super) fn lower_deadline(&mut self, deadline: Deadline) {
        self.deadline = self.deadline.earlier(deadline);
    }

    /// Returns a copy whose deadline renewals can extend again, even if this lease has ended. Use
    /// the copy when the entry outlives the lease, as in a hand-off.
    ///
    /// Give the copy to another guard only if [`is_settled`](Self::is_settled) was true when this
    /// lease ended. Otherwise an earlier request could still change the entry.
    pub(super) fn handed_off(&self) -> Self {
        Self {
            has_ended: false,
            ..self.clone()
        }
    }

    /// The time until which this process may rely on the entry.
    pub(super) const fn deadline(&self) -> Deadline {
        self.deadline
    }

    /// The time left until the deadline.
    pub(super) fn remaining(&self, now: Moment) -> Duration {
        self.deadline.left(&now)
    }

    /// The entry's current ttl: that of the last request that the store confirmed. A request that
    /// shortens the entry counts as soon as it is sent.
    pub(super) const fn ttl(&self) -> Duration {
        Duration::from_nanos(self.ttl)
    }

    /// The time since the request that set the entry's current ttl was sent.
    pub(super) fn age(&self, now: Moment) -> Duration {
        self.since.until(&now)
    }

    /// The time until the entry expires. Unlike the deadline, this has no safety margin for clock
    /// drift.
    pub(super) fn entry_time_left(&self, now: Moment) -> Duration {
        self.ttl().saturating_sub(self.age(now))
    }

    /// An estimate of the latest time at which the entry can expire. A renewal that got no response
    /// counts as if the store had applied it as soon as it was sent.
    pub(super) const fn latest_expiry(&self) -> Deadline {
        self.latest_expiry
    }

    /// Whether a request that shortens the entry may still reach the store. Such a request could
    /// undo any renewal, so renewals do not extend the deadline while this is `true`.
    pub(super) const fn is_capped(&self) -> bool {
        self.uncertainty.is_capped
    }

    /// Whether the entry's expiry is certain enough to pass the entry to another guard. This
    /// requires that the outcome of the last request is known, and that no request in transit can
    /// make the entry expire sooner.
    pub(super) const fn is_settled(&self) -> bool {
        !self.uncertainty.is_unknown && !self.uncertainty.is_capped
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "helpers of tests")]
mod tests;
