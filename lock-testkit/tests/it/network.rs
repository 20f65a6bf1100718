//! The tests of the deployment cases themselves.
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
mod networked;
