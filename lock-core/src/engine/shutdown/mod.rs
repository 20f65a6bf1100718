//! How a shutdown finds and releases every lock, while other threads are still acquiring and
//! releasing locks. It relies on this invariant:
//!
//! **Each entry that this process must release has a lease in a timer queue, or a call in flight.**
//! A timer queue (`Schedule`) triggers the renewals of its leases, and a *call* is a guard that
//! counts a running operation on the store. A shutdown releases the leases that it finds in the
//! timer queues, and then waits for the calls.
//!
//! The invariant holds only if a few steps happen in the right order. The following functions
//! implement that order, so that their callers cannot get it wrong:
//!
//! | To | Use | Order |
//! |---|---|---|
//! | send an attempt | [`Call::begin`] | count the call and check for a shutdown, in one step |
//! | take a lease out of its timer queue | [`Call::unschedule`] | count the call; remove the lease |
//! | put a lease into a timer queue | [`Call::reschedule`] | insert the lease; check for a shutdown; release the lease if one has begun; end the call |
//! | shut down | [`InFlight::close`], then [`InFlight::idle`] | reject new attempts; release the leases in the timer queues; wait for the calls |
//!
//! An operation that starts background work keeps its `Call` guard until that work has a `Call`
//! guard of its own.
//!
//! Moving a lease to another time within the same timer queue needs no `Call` guard. The timer
//! queue stays locked during the whole move, so a shutdown cannot miss the lease.
//!
//! The tests in `model.rs` check the functions in the table with loom. They fail if two steps of a
//! function are swapped.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

// `in_flight.rs` imports `AtomicUsize` and `Notify` from its parent module, so that `model.rs` can
// compile the same file with replacements that work under loom.
use std::sync::atomic::AtomicUsize;

use tokio::sync::Notify;

mod in_flight;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "helpers of tests")]
mod model;

pub(crate) use in_flight::{Call, InFlight};

impl InFlight {
    /// Returns the output of `future`, or `None` if this counter is closed first.
    pub(crate) async fn unless_closed<F: Future + Unpin>(
        &self,
        mut future: F,
    ) -> Option<F::Output> {
        let mut closed = pin!(self.closed());
        poll_fn(|context| {
            if closed.as_mut().poll(context).is_ready() {
                return Poll::Ready(None);
            }
            Pin::new(&mut future).poll(context).map(Some)
        })
        .await
    }
}
