//! Locks on real servers of MongoDB.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod collection;
mod conformance;
mod failover;
mod members;
mod requests;
mod security;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
mod urls;
