//! The programs of the manual as it prints them.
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

mod manual;
#[allow(dead_code, reason = "each test target needs a part")]
mod output;
#[allow(dead_code, reason = "each test target needs a part")]
mod runs;
