//! The nemesis on each store. These runs must make progress, so no other program may run at the
//! same time.
#![cfg(all(
    feature = "fred",
    feature = "postgres",
    feature = "redis",
    target_os = "linux"
))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

#[allow(dead_code, reason = "each test target needs a part")]
mod output;
#[cfg(feature = "cloud")]
mod record_stores;
#[allow(dead_code, reason = "each test target needs a part")]
mod runs;
mod stores;
