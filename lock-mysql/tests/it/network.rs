//! The conformance suite and the deployment cases, which `backend_tests!` creates together.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod conformance;
mod deployment;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
