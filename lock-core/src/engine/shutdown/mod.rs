//! The invariant that lets a shutdown release every lock, while other threads are still acquiring
//! and releasing locks.
//!
//! **Each entry that this process must release has a lease in a schedule, or a call in flight.** A
//! shutdown releases the leases that it finds in the schedules, and then waits for the calls.
//!
//! The invariant depends on the order of a few steps. These functions implement that order, so that
//! their callers cannot get it wrong:
//!
//! | To | Use | Order |
//! |---|---|---|
//! | send an attempt | [`Call::begin`] | count the call and check for a shutdown, in one step |
//! | take a lease out of its schedule | [`Call::unschedule`] | count the call; remove the lease |
//! | put a lease into a schedule | [`Call::reschedule`] | insert the lease; check for a shutdown; release the lease if one has begun; end the call |
//! | shut down | [`InFlight::close`], then [`InFlight::idle`] | reject new attempts; release the leases in the schedules; wait for the calls |
//!
//! A call that starts background work stays alive until that work has a call of its own. Changing
//! only the due time of a lease needs no call, because the schedule removes and reinserts the lease
//! under one lock of its mutex.
//!
//! `model.rs` checks these functions with loom, and fails if two of their steps are swapped.

// `in_flight.rs` takes `AtomicUsize` and `Notify` from its parent module, so that the model can
// replace them.
use std::sync::atomic::AtomicUsize;

use tokio::sync::Notify;

mod in_flight;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "helpers of tests")]
mod model;

pub(crate) use in_flight::{Call, InFlight};
