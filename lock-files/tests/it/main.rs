//! Tests of lock-files, each in a directory of its own.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test"
)]

mod clocks;
mod common;
mod damage;
mod directory;
mod sweep;
mod waiting;
