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
//! A late copy of any other request is harmless. A renewal with [`Renew::AtLeast`] can only extend
//! the entry, and the store ignores requests of an owner that no longer has the entry.

use std::time::Duration;

use crate::backend::{Ownership, Renew};
use crate::engine::client::Outcome;
use crate::policy::validity;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::nanos;

/// What a lease knows about the expiry of its entry.
#[derive(Debug, Clone)]
pub(super) struct Validity {
    /// The entry lasts for at least `ttl` from this time on.
    since: Moment,
    /// The ttl in nanoseconds, which takes less space than a `Duration` in each held lock.
    ttl: u64,
    deadline: Deadline,
    latest_expiry: Deadline,
    /// The sequence number of the latest request.
    requests: u32,
    uncertainty: Uncertainty,
    has_ended: bool,
}

/// The effects that requests without a definite outcome may still have.
#[derive(Debug, Clone, Copy, Default)]
struct Uncertainty {
    /// A request that was sent after the last confirmed one has an unknown outcome.
    is_unknown: bool,
    /// The store may still apply a request that shortens the entry.
    is_capped: bool,
}

/// A request that [`Validity::sending`] has recorded. Its outcome counts as unknown until it is
/// passed to [`Validity::answered`].
#[derive(Debug)]
pub(super) struct Sent {
    at: Moment,
    ttl: Duration,
    how: Renew,
    number: u32,
    /// The uncertainty to restore if this request turns out not to be applied.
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
    /// The validity of a grant for `ttl`, whose attempt was sent at `sent`.
    pub(super) fn new(sent: Moment, ttl: Duration) -> Self {
        Self {
            since: sent,
            ttl: nanos(ttl),
            deadline: sent.after(validity(ttl)),
            latest_expiry: sent.after(ttl),
            requests: 0,
            uncertainty: Uncertainty::default(),
            has_ended: false,
        }
    }

    /// Records a renewal for `ttl`. Call it before the request is sent, and after `now` was read.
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
            ttl,
            how,
            number: self.requests,
            uncertainty_before,
        }
    }

    /// Assumes that the entry expires `ttl` after `now`, unless it expires earlier. This is always
    /// safe, even if no request is sent.
    pub(super) fn shorten(&mut self, now: Moment, ttl: Duration) {
        self.lower_deadline(now.after(validity(ttl)));
        if ttl < self.entry_time_left(now) {
            self.since = now;
            self.ttl = nanos(ttl);
        }
    }

    /// Applies the outcome of `sent`. `resends` says that the client may have sent copies of it.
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
            // The lease ends after a loss, and `sending` has already assumed the worst case for an
            // unknown outcome.
            Outcome::Answered(_) | Outcome::Unknown(_) => {}
        }
    }

    fn confirm(&mut self, sent: &Sent, now: Moment, resends: bool) {
        self.uncertainty.is_unknown = false;
        if sent.how == Renew::Exactly && !resends {
            // The only copy of the shortening has been applied, so it cannot undo a later renewal.
            // The cap of an earlier shortening stays.
            self.uncertainty.is_capped = sent.uncertainty_before.is_capped;
            self.latest_expiry = now.after(sent.ttl);
        }
        if !self.uncertainty.is_capped && !self.has_ended && !self.remaining(now).is_zero() {
            self.since = sent.at;
            self.ttl = nanos(sent.ttl);
            self.deadline = self.deadline.later(sent.at.after(validity(sent.ttl)));
        }
    }

    /// Records that the lease has ended for its holder. The deadline is never extended again.
    pub(super) const fn end(&mut self) {
        self.has_ended = true;
    }

    /// Lowers the deadline to `deadline`, unless it is earlier already. That is always safe.
    pub(super) fn lower_deadline(&mut self, deadline: Deadline) {
        self.deadline = self.deadline.earlier(deadline);
    }

    /// Returns a copy for the next user of the same entry, whose deadline can be extended again.
    /// Another guard may get the copy only if the lease was [settled](Self::is_settled) when it
    /// ended.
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

    /// The ttl of the last request that was confirmed, or that shortens the entry.
    pub(super) const fn ttl(&self) -> Duration {
        Duration::from_nanos(self.ttl)
    }

    /// The time since the request that determines `ttl` was sent.
    pub(super) fn age(&self, now: Moment) -> Duration {
        self.since.until(&now)
    }

    /// The time until the entry expires, without the allowance for clock drift.
    pub(super) fn entry_time_left(&self, now: Moment) -> Duration {
        self.ttl().saturating_sub(self.age(now))
    }

    /// The expiry of the entry, assuming that every request without a response was applied when it
    /// was sent.
    pub(super) const fn latest_expiry(&self) -> Deadline {
        self.latest_expiry
    }

    /// Whether a request that shortens the entry may still arrive, so that a renewal is useless.
    pub(super) const fn is_capped(&self) -> bool {
        self.uncertainty.is_capped
    }

    /// Whether the last request has a definite outcome, and no request can still shorten the entry.
    /// Only then may another guard get the entry.
    pub(super) const fn is_settled(&self) -> bool {
        !self.uncertainty.is_unknown && !self.uncertainty.is_capped
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "helpers of tests")]
mod tests;
