//! Runs the programs on real servers.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a test"
)]

#[cfg(all(feature = "redis", target_os = "linux"))]
mod nemesis;
