//! Lingering: if a lock is released while no task of this process waits for it, its entry stays in
//! the store for a moment. A task that acquires the lock in a loop can then get it back by a
//! hand-off, without a request to the store. See `LocalHandoff::with_linger`.
//!
//! The released guard becomes invalid immediately, but its lease stays available for a hand-off.
//! The lease is not renewed while it lingers. The wait queue still treats the lock as held, so the
//! next caller in this process waits there instead of contacting the store. The lease also keeps
//! its timer, because a shutdown finds the leases to release through their timers.
//!
//! A lingering lease is [offered to a waiter or released](Lease::end_linger) as soon as one of
//! these events happens:
//!
//! - The first waiter arrives.
//! - The time for which the lease may linger is over.
//! - The holder's runtime shuts down, or the blocking `Locks` is dropped. In both cases the process
//!   may be about to exit, and should not leave the entry behind.
//!
//! A lease cannot miss a waiter that arrives just as the lease is released. The lease holds its
//! mutex while it checks the wait queue and marks itself as lingering. The first waiter locks the
//! same mutex after it has entered the queue. So either the lease sees the waiter, or the waiter
//! sees the lingering lease.

use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use super::state::{EntryState, StateGuard};
use crate::runtime::clock::Moment;
use crate::types::error::LossReason;

impl Lease {
    /// Invalidates the guard, but keeps the entry briefly in case a local task asks for the lock.
    /// This happens only if no task is waiting yet, and the `LocalHandoff` limits allow it. Returns
    /// whether the entry is kept. The caller must have checked that the lease can be handed off.
    pub(super) fn try_linger<'a>(
        self: &'a Arc<Self>,
        mut state: StateGuard<'a>,
        now: Moment,
    ) -> bool {
        let Some(linger) = self.chain.linger(&self.options, now) else {
            return false;
        };
        let queues = &self.context.queues;
        if !queues.is_held_without_waiters(&self.key, state.queue_generation) {
            return false;
        }
        self.end(&mut state, LossReason::Released);
        state.entry = EntryState::Lingering;
        let slot = self
            .schedule
            .insert(self, None, now, linger, Duration::ZERO);
        state.schedule_slot = Some(slot);
        drop(state);
        self.schedule.watch_runtime_end(&self.context.store);
        true
    }

    /// Ends the short time for which a released lease keeps its entry for a possible hand-off.
    /// Offers the lease to the first waiter, and releases the entry if no waiter can take it. Does
    /// nothing if the lease is in any other state.
    pub(crate) fn end_linger(self: &Arc<Self>) {
        let mut state = self.state();
        if state.entry != EntryState::Lingering {
            return;
        }
        // Change the state while holding the mutex, so that only one of several concurrent callers
        // hands the lease off or releases its entry. Setting the state back to `Open` does not make
        // the previous holder's guard valid again.
        state.entry = EntryState::Open;
        self.reschedule(&self.context.store.call(), || self.offer_or_release(state));
    }
}
