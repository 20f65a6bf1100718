//! The state of a lease behind its mutex.
//!
//! The holder, the timer task, the tasks that send requests and the lock's waiters all access a
//! lease, from any thread. Each of them holds the lease's mutex while it makes a decision, so that
//! it sees a consistent state. Wakers and log subscribers are application code, so they run only
//! after the mutex is unlocked: see [`StateGuard`].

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
    /// When this lease's holder got the lock. The limits of `hold_at_most` and `while_progressing`
    /// count from this time.
    pub(super) granted: Moment,
    pub(super) validity: Validity,
    /// Whether a renewal, another change of the entry's expiry, or a hand-over is in progress. Only
    /// one of these operations may run at a time: see `permit.rs`.
    pub(super) is_updating: bool,
    /// Whether a call such as `extend` is waiting for its turn to send a request, and so must be
    /// woken. A lease sends only one request at a time.
    pub(super) update_awaited: bool,
    pub(super) transfer: Transfer,
    pub(super) holder: HolderState,
    pub(super) renewal: NextRenewal,
    pub(super) check: Check,
    pub(super) route: Route,
    /// When the holder last reported progress, if it did.
    pub(super) last_progress: Option<Box<Moment>>,
    pub(super) ended: Option<LossReason>,
    pub(super) entry: EntryState,
    pub(super) schedule_slot: Option<ScheduleSlot>,
    /// The version number that the lock's wait queue had when this lease began to block it. The
    /// number changes whenever the queue gets a new head. A release needs it to unblock the queue,
    /// so that the next waiter can proceed. Zero if this lease does not block the queue.
    pub(super) queue_generation: u64,
}

/// Whether the lease has a holder yet, and whether that holder must still learn of a loss: see
/// `unnoticed.rs`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HolderState {
    /// The lease was handed off with too little time left, and is being renewed before the new
    /// holder gets its guard. Automatic renewals are suspended during that renewal.
    Awaited,
    /// A loss must reach the holder or the log.
    OwedNotice,
    /// The lease is lost, and a task reports that unless the holder notices it first.
    NoticeScheduled,
    /// A loss needs no further notice.
    Settled,
}

/// How the entry may pass to another holder without a release. A lease only ever moves to a later,
/// stricter variant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transfer {
    /// By a hand-off or by a ticket.
    Allowed,
    /// A database transaction may have verified that this lock is held. Such a transaction relies
    /// on the store to block the next holder until the transaction ends. A hand-off would bypass
    /// the store, so it is not allowed.
    TicketOnly,
    /// Writes of the holder may depend on the existence of the entry: see `pin.rs`.
    Forbidden,
}

/// The status of the next automatic renewal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextRenewal {
    /// The next renewal is not due yet.
    Scheduled,
    /// The renewal is due, but cannot be sent until an earlier request for this lease has finished.
    Blocked,
    /// The renewal is due, and will be sent with the next batch of renewals.
    Queued,
}

/// Whether the lease must renew its entry immediately, even without automatic renewals: because the
/// store may have lost the entry, or has restored it for only a short time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    NotNeeded,
    /// A request that is in flight does not count, because the former server may respond to it.
    Due,
    /// The renewal is in flight, or has failed and is retried.
    Begun,
}

/// How the next automatic renewal is sent. It is normally batched with the renewals of other locks.
/// The other variants are for a retry, after the previous renewal may have failed because of a
/// panic in the backend or a missing connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// The normal case: the renewal is batched with the renewals of other locks. The batch is sent
    /// from the runtime that runs the renewal timers.
    Usual,
    /// The renewal is sent in a backend call of its own, because the previous call may have
    /// panicked, and another lock in the same batch may have caused the panic.
    Alone,
    /// The renewal is sent from both the library's renewal thread and the application's runtime.
    /// This is used after a renewal has failed, probably because the renewal thread was still
    /// connecting to the store. The application's runtime already has a connection.
    Application,
}

/// Whether this lease is still responsible for its entry in the store, and if so, why it keeps the
/// entry.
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

/// The mutex guard for a lease's state. It wakes tasks only after the mutex is unlocked, because a
/// waker may lock the same mutex immediately, or panic.
pub(super) struct StateGuard<'a> {
    // Fields are dropped in order, so the mutex is unlocked before `notify` wakes tasks.
    state: MutexGuard<'a, State>,
    notify: DeferredNotify<'a>,
}

/// The work that a [`StateGuard`] does after it has unlocked the state.
struct DeferredNotify<'a> {
    changed: &'a OnceLock<Arc<Notify>>,
    is_due: bool,
    /// Set if the lease ended while the mutex was held: the lease, the time of its grant, and the
    /// reason why it ended. These are logged after the mutex is unlocked.
    ended: Option<(&'a Lease, Moment, LossReason)>,
    /// Set if the lock was lost. The next waiter of this process cannot become the queue head until
    /// this value is dropped. This field is dropped last, so that the holder is notified of the
    /// loss before that waiter is woken.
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

    /// Wakes the tasks that wait for this lease's state to change, once the mutex is unlocked.
    pub(super) fn notify(&mut self) {
        self.notify.is_due = true;
    }

    /// Wakes the tasks that are waiting to send a request for this lease, for example in `extend`.
    /// They wait because a lease allows only one request at a time.
    pub(super) fn notify_updates(&mut self) {
        if std::mem::take(&mut self.update_awaited) {
            self.notify();
        }
    }

    /// Records that no automatic renewal is waiting to be sent. Calls such as `extend` wait while a
    /// renewal is due, so this also wakes them.
    pub(super) fn clear_renewal(&mut self) {
        self.renewal = NextRenewal::Scheduled;
        self.notify_updates();
    }

    /// Fails if the lease has ended. The holder must get that error, because a loss then counts as
    /// noticed.
    pub(super) fn check(&mut self) -> Result<(), LossReason> {
        let Some(reason) = self.ended else {
            return Ok(());
        };
        self.settle_notice();
        Err(reason)
    }

    /// Ends `lease`, to which this state belongs. If the lock was lost, the next waiter becomes the
    /// queue head immediately. If it is being released, the wait queue stays blocked until the
    /// store has responded, because an attempt that is sent before then would find the lock busy.
    pub(super) fn end(&mut self, lease: &'a Lease, reason: LossReason) {
        self.ended = Some(reason);
        self.validity.end();
        if reason.is_loss() {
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
            let label = lease.options.metric_label();
            log.ended(&lease.key, names_key, label, granted, reason);
        }
    }
}

impl State {
    /// Creates the state of a lease whose holder got the lock at `granted`.
    pub(super) fn new(validity: Validity, granted: Moment) -> Self {
        Self {
            granted,
            validity,
            is_updating: false,
            update_awaited: false,
            transfer: Transfer::Allowed,
            holder: HolderState::OwedNotice,
            last_progress: None,
            ended: None,
            entry: EntryState::Open,
            schedule_slot: None,
            renewal: NextRenewal::Scheduled,
            check: Check::NotNeeded,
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

    /// The time left until the lock has been held for as long as `RenewalPolicy::hold_at_most`
    /// allows.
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
