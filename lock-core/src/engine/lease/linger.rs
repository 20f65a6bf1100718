//! Lingering: if a lease is released while no task waits, it keeps its entry for a moment. A task
//! that locks in a loop asks again right after its release, and can then get a hand-off. See
//! `LocalHandoff::with_linger`.
//!
//! The guard becomes invalid as in a hand-off, but the offer is made later. Meanwhile the lease is
//! not renewed, but keeps the head position of its wait queue and a slot in its schedule. So the
//! next local caller becomes a waiter, and a shutdown finds the lease.
//!
//! Each of these events [ends the linger](Lease::end_linger):
//!
//! - The first waiter arrives.
//! - The schedule finds the lease due.
//! - The holder's runtime shuts down, or the blocking `Locks` is dropped. The process may be about
//!   to exit.
//!
//! A waiter cannot be missed. The lease checks its queue and starts to linger under one lock of its
//! state, and the first waiter locks that state after it has entered the queue. So either the lease
//! sees the waiter, or the waiter sees that the lease lingers.

use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use super::state::{EntryState, StateGuard};
use crate::runtime::clock::Moment;
use crate::types::error::LossReason;

impl Lease {
    /// Ends the lease for its guard and lets it linger, if its limits allow that and no task waits.
    /// Returns whether it lingers. The caller must have checked that the lease can be handed off.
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

    /// If the lease lingers, offers it to the first waiter or releases it.
    pub(crate) fn end_linger(self: &Arc<Self>) {
        let mut state = self.state();
        if state.entry != EntryState::Lingering {
            return;
        }
        // Leave the lingering state under the mutex, so that only one caller continues. The old
        // guard stays invalid.
        state.entry = EntryState::Open;
        self.reschedule(&self.context.store.call(), || self.offer_or_release(state));
    }
}
