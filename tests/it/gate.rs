//! How long a failover of Redis interrupts locks.
#![cfg(all(feature = "fred-cluster", feature = "redis-cluster", unix))]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a test"
)]

#[allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "each test target needs a part"
)]
mod support;

mod deployments {
    mod failover;
}
