//! Counts the calls to the store that a shutdown must wait for.
//!
//! The number of calls in flight and the shutdown flag share one atomic value. So either an attempt
//! sees the flag and does not start, or the shutdown sees the attempt and waits for it. `mod.rs`
//! describes the invariant that callers must maintain.

use std::sync::atomic::Ordering::SeqCst;

use super::{AtomicUsize, Notify};
use crate::telemetry::catch_panic;

/// The state bit that is set when a shutdown begins.
const CLOSED: usize = 1;

/// The state bit that is set once any task has waited in [`InFlight::idle`]. While this bit is
/// clear, no task needs to be notified when the number of calls drops to zero.
const AWAITED: usize = 2;

/// The amount that each call in flight adds to `state`. The two lowest bits are the flags `CLOSED`
/// and `AWAITED`, and the higher bits count the calls.
const CALL: usize = 4;

/// The calls in flight, and whether a shutdown has begun.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    /// The number of calls in flight, and the flags `CLOSED` and `AWAITED`. They share one atomic
    /// value, so that all threads see their changes in the same order.
    state: AtomicUsize,
    closing: Notify,
    idle: Notify,
}

impl InFlight {
    /// The number of calls in flight.
    #[cfg(test)]
    #[allow(dead_code, reason = "only the copy of this file in the model uses it")]
    pub(crate) fn calls(&self) -> usize {
        self.state.load(SeqCst) / CALL
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.load(SeqCst) & CLOSED != 0
    }

    /// Waits until a shutdown begins.
    pub(crate) async fn closed(&self) {
        let closing = self.closing.notified();
        if !self.is_closed() {
            closing.await;
        }
    }

    /// Waits until no call is in flight.
    pub(crate) async fn idle(&self) {
        loop {
            let idle = self.idle.notified();
            if self.state.fetch_or(AWAITED, SeqCst) < CALL {
                return;
            }
            idle.await;
        }
    }

    /// Begins a shutdown: rejects new attempts, and then runs `release_scheduled`, which must
    /// release all leases that are currently held.
    pub(crate) fn close(&self, release_scheduled: impl FnOnce()) {
        self.state.fetch_or(CLOSED, SeqCst);
        catch_panic(|| self.closing.notify_waiters());
        release_scheduled();
    }

    /// Waits for a moment at which no call is in flight, and closes in that same step. So each
    /// call of [`Call::begin`] has either ended by then, or is rejected.
    pub(crate) async fn close_when_idle(&self) {
        let close_if_idle = |state| (state < CALL).then_some(state | CLOSED);
        while self
            .state
            .try_update(SeqCst, SeqCst, close_if_idle)
            .is_err()
        {
            self.idle().await;
        }
        self.close(|| {});
    }

    /// Rejects new attempts, runs `release_scheduled` to release the held leases, and waits until
    /// no call is in flight.
    pub(crate) async fn shut_down(&self, release_scheduled: impl FnOnce()) {
        self.close(release_scheduled);
        self.idle().await;
    }
}

/// A guard for an operation on the store. A shutdown waits until the guard is dropped.
#[derive(Debug)]
pub(crate) struct Call<C: AsRef<InFlight>>(C);

impl<C: AsRef<InFlight>> Call<C> {
    /// Counts a call as in flight, even if a shutdown has begun. Use this only for a call that
    /// creates no entry in the store.
    pub(crate) fn new(counter: C) -> Self {
        counter.as_ref().state.fetch_add(CALL, SeqCst);
        Self(counter)
    }

    /// Counts a call that may create an entry. Returns `None` if a shutdown has begun.
    pub(crate) fn begin(counter: C) -> Option<Self> {
        let before = counter.as_ref().state.fetch_add(CALL, SeqCst);
        // The counter of calls in flight was incremented even if a shutdown has begun. So always
        // create the `Call` guard: during a shutdown it is dropped here, which decrements the
        // counter again.
        let call = Self(counter);
        (before & CLOSED == 0).then_some(call)
    }

    /// Counts a call as in flight, and then runs `remove`, which must take a lease out of the timer
    /// queue. A shutdown releases the leases in that queue, and waits for the calls in flight.
    /// Because the call is counted first, a concurrent shutdown either finds the lease or waits for
    /// the call.
    ///
    /// Keep the returned `Call` alive until the entry is released, or until a lease for the entry
    /// is in a timer queue again. Otherwise a shutdown could finish without releasing the entry.
    pub(crate) fn unschedule<T>(counter: C, remove: impl FnOnce() -> T) -> (Self, T) {
        let call = Self::new(counter);
        (call, remove())
    }

    /// Runs `insert`, which must add a lease to the timer queue or move it within that queue. Then,
    /// if a shutdown has begun, runs `release`, which must release the lease. A shutdown releases
    /// only the leases that it finds in the timer queue, so it may have missed this one.
    pub(crate) fn reschedule<T>(&self, insert: impl FnOnce() -> T, release: impl FnOnce()) -> T {
        let output = insert();
        if self.0.as_ref().is_closed() {
            release();
        }
        output
    }

    /// Returns the `counter` that this `Call` was created with.
    pub(crate) fn get(&self) -> &C {
        &self.0
    }
}

impl<C: AsRef<InFlight>> Drop for Call<C> {
    fn drop(&mut self) {
        let in_flight = self.0.as_ref();
        let before = in_flight.state.fetch_sub(CALL, SeqCst);
        if before / CALL == 1 && before & AWAITED != 0 {
            catch_panic(|| in_flight.idle.notify_waiters());
        }
    }
}
