//! The programs of the manual as it prints them, and applications with clients of their own.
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
mod own_clients;
mod project;
#[allow(dead_code, reason = "each test target needs a part")]
mod runs;
