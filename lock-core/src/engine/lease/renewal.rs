//! The automatic renewal of one lease: when it is due, and how the store's answer changes the
//! lease. `renewal_batch.rs` sends the requests.

use std::sync::Arc;
use std::time::Duration;

use super::state::{EntryState, StateGuard};
use super::validity::Sent;
use super::{Lease, QueueHead, RETRY_PAUSE, SIGNAL_LEAD};
use crate::backend::{Ownership, Renew};
use crate::engine::client::{InFlightCall, Outcome};
use crate::engine::schedule::ScheduleSlot;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::telemetry;

/// The renewal interval is divided into this many parts. A lease waits for a random number of
/// them between two renewals, so that leases that were renewed together drift apart.
const PARTS: u32 = 1024;

/// The smallest of these random numbers, which is 95 % of the interval.
const MIN_PARTS: u32 = 973;

/// How to renew a lease that is due.
pub(super) struct RenewalPlan {
    pub(super) ttl: Duration,
    /// The time limit for the answer.
    pub(super) timeout: Duration,
    /// Whether the renewal must be sent alone, outside of any batch.
    pub(super) alone: bool,
}

impl Lease {
    /// Schedules the first renewal of a new lease, and gives the lease the head position of its
    /// wait queue. `call` is the attempt or the hand-off that produced the lease.
    pub(crate) fn activate(
        self: &Arc<Self>,
        call: &InFlightCall,
        head: Option<QueueHead>,
        now: Moment,
    ) {
        self.store().losses.granted();
        let generation = head.map_or(0, |head| head.attach_lease(self));
        self.reschedule(call, || {
            let mut state = self.state();
            state.queue_generation = generation;
            let age = state.validity.age(now);
            // The first renewal comes after 50 to 100 % of the interval, so that locks that were
            // acquired together are not renewed together.
            let (due, slack) = self.renewal_delay(state.validity.ttl(), PARTS / 2, age);
            self.schedule_at(&mut state, now, due, slack);
        });
    }

    /// Schedules the next renewal after the store has confirmed the entry.
    pub(super) fn schedule_renewal(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment) {
        self.schedule_next(state, state.validity.ttl(), now);
    }

    /// Schedules the next renewal of an entry that lasts `ttl` from about now on.
    fn schedule_next(self: &Arc<Self>, state: &mut StateGuard<'_>, ttl: Duration, now: Moment) {
        let (due, slack) = self.renewal_delay(ttl, MIN_PARTS, Duration::ZERO);
        self.schedule_at(state, now, due, slack);
    }

    /// Returns the time until the next renewal, and its slack: how much earlier the renewal may be
    /// sent to join a batch. The entry was confirmed `age` ago. At least `min_parts` of the
    /// interval's [`PARTS`] pass between two renewals.
    fn renewal_delay(&self, ttl: Duration, min_parts: u32, age: Duration) -> (Duration, Duration) {
        let Some(interval) = self.options.renewal_interval(ttl.min(self.options.ttl())) else {
            return (Duration::MAX, Duration::ZERO);
        };
        let parts = fastrand::u32(min_parts..=PARTS);
        let due = divide(interval, PARTS).saturating_mul(parts);
        // A slack of a sixteenth of the interval is enough for renewals to find a batch.
        (due.saturating_sub(age), divide(interval, 16))
    }

    /// Schedules the lease to be checked in `after`, or at its deadline if that is earlier.
    pub(super) fn schedule_at(
        self: &Arc<Self>,
        state: &mut StateGuard<'_>,
        now: Moment,
        after: Duration,
        slack: Duration,
    ) {
        if state.ended.is_some() {
            return;
        }
        let deadline = state
            .remaining(&self.options, now)
            .saturating_sub(SIGNAL_LEAD);
        let slack = if after < deadline {
            slack
        } else {
            Duration::ZERO
        };
        let (old, after) = (state.schedule_slot, after.min(deadline));
        let slot = self.schedule.insert(self, old, now, after, slack);
        state.schedule_slot = Some(slot);
    }

    /// Schedules the next renewal of a lease that is due, and returns how to renew it now. `slot`
    /// is the place that the lease had in its schedule. `now` may be slightly in the past.
    ///
    /// After `Some`, no other renewal or update can start until [`Lease::finish_renewal`] is
    /// called, or [`Lease::start_renewal`] returns `None`.
    pub(super) fn plan_renewal(
        self: &Arc<Self>,
        slot: ScheduleSlot,
        now: Moment,
    ) -> Option<RenewalPlan> {
        let options = &self.options;
        let mut state = self.state();
        // A lease that has left this place in the schedule was rescheduled or has ended.
        state.schedule_slot.take_if(|current| *current == slot)?;
        if state.entry == EntryState::Offered {
            drop(state);
            self.withdraw_offer(now);
            return None;
        }
        self.check_deadline(&mut state, now);
        if state.ended.is_some() {
            return None;
        }
        let ttl = state.validity.ttl().min(options.ttl());
        let interval = options.renewal_interval(ttl);
        let Some(interval) = interval.filter(|_| state.is_updating || !state.validity.is_capped())
        else {
            self.schedule_at(&mut state, now, Duration::MAX, Duration::ZERO);
            return None;
        };
        if state.is_stuck(options, now) || std::mem::replace(&mut state.is_updating, true) {
            self.schedule_at(&mut state, now, divide(interval, 4), Duration::ZERO);
            return None;
        }
        // If the current deadline comes before the next renewal, this schedules a check at the
        // deadline instead.
        self.schedule_next(&mut state, options.ttl(), now);
        // Limit the wait for the answer, so that there is time for a second renewal before the
        // deadline.
        let spare = divide(ttl.saturating_sub(interval), 2);
        Some(RenewalPlan {
            ttl: options.ttl().max(state.validity.entry_time_left(now)),
            timeout: self
                .renewal_timeout(state.remaining(options, now))
                .min(spare),
            alone: std::mem::take(&mut state.renew_alone),
        })
    }

    /// An extended timeout leaves a third of the `remaining` time: the request may be lost in an
    /// outage that ends before the deadline.
    pub(super) fn renewal_timeout(&self, remaining: Duration) -> Duration {
        let affordable = remaining.saturating_sub(divide(remaining, 3));
        self.adaptive_timeout()
            .min(affordable.max(self.options.op_timeout()))
    }

    // The automatic renewal that `plan_renewal` began

    /// Records that a renewal for `ttl` is sent at `sent`. Returns `None` if the lease has ended,
    /// so that nothing must be sent.
    pub(super) fn start_renewal(&self, sent: Moment, ttl: Duration) -> Option<Sent> {
        let mut state = self.state();
        self.check_deadline(&mut state, sent);
        if state.ended.is_some() {
            state.finish_update();
            return None;
        }
        Some(state.validity.sending(sent, ttl, Renew::AtLeast))
    }

    /// Applies the answer to a renewal for `ttl` that was sent at `sent`. `now` may be slightly in
    /// the past.
    pub(super) fn finish_renewal(
        self: &Arc<Self>,
        sent: Sent,
        outcome: &Outcome<Ownership>,
        now: Moment,
    ) {
        let ttl = sent.ttl();
        let mut state = self.apply(sent, outcome, now);
        state.finish_update();
        if !matches!(outcome, Outcome::Answered(_)) {
            self.schedule_retry(&mut state, now);
        } else if state.schedule_slot.is_some_and(|slot| slot.is_exact()) {
            // Usually `plan_renewal` has scheduled the next renewal already. If the old deadline
            // came before that, it has scheduled a check at exactly that deadline instead.
            self.schedule_next(&mut state, ttl, now);
        }
    }

    /// Schedules a retry of a renewal that was dropped without an answer, because the backend
    /// panicked or the runtime has ended.
    pub(super) fn abandon_renewal(self: &Arc<Self>) {
        telemetry::renewed(&self.key, "unknown");
        let now = Moment::now();
        let mut state = self.state();
        state.finish_update();
        state.renew_alone = true;
        self.schedule_retry(&mut state, now);
    }

    /// Schedules a retry after a failed renewal. The pause is short enough for several retries
    /// before the deadline.
    fn schedule_retry(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment) {
        let ttl = self.options.ttl();
        let interval = self.options.renewal_interval(ttl).unwrap_or(Duration::MAX);
        let min_pause = RETRY_PAUSE.max(divide(ttl, 100));
        let remaining = state.remaining(&self.options, now);
        let pause = divide(remaining, 8).min(divide(interval, 4)).max(min_pause);
        // The slack lets renewals that failed in one batch be retried in one batch.
        let slack = divide(pause, 4).min(pause.saturating_sub(min_pause));
        self.schedule_at(state, now, pause, slack);
    }
}
