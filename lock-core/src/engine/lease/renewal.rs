//! The renewal of one lease: when it is due, what to do then, and what the store's answer means.
//! `renewal_batch.rs` sends the requests.

use std::sync::Arc;
use std::time::Duration;

use super::state::{EntryState, StateGuard};
use super::update::outcome_of;
use super::{Lease, QueueHead, RETRY_PAUSE, SIGNAL_LEAD};
use crate::backend::{Ownership, Renew, RenewRequest};
use crate::engine::schedule::ScheduleSlot;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::telemetry;
use crate::types::error::{BackendError, BackendErrorKind, LossReason};

/// Renewal intervals are divided into this many parts, so that a random number of parts can be
/// waited for.
const PARTS: u32 = 1024;

/// The shortest interval after the first renewal: 95 %. The variation separates leases that happen
/// to be renewed together.
const MIN_PARTS: u32 = 973;

/// How to renew a lease that is due.
pub(super) struct RenewalPlan {
    pub(super) ttl: Duration,
    /// The time limit for the answer.
    pub(super) timeout: Duration,
    /// Send the request without others.
    pub(super) alone: bool,
}

impl Lease {
    /// Schedules the first renewal of a new lease, and keeps the position in the wait queue. The
    /// caller must count as a call in flight.
    pub(crate) fn activate(self: &Arc<Self>, head: Option<QueueHead>, now: Moment) {
        self.store().losses.granted();
        let generation = head.map_or(0, |head| head.attach_lease(self));
        {
            let mut state = self.state();
            state.queue_generation = generation;
            let age = state.confirmed_at.until(&now);
            // Between half of the interval and all of it, so that locks that were acquired together
            // are not renewed together.
            let (due, slack) = self.renewal_delay(state.ttl, PARTS / 2, age);
            self.schedule_at(&mut state, now, due, slack);
        }
        self.end_if_closed();
    }

    /// Schedules the next renewal after the store has confirmed the entry.
    pub(super) fn schedule_renewal(self: &Arc<Self>) {
        let mut state = self.state();
        let ttl = state.ttl;
        self.schedule_next(&mut state, ttl, Moment::now());
    }

    /// Schedules the next renewal of an entry that lasts `ttl` from about now on.
    fn schedule_next(self: &Arc<Self>, state: &mut StateGuard<'_>, ttl: Duration, now: Moment) {
        let (due, slack) = self.renewal_delay(ttl, MIN_PARTS, Duration::ZERO);
        self.schedule_at(state, now, due, slack);
    }

    /// The time until the next renewal, and how much earlier it may be. The entry was confirmed
    /// `age` ago. At least `min_parts` of the interval's [`PARTS`] pass between two renewals.
    fn renewal_delay(&self, ttl: Duration, min_parts: u32, age: Duration) -> (Duration, Duration) {
        let Some(interval) = self.options.renewal_interval(ttl.min(self.options.ttl())) else {
            return (Duration::MAX, Duration::ZERO);
        };
        let parts = fastrand::u32(min_parts..=PARTS);
        let due = divide(interval, PARTS).saturating_mul(parts);
        // A sixteenth is enough to be sent together with others.
        (due.saturating_sub(age), divide(interval, 16))
    }

    /// Releases the lease if a shutdown has started, which may not have seen it in the schedule.
    pub(super) fn end_if_closed(self: &Arc<Self>) {
        if self.context.store.is_closed() {
            self.shut_down();
        }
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

    /// Schedules the next renewal of a lease that was due at `slot`, and returns how to renew it
    /// now. `now` may be slightly in the past.
    ///
    /// After `Some`, the lease is updating until [`Lease::finish_renewal`], or until
    /// [`Lease::start_renewal`] returns `false`.
    pub(super) fn plan_renewal(
        self: &Arc<Self>,
        slot: ScheduleSlot,
        now: Moment,
    ) -> Option<RenewalPlan> {
        let options = &self.options;
        let mut state = self.state();
        // It may have been scheduled again meanwhile.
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
        let ttl = state.ttl.min(options.ttl());
        let interval = options.renewal_interval(ttl);
        let Some(interval) = interval.filter(|_| !state.deadline_capped) else {
            self.schedule_at(&mut state, now, Duration::MAX, Duration::ZERO);
            return None;
        };
        if state.is_stuck(options, now) || std::mem::replace(&mut state.is_updating, true) {
            self.schedule_at(&mut state, now, divide(interval, 4), Duration::ZERO);
            return None;
        }
        // At the present deadline, if that is earlier than the next renewal.
        self.schedule_next(&mut state, options.ttl(), now);
        // A renewal without an answer leaves time for another one before the deadline.
        let spare = divide(ttl.saturating_sub(interval), 2);
        Some(RenewalPlan {
            ttl: options.ttl().max(state.entry_time_left(now)),
            timeout: options.op_timeout().min(spare),
            alone: std::mem::take(&mut state.renew_alone),
        })
    }

    // The automatic renewal that `plan_renewal` began

    /// Records that a renewal for `ttl` is sent at `sent`. Returns `false` if the lease has ended,
    /// so that nothing must be sent.
    pub(super) fn start_renewal(&self, sent: Moment, ttl: Duration) -> bool {
        let mut state = self.state();
        self.check_deadline(&mut state, sent);
        if state.ended.is_some() {
            state.finish_update();
            return false;
        }
        state.record_request(sent, ttl);
        true
    }

    /// A request to renew the entry. The caller waits at most `timeout` for the answer.
    pub(super) fn renew_request(
        &self,
        ttl: Duration,
        how: Renew,
        timeout: Duration,
    ) -> RenewRequest<'_> {
        RenewRequest::new(&self.key, &self.owner, ttl, how).with_patience(Some(timeout))
    }

    /// Applies the answer to a renewal for `ttl` that was sent at `sent`. Without an answer the
    /// outcome is unknown. `now` may be slightly in the past.
    pub(super) fn finish_renewal(
        self: &Arc<Self>,
        now: Moment,
        sent: Moment,
        ttl: Duration,
        answer: Option<Result<Ownership, BackendError>>,
    ) {
        telemetry::renewed(&self.key, outcome_of(answer.as_ref()));
        let mut state = self.state();
        state.finish_update();
        match answer {
            Some(Ok(Ownership::Held)) => {
                self.confirm(&mut state, now, sent, ttl);
                // The next renewal is scheduled already, unless a check is due before.
                if state.schedule_slot.is_some_and(|slot| slot.is_exact()) {
                    self.schedule_next(&mut state, ttl, now);
                }
            }
            Some(Ok(Ownership::Absent)) => self.end(&mut state, LossReason::Absent),
            Some(Ok(Ownership::Taken)) => self.end(&mut state, LossReason::Taken),
            // Another value has replaced the entry.
            Some(Err(error)) if error.kind() == BackendErrorKind::Conflict => {
                self.end(&mut state, LossReason::Taken);
            }
            Some(Err(error)) if !error.may_have_been_applied() => {
                self.schedule_retry(&mut state, now);
            }
            Some(Err(_)) | None => {
                state.outcome_unknown = true;
                self.schedule_retry(&mut state, now);
            }
        }
    }

    /// The renewal was dropped without an answer: the backend panicked, or the runtime has ended.
    pub(super) fn abandon_renewal(self: &Arc<Self>, since: Moment) {
        telemetry::renewed(&self.key, outcome_of(None));
        let mut now = since;
        telemetry::catch_panic(|| now = Moment::now());
        let mut state = self.state();
        state.finish_update();
        (state.renew_alone, state.outcome_unknown) = (true, true);
        self.schedule_retry(&mut state, now);
    }

    /// Schedules another try after a failed renewal. There is time for several before the deadline.
    fn schedule_retry(self: &Arc<Self>, state: &mut StateGuard<'_>, now: Moment) {
        let ttl = self.options.ttl();
        let interval = self.options.renewal_interval(ttl).unwrap_or(Duration::MAX);
        let min_pause = RETRY_PAUSE.max(divide(ttl, 100));
        let remaining = state.remaining(&self.options, now);
        let pause = divide(remaining, 8).min(divide(interval, 4)).max(min_pause);
        // Renewals that failed together are retried together.
        let slack = divide(pause, 4).min(pause.saturating_sub(min_pause));
        self.schedule_at(state, now, pause, slack);
    }
}
