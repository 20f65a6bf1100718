//! The conformance suite on quorums, the lock libraries of others, and the alert rules.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a test"
)]

#[cfg(feature = "files")]
mod alerts;
#[cfg(feature = "files")]
mod child;
#[cfg(all(feature = "fred", feature = "redis"))]
#[allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "each test target needs a part"
)]
mod support;

#[cfg(all(feature = "fred", feature = "redis"))]
mod deployments {
    mod interop;
    mod quorum;
}
