//! Tests of lock-memory.
#![allow(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod blocking;
mod faults;
mod flow;
mod histories;
mod locks;
mod queue;
mod quorum;
mod seeds;
mod shared;
