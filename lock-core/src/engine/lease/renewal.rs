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
//! A renewal that is due may wait for seconds before it is sent. Meanwhile the lease can be
//! released, or its holder can stop making progress. So `start_renewal` checks again, just before
//! sending, whether the renewal is still needed. The renewal's send time and ttl are also
//! determined at that point.
//!
//! Whether its renewal is scheduled, waiting or in flight, a lease always has a timer that fires no
//! later than its deadline. So whatever happens to the request, the holder is notified of a loss in
//! time. A shutdown also uses these timers to find the leases that it must release.

use std::sync::Arc;
use std::time::Duration;

use super::state::{Check, EntryState, HolderState, NextRenewal, Route, StateGuard};
use super::validity::Sent;
use super::{Lease, QueueHead, RETRY_PAUSE, SIGNAL_LEAD};
use crate::backend::kit::RecoveryPause;
use crate::backend::{Ownership, Renew};
use crate::engine::client::{InFlightCall, Outcome};
use crate::engine::schedule::ScheduleSlot;
use crate::policy::MIN_TTL;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::telemetry;

/// The denominator of the renewal jitter. The delay between two renewals is `n / PARTS` of the
/// renewal interval, for a random `n`, so that leases that were renewed together drift apart.
const PARTS: u32 = 1024;

/// The lower bound of the renewal jitter, in 1024ths of the renewal interval. The delay between two
/// renewals is at least 95 % of that interval.
const MIN_PARTS: u32 = 973;

/// How to send a renewal that is due: its timeout, and whether it may join a batch.
pub(super) struct RenewalPlan {
    /// The timeout of the request.
    pub(super) timeout: Duration,
    /// Whether the renewal must be sent alone, outside of any batch.
    pub(super) alone: bool,
}

/// What an automatic renewal asks of the store.
enum Renewal {
    /// The entry must last for this time.
    Extend(Duration),
    /// The entry must still exist, and keeps its expiry.
    Check,
}

impl Lease {
    /// Schedules the first renewal of a new lease.
    ///
    /// If the acquiring task is the queue head, the lease takes its place at the front of the wait
    /// queue. The other waiters of this process then send no attempts while the lock is held. The
    /// `call` argument keeps a shutdown from finishing before this method returns.
    pub(crate) fn activate(
        self: &Arc<Self>,
        call: &InFlightCall,
        head: Option<QueueHead>,
        now: Moment,
    ) {
        self.store().losses.granted(self.options.metric_label());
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
    /// Like the deadline, the renewal interval counts from when the last request was sent. If the
    /// interval counted from the response, a slow response could delay the next renewal until after
    /// the deadline.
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
        let since_check = state.validity.confirmed().until(&now);
        let age = state.validity.age(now).min(since_check);
        let (due, slack) = self.renewal_delay(ttl, MIN_PARTS, age);
        state.clear_renewal();
        let after = match state.check {
            Check::Due => Duration::ZERO,
            _ => due.max(gap),
        };
        self.schedule_at(state, now, after, slack);
    }

    /// Returns the time until the next renewal, and its slack: how much earlier the renewal may be
    /// sent to join a batch.
    ///
    /// The delay is `interval * jitter - age`:
    ///
    /// - `interval` is the renewal interval.
    /// - `jitter` is a random factor between `min_parts / PARTS` and 1.
    /// - `age` is the time since the client sent the last request that set or checked the expiry.
    fn renewal_delay(&self, ttl: Duration, min_parts: u32, age: Duration) -> (Duration, Duration) {
        let Some(interval) = self.renewal_interval(ttl.min(self.options.ttl())) else {
            return (Duration::MAX, Duration::ZERO);
        };
        let parts = fastrand::u32(min_parts..=PARTS);
        let due = divide(interval, PARTS).saturating_mul(parts);
        // Allow the renewal to be sent up to a sixteenth of the interval early. That is enough for
        // it to share a batch with the renewals of other leases.
        (due.saturating_sub(age), divide(interval, 16))
    }

    /// The time between two renewals of an entry that lasts `ttl`; `None` without renewal.
    ///
    /// A store that has lost the entry protects the lock for only one recovery pause. So a longer
    /// ttl does not make the requests rarer. Those that the policy does not ask for are checks.
    fn renewal_interval(&self, ttl: Duration) -> Option<Duration> {
        let interval = self.options.renewal_interval(ttl)?;
        let within_pause = self.options.renewal_interval(self.protection())?;
        Some(interval.min(within_pause.max(divide(self.protection(), 3))))
    }

    /// How long the store protects a lost entry. A very short pause counts as a longer one, so that
    /// it causes no flood of renewals.
    fn protection(&self) -> Duration {
        let pause = self.store().capabilities.recovery_pause;
        pause.map_or(Duration::MAX, |pause| pause.max(RecoveryPause::REPORT_WAIT))
    }

    /// Sets the lease's timer to fire when the delay `after` has passed, or at the lease's deadline
    /// if that is earlier.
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

    /// Handles a lease whose timer has fired, and returns `Some` if the lease must be renewed now.
    /// `slot` identifies that timer, which has already been removed from the timer queue. `now` may
    /// be slightly in the past.
    ///
    /// `Some` means that a renewal is due. The lease is then marked as queued for renewal, and the
    /// caller must pass it to a `Renewer`, which sends the request.
    pub(super) fn plan_renewal(
        self: &Arc<Self>,
        slot: ScheduleSlot,
        now: Moment,
    ) -> Option<RenewalPlan> {
        let mut state = self.state();
        // Ignore a stale timer: since the timer fired, the lease may have got a new timer or ended.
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
        self.schedule_notice(&mut state);
        if state.is_updating {
            state.renewal = NextRenewal::Blocked;
        } else if state.renewal == NextRenewal::Queued {
            // The previous renewal has not been sent yet, although a whole renewal interval has
            // passed. Do not queue a second renewal.
        } else if self.next_renewal(&state, now).is_some() {
            return Some(self.queue_renewal(&mut state, now));
        } else {
            state.clear_renewal();
        }
        self.schedule_at(&mut state, now, Duration::MAX, Duration::ZERO);
        None
    }

    fn queue_renewal(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment) -> RenewalPlan {
        state.renewal = NextRenewal::Queued;
        // Set the timer for the following renewal now, assuming that the current renewal succeeds.
        // The timer then does not have to be set again when the response arrives.
        let (due, slack) = self.renewal_delay(self.options.ttl(), MIN_PARTS, Duration::ZERO);
        self.schedule_at(state, now, due, slack);
        RenewalPlan {
            timeout: self.current_renewal_timeout(state),
            alone: state.route == Route::Alone,
        }
    }

    /// The timeout of the next renewal request. The timeout depends on the entry's ttl, so it is
    /// shorter after the holder has shortened the entry.
    pub(super) fn current_renewal_timeout(&self, state: &StateGuard<'_>) -> Duration {
        let ttl = state.validity.ttl().min(self.options.ttl());
        self.options.renewal_timeout(ttl)
    }

    /// The renewal to send `now`, or `None` if the lease needs none.
    ///
    /// An automatic renewal must be allowed, and able to extend the deadline. Those stop if the
    /// holder has reported no progress for too long, and resume when it next calls `checkpoint`.
    /// Any other lease is renewed only for a [`Check`].
    fn next_renewal(&self, state: &StateGuard<'_>, now: Moment) -> Option<Renewal> {
        if state.ended.is_some() || state.holder == HolderState::Awaited {
            return None;
        }
        let left = state.validity.entry_time_left(now);
        let can_check = left >= MIN_TTL && self.store().capabilities.any_ttl;
        let ttl = state.validity.ttl().min(self.options.ttl());
        let is_automatic = !state.validity.is_capped() && !state.is_stuck(&self.options, now);
        let interval = self.options.renewal_interval(ttl).filter(|_| is_automatic);
        let Some((interval, until_next)) = interval.zip(self.renewal_interval(ttl)) else {
            return (state.check != Check::NotNeeded && can_check).then_some(Renewal::Check);
        };
        // An earlier extension would delay the end of a lock that is left to expire.
        if can_check && state.validity.age(now).saturating_add(until_next) < interval {
            return Some(Renewal::Check);
        }
        // If the holder has extended the entry beyond the configured ttl, renew it for its
        // remaining time instead. The lease computes the entry's expiry from the last confirmed
        // renewal, so a shorter renewal would make it underestimate how long the entry lasts.
        Some(Renewal::Extend(self.options.ttl().max(left)))
    }

    /// Marks a queued renewal as sent at the time `now`. Returns a value that tracks the request,
    /// the way to send it (such as alone or in a batch), and its timeout. Returns `None` if the
    /// lease must no longer be renewed, for example because it was released while the renewal was
    /// queued.
    ///
    /// If this returns `Some`, the caller must call [`finish_renewal`](Self::finish_renewal) or
    /// [`abandon_renewal`](Self::abandon_renewal).
    pub(super) fn start_renewal(self: &Arc<Self>, now: Moment) -> Option<(Sent, Route, Duration)> {
        let mut state = self.state();
        state.clear_renewal();
        self.check_deadline(&mut state, now);
        self.schedule_notice(&mut state);
        let renewal = self.next_renewal(&state, now)?;
        state.is_updating = true;
        if state.check == Check::Due {
            state.check = Check::Begun;
        }
        let sent = match renewal {
            Renewal::Extend(ttl) => state.validity.sending(now, ttl, Renew::AtLeast),
            Renewal::Check => state.validity.checking(now),
        };
        Some((sent, state.route, self.current_renewal_timeout(&state)))
    }

    /// Updates the lease with the outcome of a renewal. `route` says how to send the next renewal,
    /// for example in a batch or alone. `now` need not be a fresh reading of the clock.
    ///
    /// Returns `true` if the renewal failed and took longer than the retry delay, so that the retry
    /// is already due, or if a [`Check`] is due. The caller must then include this lease in its
    /// next backend call.
    pub(super) fn finish_renewal(
        self: &Arc<Self>,
        sent: Sent,
        outcome: &Outcome<Ownership>,
        route: Route,
        now: Moment,
    ) -> bool {
        let took = sent.at().until(&now);
        let mut state = self.apply(sent, outcome, now);
        self.schedule_notice(&mut state);
        state.is_updating = false;
        state.route = route;
        state.clear_renewal();
        if state.check == Check::Due && state.ended.is_none() {
            state.renewal = NextRenewal::Queued;
            return true;
        }
        if matches!(outcome, Outcome::Answered(_)) {
            state.check = Check::NotNeeded;
            // Usually the lease's timer is already set for the next renewal. But if the old
            // deadline was earlier than that renewal, the timer was set for the deadline instead,
            // and `is_exact` is true. In that case, schedule the next renewal now.
            if state.schedule_slot.is_some_and(|slot| slot.is_exact()) {
                // Leave a gap before the next renewal. If each response takes a whole renewal
                // interval, back-to-back renewals would starve calls such as `extend`, which wait
                // until no renewal is in flight.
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

    /// Schedules a retry for a renewal that was in flight when the task that sent it was dropped.
    /// That happens if the backend panics, the runtime shuts down, or the `Locks` is shut down.
    pub(super) fn abandon_renewal(self: &Arc<Self>) {
        telemetry::renewed(&self.key, self.options.metric_label(), "unknown");
        let mut state = self.state();
        state.is_updating = false;
        state.route = Route::Alone;
        drop(state);
        self.unqueue();
    }

    /// Schedules a retry for a renewal that was due but never sent, because the task that should
    /// have sent it was dropped.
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
        let interval = self
            .renewal_interval(ttl)
            .unwrap_or_else(|| divide(self.protection(), 3));
        let remaining = state.remaining(&self.options, now);
        let pause = divide(remaining, 8).min(divide(interval, 4));
        pause.max(self.min_retry_pause(state))
    }

    /// The minimum delay before a failed renewal is retried. It is 1 % of the configured ttl, or of
    /// the entry's current ttl or the recovery pause if one is shorter, and at least 1 ms.
    fn min_retry_pause(&self, state: &StateGuard<'_>) -> Duration {
        let ttl = state.validity.ttl().min(self.options.ttl());
        RETRY_PAUSE.max(divide(ttl.min(self.protection()), 100))
    }

    fn schedule_retry(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment, pause: Duration) {
        // Allow the retry to be sent slightly early, so that renewals that failed in one batch can
        // be retried in one batch.
        let slack = divide(pause, 4).min(pause.saturating_sub(self.min_retry_pause(state)));
        self.schedule_at(state, now, pause, slack);
    }
}
