//! The tests of all Redis clients, run with redis-rs; and what only this client has.
#![cfg(unix)]
#![cfg_attr(
    not(all(feature = "cluster", feature = "tls", feature = "tracing")),
    allow(dead_code, reason = "some tests need these features")
)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    unreachable_pub
)]

#[allow(dead_code, reason = "each test target needs a part")]
mod client;
mod external;
#[allow(dead_code, reason = "each test target needs a part")]
mod given;

#[path = "../../../lock-redis-core/tests/suite/mod.rs"]
mod suite;
