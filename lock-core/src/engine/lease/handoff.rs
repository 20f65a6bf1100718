//! Passing a lease to the next waiter of this process without a round trip: the store's entry
//! stays, and a new guard relies on it.
//!
//! Each guard has its own [`Lease`]. The new one has the key, owner and deadline of the old one,
//! and the next fencing token.
//!
//! 1. The releasing guard offers the lease to the next waiter. Its own lease ends in the same step,
//!    while its state is locked, so that two guards are never valid at once.
//! 2. Until the waiter runs, the entry is [`Offered`](EntryState::Offered): no guard relies on it,
//!    and it is not renewed.
//! 3. Exactly one of these ends the offer, because they use the same mutex: the waiter
//!    [accepts](Lease::accept) the lease; the waiter leaves or does not run in time, and the lease
//!    is [returned](Lease::return_unclaimed) and offered to the next one or released; or a
//!    [shutdown](Lease::shut_down) releases it.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use super::state::{EntryState, State, StateGuard};
use super::{HeadSlot, Lease, SIGNAL_LEAD, Schedule};
use crate::engine::queue::{AfterUnlock, CLAIM_TIMEOUT, HandoffRequirements, Holding};
use crate::policy::{GuardPolicy, ResolvedOptions, validity};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::telemetry;
use crate::types::error::LossReason;
use crate::types::fencing::{FencingRange, FencingToken};
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// The hand-offs of one grant so far.
#[derive(Debug, Clone, Copy)]
pub(super) struct HandoffChain {
    /// When the store granted the lock.
    since: Moment,
    handoffs: u16,
}

impl HandoffChain {
    pub(super) fn new(since: Moment) -> Self {
        Self { since, handoffs: 0 }
    }

    fn next(self) -> Self {
        Self {
            since: self.since,
            handoffs: self.handoffs.saturating_add(1),
        }
    }
}

impl Holding for Lease {
    fn deadline(&self) -> Deadline {
        self.state().deadline
    }

    fn describe(&self) -> Option<Holder> {
        let state = self.state();
        let now = Moment::now();
        let is_offered = state.entry == EntryState::Offered && !state.deadline.left(&now).is_zero();
        if state.remaining(&self.options, now).is_zero() && !is_offered {
            return None;
        }
        let holder = Holder::new()
            .with_label(self.owner.label().map(str::to_owned))
            .with_remaining(Some(state.entry_time_left(now)))
            .with_fencing(self.fencing.map(|range| range.last()));
        Some(holder)
    }

    fn returned(self: &Arc<Self>, slot: Option<HeadSlot>) {
        let Some(slot) = slot else {
            self.shut_down();
            return;
        };
        // The waiter's runtime works, while that of the previous holder may not.
        let here = self.context.schedule(&self.key).ok();
        self.return_unclaimed(slot, here.as_ref().unwrap_or(&self.schedule));
    }
}

impl Lease {
    /// Hands the lease off to the next waiter. Returns whether there was one that may get it, now
    /// or in an earlier call.
    ///
    /// The lease must be valid. No request may be in flight or of unknown outcome, and the entry
    /// must not last longer than the waiter's ttl.
    pub(super) fn try_hand_off(self: &Arc<Self>) -> bool {
        if self.next_fencing().is_none() || self.context.store.is_closed() {
            return false;
        }
        // Before any change, because it panics where tokio's clock is gone.
        let now = Moment::now();
        // A shutdown waits for a lease that changes hands.
        let _call = self.context.store.call();
        let after = {
            let mut state = self.state();
            if state.entry == EntryState::Offered {
                // The caller dropped the future of its release, and with it the guard. The waiter
                // may still accept the lease.
                return true;
            }
            self.check_deadline(&mut state, now);
            let may_last_longer = state.latest_expiry.left(&now) > self.options.ttl();
            if state.ended.is_some()
                || state.entry != EntryState::Open
                || state.is_updating
                || state.outcome_unknown
                || state.deadline_capped
                || may_last_longer
            {
                return false;
            }
            let Some(after) = self.offer(&mut state, now) else {
                return false;
            };
            self.end(&mut state, LossReason::Released);
            self.schedule_offer_check(&mut state, now);
            after
        };
        after.run();
        self.end_if_closed();
        true
    }

    /// Offers the lease to the next waiter, if there is one that may get it.
    ///
    /// The state stays locked meanwhile. A waiter that sees the offer at once cannot accept it
    /// before the caller has finished its changes.
    fn offer(self: &Arc<Self>, state: &mut State, now: Moment) -> Option<AfterUnlock<Self>> {
        let accepts = |requirements: &HandoffRequirements| {
            requirements.match_lease(&self.options, &self.owner)
                && self.allows_handoff_to(requirements, now)
        };
        let generation = state.queue_generation;
        let after = self
            .context
            .queues
            .offer(&self.key, generation, self, now, accepts)?;
        state.queue_generation = 0;
        state.entry = EntryState::Offered;
        Some(after)
    }

    /// Whether the limits of both the holder and the waiter allow another hand-off.
    pub(crate) fn allows_handoff_to(
        &self,
        requirements: &HandoffRequirements,
        now: Moment,
    ) -> bool {
        let elapsed = self.chain.since.until(&now);
        let handoffs = self.chain.handoffs;
        self.options.local_handoff().allows(handoffs, elapsed)
            && requirements.handoff.allows(handoffs, elapsed)
    }

    /// The fencing tokens for the next guard and those after it; `None` if they are used up.
    fn next_fencing(&self) -> Option<Option<FencingRange>> {
        let Some(range) = self.fencing else {
            return Some(None);
        };
        let next = FencingToken::new(range.first().get().checked_add(1)?);
        (next <= range.last()).then(|| Some(FencingRange::new(next, range.last())))
    }

    /// Schedules a check for an offer that is not accepted in time.
    fn schedule_offer_check(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment) {
        let after = CLAIM_TIMEOUT.min(state.deadline.left(&now));
        let old = state.schedule_slot;
        let slot = self.schedule.insert(self, old, now, after, Duration::ZERO);
        state.schedule_slot = Some(slot);
    }

    /// Takes back an offer that was not accepted in time.
    pub(super) fn withdraw_offer(self: &Arc<Self>, now: Moment) {
        if self.context.queues.withdraw_offer(&self.key, self) {
            return;
        }
        // A waiter is about to accept the lease. Until then a shutdown must find it in the
        // schedule.
        {
            let mut state = self.state();
            if state.entry == EntryState::Offered && !state.deadline.left(&now).is_zero() {
                self.schedule_offer_check(&mut state, now);
            }
        }
        self.end_if_closed();
    }

    /// Accepts the lease for a new guard with `options`, which starts `now`. Returns `None` if the
    /// lease is not on offer any more.
    ///
    /// The new lease is not scheduled yet. Until it is, the caller must count as a call in flight.
    pub(crate) fn accept(
        &self,
        schedule: &Arc<Schedule>,
        key: &LockKey,
        options: ResolvedOptions,
        now: Moment,
    ) -> Option<Arc<Self>> {
        let fencing = self.next_fencing()?;
        let state = {
            let mut old = self.state();
            if old.entry != EntryState::Offered || old.deadline.left(&now) <= SIGNAL_LEAD {
                return None;
            }
            old.entry = EntryState::Closed;
            if let Some(slot) = old.schedule_slot.take() {
                self.schedule.remove(slot);
            }
            let mut state = State::new(old.confirmed_at, old.ttl, now);
            (state.deadline, state.latest_expiry) = (old.deadline, old.latest_expiry);
            state
        };
        telemetry::handed_off(&self.key);
        Some(Arc::new(Self {
            context: Arc::clone(&self.context),
            schedule: Arc::clone(schedule),
            key: key.clone(),
            owner: self.owner.clone(),
            fencing,
            chain: self.chain.next(),
            options,
            changed: OnceLock::new(),
            state: Mutex::new(state),
        }))
    }

    /// Whether the new guard has the validity that a guard usually has. That is two thirds of the
    /// ttl, as between two renewals, and all of it if the lease is not renewed or not released.
    pub(crate) fn has_usual_validity(&self, now: &Moment) -> bool {
        let (options, ttl) = (&self.options, self.options.ttl());
        let is_renewed = options.renewal_interval(ttl).is_some();
        let full = validity(ttl);
        let usual = if is_renewed && options.guard() == GuardPolicy::Release {
            ttl.saturating_sub(divide(ttl, 3)).min(full)
        } else {
            full
        };
        self.validity_left(now) >= usual.max(options.min_validity())
    }

    /// The time left until the deadline. The holder's own limits may end the lease before.
    pub(crate) fn validity_left(&self, now: &Moment) -> Duration {
        self.deadline().left(now)
    }

    /// Offers a lease that was not accepted to another waiter, or releases it on the runtime of
    /// `schedule`.
    fn return_unclaimed(self: &Arc<Self>, slot: HeadSlot, schedule: &Arc<Schedule>) {
        let now = Moment::now();
        // A shutdown waits for a lease that is not scheduled.
        let _call = self.context.store.call();
        let after = {
            let mut state = self.state();
            if state.entry != EntryState::Offered {
                // Before `slot` is dropped.
                drop(state);
                return;
            }
            if let Some(slot) = state.schedule_slot.take() {
                self.schedule.remove(slot);
            }
            state.queue_generation = slot.into_generation();
            let is_valid = state.deadline.left(&now) > SIGNAL_LEAD;
            let after = if is_valid && !self.context.store.is_closed() {
                self.offer(&mut state, now)
            } else {
                None
            };
            if after.is_some() {
                self.schedule_offer_check(&mut state, now);
            }
            after
        };
        match after {
            Some(after) => {
                after.run();
                self.end_if_closed();
            }
            None => self.release_on(schedule, LossReason::Released),
        }
    }
}
