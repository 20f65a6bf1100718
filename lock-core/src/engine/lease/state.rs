//! The state of a lease behind its mutex.
//!
//! The holder, the schedule's task, the tasks that send requests and the lock's waiters all access
//! a lease, from any thread. Each decision is made while holding the mutex, so that it sees a
//! consistent view of the deadline, whether the lease has ended, and the request in flight. Wakers
//! and log subscribers are application code, and run only after the mutex is unlocked: see
//! [`StateGuard`].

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
    /// When the hold began. The limits of `hold_at_most` and `while_progressing` count from this
    /// time.
    pub(super) granted: Moment,
    pub(super) validity: Validity,
    /// Whether a renewal, an update or a hand-over is in progress: see `permit.rs`.
    pub(super) is_updating: bool,
    /// Whether a task waits for an update permit.
    pub(super) update_awaited: bool,
    /// Whether a database transaction may have checked this lock, and relies on the store to block
    /// the next holder. A hand-off would bypass the store, so it is not allowed.
    pub(super) is_checked: bool,
    /// Whether the lease was handed off, and its new holder is still waiting for the initial
    /// renewal. Automatic renewals are suspended meanwhile.
    pub(super) awaits_holder: bool,
    pub(super) renewal: NextRenewal,
    pub(super) route: Route,
    /// When the holder last reported progress, if it did.
    pub(super) last_progress: Option<Box<Moment>>,
    pub(super) ended: Option<LossReason>,
    pub(super) entry: EntryState,
    pub(super) schedule_slot: Option<ScheduleSlot>,
    /// The queue generation of the head position that this lease owns, or zero if it owns none.
    pub(super) queue_generation: u64,
}

/// The status of the next automatic renewal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextRenewal {
    /// The renewal is not due.
    Scheduled,
    /// The renewal is due, and waits for this lease's request in flight to finish.
    Blocked,
    /// The renewal is due, and a renewer will send it with its next call.
    Queued,
}

/// How the next automatic renewal is sent. Some failures make the retry take another route.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// The renewal is sent in a batch, from the runtime of the schedule's task.
    Usual,
    /// The renewal is sent in a backend call of its own. The backend has panicked, perhaps because
    /// of another lock in the batch.
    Alone,
    /// The renewal is sent from the application's runtime as well, because the renewal thread has
    /// no connection yet.
    Application,
}

/// What this lease does with the store's entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryState {
    /// The lease is responsible for the entry: it renews the entry, and releases it at the end.
    Open,
    /// The entry is offered to the next waiter: see `handoff.rs`.
    Offered,
    /// The guard has ended, and the entry is kept in case a local task asks for the lock again: see
    /// `linger.rs`.
    Lingering,
    /// The entry was released, handed off, handed over or left to expire. The lease no longer
    /// renews it.
    Closed,
}

/// The locked state of a lease. It defers wake-ups until the mutex is unlocked, because a waker may
/// access the lease immediately, or panic.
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
    /// The head position of a lost lease. It is dropped last, so that the holder is notified of the
    /// loss before the next waiter is woken.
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

    /// Wakes the tasks that wait for an update permit.
    pub(super) fn notify_updates(&mut self) {
        if std::mem::take(&mut self.update_awaited) {
            self.notify();
        }
    }

    /// Records that no renewal is due, so that updates no longer have to wait for a renewal.
    pub(super) fn clear_renewal(&mut self) {
        self.renewal = NextRenewal::Scheduled;
        self.notify_updates();
    }

    /// Ends `lease`, to which this state belongs. After a loss, the next waiter gets the head
    /// position immediately. After a release, the position is kept until the store has responded,
    /// because an earlier attempt would find the lock busy.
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
