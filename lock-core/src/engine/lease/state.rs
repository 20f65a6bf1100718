//! The state of a lease behind its mutex.
//!
//! The holder, the schedule's task, the tasks that send requests and the waiters of the same lock
//! all use one lease, from any thread. Each decision is made while the mutex is locked, so that it
//! sees the deadline, the end and the request in flight at one instant. Wakers and log subscribers
//! are code of the application, and run only after the mutex is unlocked: see [`StateGuard`].

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use tokio::sync::Notify;

use super::validity::Validity;
use super::{HeadPosition, Lease};
use crate::engine::schedule::ScheduleSlot;
use crate::policy::ResolvedOptions;
use crate::runtime::clock::Moment;
use crate::telemetry;
use crate::types::error::LossReason;

pub(super) struct State {
    /// The start of the hold, for the limits on its length and on the time without progress.
    pub(super) granted: Moment,
    pub(super) validity: Validity,
    /// Whether a renewal, an update or a hand-over is in progress: see `permit.rs`.
    pub(super) is_updating: bool,
    /// Whether a task waits for an update permit.
    pub(super) update_awaited: bool,
    /// Whether a transaction may rely on the store to keep the next holder out.
    pub(super) is_checked: bool,
    /// Whether the next holder has yet to return from the renewal that follows its hand-off.
    pub(super) awaits_holder: bool,
    pub(super) renewal: NextRenewal,
    pub(super) route: Route,
    /// When the holder last reported progress, if it did.
    pub(super) last_progress: Option<Box<Moment>>,
    pub(super) ended: Option<LossReason>,
    pub(super) entry: EntryState,
    pub(super) schedule_slot: Option<ScheduleSlot>,
    /// The generation in which the lease has the head position of its wait queue; zero if it has no
    /// position.
    pub(super) queue_generation: u64,
}

/// How far the next automatic renewal has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextRenewal {
    /// The renewal is not due.
    Scheduled,
    /// The renewal is due, and waits for the end of this lease's request in flight.
    Blocked,
    /// The renewal is due, and a renewer sends it with its next call.
    Queued,
}

/// How the next automatic renewal reaches the store, after the last one has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// In a batch, from the runtime of the schedule's task.
    Usual,
    /// In a call of its own. The backend has panicked, perhaps because of another lock in the
    /// batch.
    Alone,
    /// Also from the runtime of the application, because the renewal thread has no connection yet.
    Application,
}

/// What this lease does with the store's entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryState {
    /// The lease is responsible for the entry: it renews the entry, and releases it at the end.
    Open,
    /// The entry is offered to the next waiter: see `handoff.rs`.
    Offered,
    /// The guard has ended, and the entry is kept for a task that may come back: see `linger.rs`.
    Lingering,
    /// The entry was released, handed off, handed over or left to expire. The lease no longer
    /// renews it.
    Closed,
}

/// The locked state. Tasks that wait for a change are woken after the state is unlocked, because
/// their wakers may use the lease at once, or panic.
pub(super) struct StateGuard<'a> {
    // Fields are dropped in order, so the mutex is unlocked before `notify` wakes tasks.
    state: MutexGuard<'a, State>,
    notify: DeferredNotify<'a>,
}

/// The work that a [`StateGuard`] does after it has unlocked the state.
struct DeferredNotify<'a> {
    changed: &'a OnceLock<Arc<Notify>>,
    is_due: bool,
    /// A lease that has ended, with the start of its hold and the reason, for the log.
    ended: Option<(&'a Lease, Moment, LossReason)>,
    /// The head position of a lost lease. Dropping it wakes the next waiter, after the holder was
    /// told of the loss.
    head_position: Option<HeadPosition>,
}

impl<'a> StateGuard<'a> {
    pub(super) fn new(state: MutexGuard<'a, State>, changed: &'a OnceLock<Arc<Notify>>) -> Self {
        let notify = DeferredNotify {
            changed,
            is_due: false,
            ended: None,
            head_position: None,
        };
        Self { state, notify }
    }

    /// Wakes the tasks that wait for a change.
    pub(super) fn notify(&mut self) {
        self.notify.is_due = true;
    }

    /// Lets the tasks that wait for an update permit check again.
    pub(super) fn notify_updates(&mut self) {
        if std::mem::take(&mut self.update_awaited) {
            self.notify();
        }
    }

    /// Records that no renewal is due, so that updates no longer give way to one.
    pub(super) fn clear_renewal(&mut self) {
        self.renewal = NextRenewal::Scheduled;
        self.notify_updates();
    }

    /// Ends `lease`, to which this state belongs. After a loss, the next waiter gets the head
    /// position at once. After a release, the lease keeps the position until the store has
    /// answered.
    pub(super) fn end(&mut self, lease: &'a Lease, reason: LossReason) {
        self.ended = Some(reason);
        self.validity.end();
        if !matches!(reason, LossReason::Released | LossReason::ShutDown) {
            self.notify.head_position = lease.take_head_position(&mut self.state);
        }
        self.notify.ended = Some((lease, self.granted, reason));
        self.notify();
    }
}

impl Deref for StateGuard<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for StateGuard<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for DeferredNotify<'_> {
    fn drop(&mut self) {
        if self.is_due
            && let Some(changed) = self.changed.get()
        {
            telemetry::catch_panic(|| changed.notify_waiters());
        }
        if let Some((lease, granted, reason)) = self.ended {
            let log = &lease.store().losses;
            let names_key = lease.options.names_key();
            log.ended(&lease.key, names_key, granted, reason);
        }
    }
}

impl State {
    /// The state of a hold that starts at `granted`.
    pub(super) fn new(validity: Validity, granted: Moment) -> Self {
        Self {
            granted,
            validity,
            is_updating: false,
            update_awaited: false,
            is_checked: false,
            awaits_holder: false,
            last_progress: None,
            ended: None,
            entry: EntryState::Open,
            schedule_slot: None,
            renewal: NextRenewal::Scheduled,
            route: Route::Usual,
            queue_generation: 0,
        }
    }

    pub(super) fn remaining(&self, options: &ResolvedOptions, now: Moment) -> Duration {
        if self.ended.is_some() {
            return Duration::ZERO;
        }
        let hold_time = self.hold_time_left(options, now);
        self.validity.remaining(now).min(hold_time)
    }

    /// The time left until the hold reaches the limit of `RenewalPolicy::hold_at_most`.
    pub(super) fn hold_time_left(&self, options: &ResolvedOptions, now: Moment) -> Duration {
        match options.hold_limit() {
            Some(limit) => limit.saturating_sub(self.granted.until(&now)),
            None => Duration::MAX,
        }
    }

    /// Whether the holder has reported no progress for too long.
    pub(super) fn is_stuck(&self, options: &ResolvedOptions, now: Moment) -> bool {
        let progress = self.last_progress.as_deref().unwrap_or(&self.granted);
        options
            .progress_period()
            .is_some_and(|period| progress.until(&now) > period)
    }
}
