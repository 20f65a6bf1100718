//! The nemesis on the quick stores, and with each broken rule.
#![cfg(all(
    feature = "fred",
    feature = "postgres",
    feature = "redis",
    target_os = "linux"
))]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a test"
)]

mod broken;
mod output;
mod runs;
mod stores;
