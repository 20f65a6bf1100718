//! The automatic renewal of one lease: when it is due, and what happens after the response.
//! `renewer.rs` sends the requests.
//!
//! ```text
//!            plan_renewal             start_renewal               finish_renewal
//! Scheduled ─────────────▶ Queued ─────────────────▶ in flight ──────────────────▶ Scheduled
//!     │                    ▲    ▲                                       │
//!     └─────▶ Blocked ─────┘    └──────────── failed slowly ────────────┘
//!          behind an update
//! ```
//!
//! A queued lease may wait for seconds. Meanwhile it can be released, or its holder can stop making
//! progress. So `start_renewal` checks again whether to send the renewal, and only then are its
//! timestamp and ttl determined.
//!
//! In all these states, the lease stays in its schedule, and is due no later than its deadline. So
//! whatever happens to the request, the loss is signalled in time, and a shutdown finds the lease.

use std::sync::Arc;
use std::time::Duration;

use super::state::{EntryState, NextRenewal, Route, StateGuard};
use super::validity::Sent;
use super::{Lease, QueueHead, RETRY_PAUSE, SIGNAL_LEAD};
use crate::backend::{Ownership, Renew};
use crate::engine::client::{InFlightCall, Outcome};
use crate::engine::schedule::ScheduleSlot;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::telemetry;

/// The renewal interval is divided into this many parts. A lease waits for a random number of these
/// parts between two renewals, so that leases that were renewed together drift apart.
const PARTS: u32 = 1024;

/// Jitter: a renewal comes after 95 to 100 % of the interval.
const MIN_PARTS: u32 = 973;

/// How to renew a lease that is due.
pub(super) struct RenewalPlan {
    /// The timeout of the request.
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

    /// Schedules the next renewal after the entry's expiry has changed.
    ///
    /// The interval counts from when the request was sent, as the deadline does. If it counted from
    /// a slow response, the renewal could come too late.
    pub(super) fn schedule_renewal(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment) {
        self.schedule_renewal_after(state, now, Duration::ZERO);
    }

    fn schedule_renewal_after(
        self: &Arc<Self>,
        state: &mut StateGuard<'_>,
        now: Moment,
        gap: Duration,
    ) {
        let ttl = state.validity.ttl();
        let age = state.validity.age(now);
        let (due, slack) = self.renewal_delay(ttl, MIN_PARTS, age);
        state.clear_renewal();
        self.schedule_at(state, now, due.max(gap), slack);
    }

    /// Returns the time until the next renewal, and its slack: how much earlier the renewal may be
    /// sent to join a batch.
    ///
    /// The last confirmed request was sent `age` ago. The jittered interval is at least `min_parts
    /// / PARTS` of the full one.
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
        let old = state.schedule_slot;
        let after = after.min(deadline);
        let slot = self.schedule.insert(self, old, now, after, slack);
        state.schedule_slot = Some(slot);
    }

    /// Handles a lease that has become due. The schedule has already removed it from `slot`, and
    /// `now` may be slightly in the past.
    ///
    /// If this returns `Some`, the lease is queued, and the caller must pass it to a renewer.
    pub(super) fn plan_renewal(
        self: &Arc<Self>,
        slot: ScheduleSlot,
        now: Moment,
    ) -> Option<RenewalPlan> {
        let mut state = self.state();
        // If the lease no longer has this slot, it was rescheduled or has ended in the meantime.
        state.schedule_slot.take_if(|current| *current == slot)?;
        if state.entry == EntryState::Offered {
            drop(state);
            self.withdraw_offer(now);
            return None;
        }
        if state.entry == EntryState::Lingering {
            drop(state);
            self.end_linger();
            return None;
        }
        self.check_deadline(&mut state, now);
        if state.is_updating {
            state.renewal = NextRenewal::Blocked;
        } else if state.renewal == NextRenewal::Queued {
            // The previous renewal is still queued after a whole interval. Do not queue a second
            // one.
        } else if self.may_renew(&state, now) {
            return Some(self.queue_renewal(&mut state, now));
        } else {
            state.clear_renewal();
        }
        self.schedule_at(&mut state, now, Duration::MAX, Duration::ZERO);
        None
    }

    fn queue_renewal(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment) -> RenewalPlan {
        state.renewal = NextRenewal::Queued;
        // Schedule the following renewal now, assuming that this one succeeds. That saves a second
        // update of the schedule after the response.
        let (due, slack) = self.renewal_delay(self.options.ttl(), MIN_PARTS, Duration::ZERO);
        self.schedule_at(state, now, due, slack);
        RenewalPlan {
            timeout: self.current_renewal_timeout(state),
            alone: state.route == Route::Alone,
        }
    }

    /// The timeout of the next renewal. It is shorter if the entry was shortened.
    pub(super) fn current_renewal_timeout(&self, state: &StateGuard<'_>) -> Duration {
        let ttl = state.validity.ttl().min(self.options.ttl());
        self.options.renewal_timeout(ttl)
    }

    /// Whether a renewal is allowed and can extend the deadline. If the holder has reported no
    /// progress for too long, its next checkpoint restarts the renewals.
    fn may_renew(&self, state: &StateGuard<'_>, now: Moment) -> bool {
        state.ended.is_none()
            && !state.awaits_holder
            && self.options.renewal_interval(self.options.ttl()).is_some()
            && !state.validity.is_capped()
            && !state.is_stuck(&self.options, now)
    }

    /// Records that the renewal of a queued lease is sent `now`, and returns its route and its
    /// timeout. Returns `None` if nothing must be sent, because the lease has changed meanwhile.
    ///
    /// If this returns `Some`, the caller must call [`finish_renewal`](Self::finish_renewal) or
    /// [`abandon_renewal`](Self::abandon_renewal).
    pub(super) fn start_renewal(&self, now: Moment) -> Option<(Sent, Route, Duration)> {
        let mut state = self.state();
        state.clear_renewal();
        self.check_deadline(&mut state, now);
        if !self.may_renew(&state, now) {
            return None;
        }
        state.is_updating = true;
        // If the holder has extended the entry beyond the ttl, ask for that longer time, so that
        // the lease does not forget the extension.
        let ttl = self.options.ttl().max(state.validity.entry_time_left(now));
        let sent = state.validity.sending(now, ttl, Renew::AtLeast);
        Some((sent, state.route, self.current_renewal_timeout(&state)))
    }

    /// Applies the outcome of a renewal, and sets the `route` of the next one. `now` may be
    /// slightly in the past.
    ///
    /// Returns `true` if the renewal failed so slowly that its retry is already due. The lease is
    /// then queued again, and the caller must include it in its next call.
    pub(super) fn finish_renewal(
        self: &Arc<Self>,
        sent: Sent,
        outcome: &Outcome<Ownership>,
        route: Route,
        now: Moment,
    ) -> bool {
        let took = sent.at().until(&now);
        let mut state = self.apply(sent, outcome, now);
        state.is_updating = false;
        state.route = route;
        state.clear_renewal();
        if matches!(outcome, Outcome::Answered(_)) {
            // Usually `plan_renewal` has already scheduled the next renewal. But if the old
            // deadline came before that renewal, `plan_renewal` scheduled only a check at the
            // deadline. The slot of such a check can be recognized because it has no slack.
            if state.schedule_slot.is_some_and(|slot| slot.is_exact()) {
                // Leave a gap before the next renewal. If each response takes a whole interval,
                // back-to-back renewals would otherwise starve the updates.
                let gap = self.min_retry_pause(&state);
                self.schedule_renewal_after(&mut state, now, gap);
            }
            return false;
        }
        let pause = self.retry_pause(&state, now).saturating_sub(took);
        if pause.is_zero() {
            state.renewal = NextRenewal::Queued;
        } else {
            self.schedule_retry(&mut state, now, pause);
        }
        pause.is_zero()
    }

    /// Schedules a retry for a renewal that was in flight when its renewer was dropped. That
    /// happens if the backend panics, the runtime shuts down, or the locks are shut down.
    pub(super) fn abandon_renewal(self: &Arc<Self>) {
        telemetry::renewed(&self.key, "unknown");
        let mut state = self.state();
        state.is_updating = false;
        state.route = Route::Alone;
        drop(state);
        self.unqueue();
    }

    /// Schedules a retry for a queued lease whose renewer was dropped.
    pub(super) fn unqueue(self: &Arc<Self>) {
        let mut state = self.state();
        let now = Moment::now();
        state.clear_renewal();
        let pause = self.retry_pause(&state, now);
        self.schedule_retry(&mut state, now, pause);
    }

    /// The time from sending a failed renewal to sending its retry: an eighth of the remaining
    /// time, and at most a quarter of the renewal interval. So several retries fit before the
    /// deadline.
    fn retry_pause(&self, state: &StateGuard<'_>, now: Moment) -> Duration {
        let ttl = self.options.ttl();
        let interval = self.options.renewal_interval(ttl).unwrap_or(Duration::MAX);
        let remaining = state.remaining(&self.options, now);
        let pause = divide(remaining, 8).min(divide(interval, 4));
        pause.max(self.min_retry_pause(state))
    }

    /// The minimum delay before a retry: 1 % of the entry's ttl, so that a shortened entry is
    /// retried sooner.
    fn min_retry_pause(&self, state: &StateGuard<'_>) -> Duration {
        RETRY_PAUSE.max(divide(state.validity.ttl().min(self.options.ttl()), 100))
    }

    fn schedule_retry(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment, pause: Duration) {
        // The slack lets renewals that failed in one batch be retried in one batch.
        let slack = divide(pause, 4).min(pause.saturating_sub(self.min_retry_pause(state)));
        self.schedule_at(state, now, pause, slack);
    }
}
