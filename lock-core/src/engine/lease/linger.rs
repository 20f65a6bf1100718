//! Lingering: a released lease without a waiter keeps its entry for a moment, because a task in a
//! loop asks again just after its release. See `LocalHandoff::with_linger`.
//!
//! The guard ends as in a hand-off, and only the offer comes later. Meanwhile the lease keeps the
//! head position of its wait queue and a place in its schedule, and is not renewed. So the next
//! caller of this process becomes a waiter, and a shutdown finds the lease.
//!
//! Each of these events [ends the linger](Lease::end_linger):
//!
//! - The first waiter arrives.
//! - The schedule finds the lease due.
//! - The holder's runtime ends, or the blocking locks are dropped. The process may exit next.
//!
//! No waiter is missed. The lease looks at its queue and begins to linger while its state is
//! locked, and a waiter locks that state after it has entered the queue.

use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use super::state::{EntryState, StateGuard};
use crate::runtime::clock::Moment;
use crate::types::error::LossReason;

impl Lease {
    /// Ends the lease for its guard and lets it linger, if its limits allow that and no task waits.
    /// Returns whether it lingers. The caller has checked that the lease can be handed off.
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
        // Only one caller gets here. The guard stays ended.
        state.entry = EntryState::Open;
        self.reschedule(&self.context.store.call(), || self.offer_or_release(state));
    }
}
