//! The deadline of a lease, as a function of the requests that were sent and of their answers.
//!
//! Mutual exclusion rests on one invariant: **until a lease ends, its deadline is never after the
//! end of the store's entry.** The store grants the lock to another owner only after that end, so
//! two guards are never valid together. [`Validity`] is the only code that moves a deadline. It has
//! no clock, mutex or I/O, so a property test can check it against a model of the store.
//!
//! # Why a late answer cannot give two holders
//!
//! A request can be lost, be applied long after it was sent, or be applied twice. Its answer can be
//! lost or late too. Four rules keep the invariant in all these cases:
//!
//! 1. **Time counts from sending.** The store applies a request at some time after it was sent, so
//!    the entry lasts at least until `sent + ttl`. [`Sent`] carries that time, and the time of the
//!    answer never moves a deadline. A late answer only leaves less of the ttl.
//! 2. **The worst case applies at once.** A request that may shorten the entry lowers the deadline
//!    before it is sent. It also *caps* the deadline: no renewal raises it any more, because the
//!    request could still arrive after that renewal and undo it. Only a definite answer lifts the
//!    cap. So a timeout, a dropped future or a panic needs no code to be safe.
//! 3. **Only the answer to the latest request counts.** An older answer may describe the entry as
//!    it was before a later shortening.
//! 4. **An end is final.** No answer raises a deadline that has passed, or that of a lease that was
//!    released, handed off or handed over. The entry may have a new guard by then, and that guard
//!    may have shortened it.
//!
//! A late copy of any other request is harmless. A renewal with [`Renew::AtLeast`] only lengthens
//! the entry, and the store ignores requests of an owner that no longer has the entry.

use std::time::Duration;

use crate::backend::{Ownership, Renew};
use crate::engine::client::Outcome;
use crate::policy::validity;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::nanos;

/// What a lease knows about the end of its entry.
#[derive(Debug, Clone)]
pub(super) struct Validity {
    /// The entry lasts for at least `ttl` from this time on.
    since: Moment,
    /// In nanoseconds, because each held lock stores it.
    ttl: u64,
    deadline: Deadline,
    latest_expiry: Deadline,
    /// The number of the latest request.
    requests: u32,
    uncertainty: Uncertainty,
    has_ended: bool,
}

/// What requests without a definite answer may still do.
#[derive(Debug, Clone, Copy, Default)]
struct Uncertainty {
    /// A request that was sent after the last confirmed one has an unknown outcome.
    is_unknown: bool,
    /// The store may apply a request that shortens the entry.
    is_capped: bool,
}

/// A request that [`Validity::sending`] has recorded. Without [`Validity::answered`], its outcome
/// stays unknown.
#[derive(Debug)]
pub(super) struct Sent {
    at: Moment,
    ttl: Duration,
    how: Renew,
    number: u32,
    /// The doubts that remain if the store has not applied this request.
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

    /// Lets the entry count as ending `ttl` after `now`, unless it ends earlier. That is always
    /// safe, also if no request follows.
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
            // The lease ends after a loss, and the worst case applies already.
            Outcome::Answered(_) | Outcome::Unknown(_) => {}
        }
    }

    fn confirm(&mut self, sent: &Sent, now: Moment, resends: bool) {
        self.uncertainty.is_unknown = false;
        if sent.how == Renew::Exactly && !resends {
            // The only copy of the request has been applied by now.
            self.uncertainty.is_capped = sent.uncertainty_before.is_capped;
            self.latest_expiry = now.after(sent.ttl);
        }
        if !self.uncertainty.is_capped && !self.has_ended && !self.remaining(now).is_zero() {
            self.since = sent.at;
            self.ttl = nanos(sent.ttl);
            self.deadline = self.deadline.later(sent.at.after(validity(sent.ttl)));
        }
    }

    /// The lease has ended for its holder, so its deadline never rises again.
    pub(super) const fn end(&mut self) {
        self.has_ended = true;
    }

    /// Lowers the deadline to `deadline`, unless it is earlier already. That is always safe.
    pub(super) fn lower_deadline(&mut self, deadline: Deadline) {
        self.deadline = self.deadline.earlier(deadline);
    }

    /// The validity of the same entry after the end of this lease. Another guard may get it only
    /// if the lease has ended while it was [settled](Self::is_settled).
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

    /// The time since that request was sent.
    pub(super) fn age(&self, now: Moment) -> Duration {
        self.since.until(&now)
    }

    /// The time left of the entry, without the allowance for clock drift.
    pub(super) fn entry_time_left(&self, now: Moment) -> Duration {
        self.ttl().saturating_sub(self.age(now))
    }

    /// The end of the entry if all requests without an answer were applied when they were sent.
    pub(super) const fn latest_expiry(&self) -> Deadline {
        self.latest_expiry
    }

    /// Whether a request that shortens the entry may still arrive, so that a renewal is useless.
    pub(super) const fn is_capped(&self) -> bool {
        self.uncertainty.is_capped
    }

    /// Whether the last request has a definite answer, and none can shorten the entry any more.
    /// Only then may another guard get the entry.
    pub(super) const fn is_settled(&self) -> bool {
        !self.uncertainty.is_unknown && !self.uncertainty.is_capped
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "helpers of tests")]
mod tests;
