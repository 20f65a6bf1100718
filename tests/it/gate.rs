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
    reason = "it is a part of `support`"
)]
mod client;
#[allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "the tests of the clients need the rest"
)]
#[path = "../../lock-redis-core/tests/suite/support/mod.rs"]
mod support;

mod deployments {
    mod failover;
}
