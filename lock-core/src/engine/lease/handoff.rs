//! The hand-off: passes a lease to the next waiter of this process, without a round trip. The entry
//! stays in the store, and a new guard relies on it.
//!
//! Each guard has its own [`Lease`]. After a hand-off, the new guard's lease has the same key,
//! owner and deadline as the previous guard's lease, and the next fencing token.
//!
//! 1. The releasing guard offers the lease to the next waiter. It holds the lease's mutex until
//!    it has invalidated itself, so that two guards are never valid at the same time.
//! 2. Until the waiter runs, the entry is [`Offered`](EntryState::Offered): no guard relies on it,
//!    and it is not renewed.
//! 3. Three events can end the offer. Each locks the lease's mutex, so only the first one takes
//!    effect:
//!    - The waiter [accepts](Lease::accept) the lease.
//!    - The waiter leaves, or does not run in time. The lease is then
//!      [offered again](Lease::offer_again) or released.
//!    - A [shutdown](Lease::shut_down) releases the lease.
//!
//! If no task is waiting when the guard is released, the lease may keep its entry briefly, in case
//! a waiter arrives: see `linger.rs`.

use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use super::state::{EntryState, HolderState, State, StateGuard, Transfer};
use super::{HeadPosition, Lease, SIGNAL_LEAD, Schedule};
use crate::engine::client::InFlightCall;
use crate::engine::queue::{AfterUnlock, HandoffRequirements, Holding, OFFER_TIMEOUT};
use crate::policy::{GuardPolicy, ResolvedOptions, validity};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::{divide, nanos};
use crate::telemetry;
use crate::types::error::{LockError, LossReason};
use crate::types::fencing::{FencingRange, FencingToken};
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// Counts the hand-offs since the store granted the lock. `LocalHandoff` limits both their number
/// and the time for which they may continue.
#[derive(Debug, Clone, Copy)]
pub(super) struct HandoffChain {
    /// When the store granted the lock. A hand-off does not reset this time.
    since: Moment,
    handoffs: u16,
    /// How long the entry may stay in the store after a release, so that a later caller in this
    /// process can get the lock by hand-off. The value is the shortest time that the options of any
    /// holder since the grant allow. It is stored in microseconds, to keep a lease small.
    linger: u32,
    /// Whether the grant created the entry of an exclusive lock. It is false for a reader, a
    /// semaphore, and an entry that was taken over with a ticket: see `pin.rs`.
    pub(super) is_new_exclusive: bool,
    /// The holder's limit. After a hand-over, only the store can tell it.
    pub(super) at_most: Option<NonZeroU32>,
}

impl HandoffChain {
    pub(super) fn new(
        since: Moment,
        linger: Duration,
        is_new_exclusive: bool,
        at_most: Option<NonZeroU32>,
    ) -> Self {
        Self {
            since,
            handoffs: 0,
            linger: micros(linger),
            is_new_exclusive,
            at_most,
        }
    }

    fn next(self, linger: Duration) -> Self {
        Self {
            handoffs: self.handoffs.saturating_add(1),
            linger: self.linger.min(micros(linger)),
            ..self
        }
    }

    /// Returns how long to postpone the release at the store, if the holder releases its guard at
    /// `now`. During this time, another task of this process can get the lock by hand-off. Returns
    /// `None` if the entry must be released immediately.
    pub(super) fn linger(&self, options: &ResolvedOptions, now: Moment) -> Option<Duration> {
        if self.linger == 0 {
            return None;
        }
        let limits = options.local_handoff();
        let elapsed = self.since.until(&now);
        let left = limits.max_time().saturating_sub(elapsed);
        let linger = Duration::from_micros(self.linger.into()).min(left);
        limits.allows(self.handoffs, elapsed).then_some(linger)
    }
}

/// Converts `time` to microseconds, rounding up and saturating.
fn micros(time: Duration) -> u32 {
    u32::try_from(nanos(time).div_ceil(1000)).unwrap_or(u32::MAX)
}

impl Holding for Lease {
    fn deadline(&self) -> Deadline {
        self.state().validity.deadline()
    }

    fn describe(&self) -> Option<Holder> {
        let state = self.state();
        let now = Moment::now();
        let is_offered =
            state.entry == EntryState::Offered && !state.validity.remaining(now).is_zero();
        if state.remaining(&self.options, now).is_zero() && !is_offered {
            return None;
        }
        let holder = Holder::new()
            .with_label(self.owner.label().map(str::to_owned))
            .with_remaining(Some(state.validity.entry_time_left(now)))
            .with_fencing(self.fencing.map(|range| range.last()));
        Some(holder)
    }

    fn returned(self: &Arc<Self>, position: Option<HeadPosition>) {
        let Some(position) = position else {
            self.shut_down();
            return;
        };
        let call = self.context.store.call();
        self.reschedule(&call, || self.offer_again(position));
    }

    fn waiter_arrived(self: &Arc<Self>) {
        self.end_linger();
    }
}

impl Lease {
    /// Tries to hand the lease off to the next waiter. Returns `true` if the lease is offered to a
    /// waiter, or is kept briefly in case a waiter arrives. This includes a lease that an earlier
    /// call has already offered or kept. If the result is `false`, the caller must release the
    /// lease.
    ///
    /// A hand-off requires all of the following:
    ///
    /// - The lease is valid.
    /// - No request of the lease is in flight or has an unknown outcome. Such a request could
    ///   change the entry's expiry without the next holder knowing.
    /// - The entry's remaining time does not exceed the ttl that the waiter asked for.
    pub(super) fn try_hand_off(self: &Arc<Self>) -> bool {
        if !self.has_spare_token() || self.context.store.is_closed() {
            return false;
        }
        let now = Moment::now();
        self.reschedule(&self.context.store.call(), || self.hand_off(now))
    }

    /// Disables the hand-off for this lease, because a database transaction may verify that the
    /// lock is held, and rely on that result until it ends. The store can block the next holder
    /// until the transaction ends, but a hand-off would bypass the store.
    pub(crate) fn forbid_handoff(&self) {
        let mut state = self.state();
        state.transfer = state.transfer.max(Transfer::TicketOnly);
    }

    /// Offers the lease to the next waiter, and invalidates the current guard in the same atomic
    /// step.
    fn hand_off(self: &Arc<Self>, now: Moment) -> bool {
        let after = {
            let mut state = self.state();
            if matches!(state.entry, EntryState::Offered | EntryState::Lingering) {
                // The lease is already available for a hand-off. This happens if a call of
                // `release` was cancelled, and the guard is now being dropped. Return `true`, or
                // the caller would release the entry while a waiter can still accept the lease.
                return true;
            }
            self.check_deadline(&mut state, now);
            let may_last_longer = state.validity.latest_expiry().left(&now) > self.options.ttl();
            if state.ended.is_some()
                || state.entry != EntryState::Open
                || state.is_updating
                || state.transfer != Transfer::Allowed
                || !state.validity.is_settled()
                || may_last_longer
            {
                return false;
            }
            let Some(after) = self.offer(&mut state, now) else {
                return self.try_linger(state, now);
            };
            self.end(&mut state, LossReason::Released);
            self.schedule_offer_check(&mut state, now);
            after
        };
        after.run();
        true
    }

    /// Offers the lease to the next waiter, if that waiter's options match the lease and the
    /// hand-off limits allow it.
    ///
    /// The caller must hold the lease's mutex. A waiter needs the same mutex to accept the offer,
    /// so the waiter cannot get its guard before the caller has invalidated the previous guard.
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

    /// Whether the `LocalHandoff` limits of both the holder and the waiter allow another hand-off.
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

    /// The store grants a range of fencing tokens, and each hand-off uses one of them. A store
    /// without fencing tokens has no such limit.
    fn has_spare_token(&self) -> bool {
        self.fencing
            .is_none_or(|range| without_first(range).is_some())
    }

    /// Sets a timer that cancels the hand-off if the next waiter does not accept this lease in
    /// time.
    fn schedule_offer_check(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment) {
        let after = OFFER_TIMEOUT.min(state.validity.remaining(now));
        let old = state.schedule_slot;
        let slot = self.schedule.insert(self, old, now, after, Duration::ZERO);
        state.schedule_slot = Some(slot);
    }

    /// Cancels the hand-off of this lease, because the next waiter did not accept the lease in
    /// time.
    pub(super) fn withdraw_offer(self: &Arc<Self>, now: Moment) {
        if self.context.queues.withdraw_offer(&self.key, self) {
            return;
        }
        // It is too late to withdraw the hand-off, because a waiter has already taken the lease out
        // of the wait queue. That waiter must still call `accept`. If it has not done so yet, set a
        // timer that runs this method again. The timer also lets a shutdown find the lease and
        // release it.
        let mut state = self.state();
        if state.entry == EntryState::Offered && !state.validity.remaining(now).is_zero() {
            self.schedule_offer_check(&mut state, now);
        }
    }

    /// Accepts a hand-off, and returns a new lease with the waiter's `options`, held since `now`.
    /// Returns `None` if this lease is no longer offered, or has reached its deadline.
    ///
    /// `linger` is how long the new lease may be kept after its guard is released, so that another
    /// task of this process can get it by hand-off.
    ///
    /// The new lease is not renewed yet. The caller must start its renewals by passing the returned
    /// `InFlightCall` to [`activate`](Self::activate).
    pub(crate) fn accept(
        &self,
        schedule: &Arc<Schedule>,
        key: &LockKey,
        options: ResolvedOptions,
        linger: Duration,
        now: Moment,
    ) -> Option<(InFlightCall, Arc<Self>)> {
        let fencing = match self.fencing {
            Some(range) => Some(without_first(range)?),
            None => None,
        };
        let (call, state) = InFlightCall::unschedule(Arc::clone(self.store()), || {
            let mut old = self.state();
            if old.entry != EntryState::Offered || old.validity.remaining(now) <= SIGNAL_LEAD {
                return None;
            }
            old.entry = EntryState::Closed;
            if let Some(slot) = old.schedule_slot.take() {
                self.schedule.remove(slot);
            }
            Some(State::new(old.validity.handed_off(), now))
        });
        let state = state?;
        telemetry::handed_off(&self.key, self.options.metric_label());
        let lease = Arc::new(Self {
            context: Arc::clone(&self.context),
            schedule: Arc::clone(schedule),
            key: key.clone(),
            owner: self.owner.clone(),
            fencing,
            chain: self.chain.next(linger),
            options,
            changed: OnceLock::new(),
            state: Mutex::new(state),
        });
        Some((call, lease))
    }

    /// Whether a lease received in a hand-off has enough time left for its new holder. If not, the
    /// lease must be renewed first.
    ///
    /// Normally, the lease needs two thirds of its ttl left, which is what any guard has just
    /// before an automatic renewal. If the new holder has disabled renewals, or will let the entry
    /// expire instead of releasing it, the lease needs as much time left as a new grant has.
    pub(crate) fn has_usual_validity(&self, now: &Moment) -> bool {
        let options = &self.options;
        let ttl = self.options.ttl();
        let is_renewed = options.renewal_interval(ttl).is_some();
        let full = validity(ttl);
        let usual = if is_renewed && options.guard() == GuardPolicy::Release {
            ttl.saturating_sub(divide(ttl, 3)).min(full)
        } else {
            full
        };
        self.validity_left(now) >= usual.max(options.min_validity())
    }

    /// Renews a lease that was handed off with too little time left for its new holder. If this
    /// method fails, or its future is dropped, the caller must release the lease.
    ///
    /// Automatic renewals are suspended until this method has finished. If they continued, a future
    /// that is never polled again would keep the lock forever, without ever returning a guard.
    pub(crate) async fn renew_after_handoff(self: &Arc<Self>) -> Result<(), LockError> {
        self.state().holder = HolderState::Awaited;
        self.renew_fully().await?;
        let mut state = self.state();
        state.holder = HolderState::OwedNotice;
        self.schedule_renewal(&mut state, Moment::now());
        Ok(())
    }

    /// The time left until the deadline. This ignores the limit of `RenewalPolicy::hold_at_most`,
    /// which may end the lease earlier.
    pub(crate) fn validity_left(&self, now: &Moment) -> Duration {
        self.deadline().left(now)
    }

    /// Offers the lease to another waiter after the previous waiter did not accept the hand-off. If
    /// no waiter can take the lease, releases it.
    fn offer_again(self: &Arc<Self>, position: HeadPosition) {
        let mut state = self.state();
        if state.entry != EntryState::Offered {
            // Unlock the state before `position` is dropped, because that drop wakes the next
            // waiter.
            drop(state);
            return;
        }
        state.queue_generation = position.into_generation();
        self.offer_or_release(state);
    }

    /// Offers the lease to the next waiter after its guard has ended. Releases the lease if no
    /// waiter can take it.
    ///
    /// The caller must hold an `InFlightCall`, which makes a shutdown wait. A shutdown could
    /// otherwise miss the lease: it looks for leases in the timer queue, and this method removes
    /// the lease from that queue.
    pub(super) fn offer_or_release(self: &Arc<Self>, mut state: StateGuard<'_>) {
        let now = Moment::now();
        if let Some(slot) = state.schedule_slot.take() {
            self.schedule.remove(slot);
        }
        if state.validity.remaining(now) > SIGNAL_LEAD
            && !self.context.store.is_closed()
            && let Some(after) = self.offer(&mut state, now)
        {
            self.schedule_offer_check(&mut state, now);
            drop(state);
            return after.run();
        }
        drop(state);
        // Send the release from the current runtime if there is one. That runtime is known to be
        // running, while the previous holder's runtime may be blocked or shut down.
        let here = self.context.schedule(&self.key).ok();
        let schedule = here.as_ref().unwrap_or(&self.schedule);
        self.release_on(schedule, LossReason::Released);
    }
}

/// The tokens of `range` that are left for the next holder, or `None` if there are none.
fn without_first(range: FencingRange) -> Option<FencingRange> {
    let next = FencingToken::new(range.first().get().checked_add(1)?);
    (next <= range.last()).then(|| FencingRange::new(next, range.last()))
}
