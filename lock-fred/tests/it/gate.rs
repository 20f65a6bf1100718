//! The tests of special deployments, run with fred.
#![cfg(unix)]
#![cfg_attr(
    not(all(feature = "cluster", feature = "tls", feature = "tracing")),
    allow(dead_code, unused_imports, reason = "some tests need these features")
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
#[cfg(feature = "tls")]
mod host_mapping;
#[path = "../../../lock-redis-core/tests/suite/gate.rs"]
mod suite;
