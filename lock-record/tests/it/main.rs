//! Tests of lock-record, on stores in memory and in virtual time.
#![allow(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test"
)]

mod bad_input;
mod batches;
mod check;
mod clocks;
mod conformance;
mod example;
mod feed;
mod format;
mod harsh;
mod jobs;
#[cfg(target_os = "linux")]
mod many_holders;
mod planted;
mod rejections;
mod renewals;
mod requests;
mod seeds;
mod sim;
mod takeover;
