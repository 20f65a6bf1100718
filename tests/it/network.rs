//! A quorum of slow stores.
#![cfg(all(feature = "fred", feature = "postgres", feature = "redis", unix))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

#[allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "each test target needs a part"
)]
mod support;

mod deployments {
    mod slow_quorum;
}
