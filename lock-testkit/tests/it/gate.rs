//! The broken backends that test the conformance suite, and the servers of special deployments.
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod broken;
mod catches_broken_backends;
#[cfg(unix)]
mod deployments;
